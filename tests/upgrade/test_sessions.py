"""Stored web sessions of each format still load, and the web servers of 0.6.0 share sessions with today's."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from itertools import permutations, product
from pathlib import Path

import pytest

from dynafast.testing import Cluster
from tests.upgrade import releases
from tests.upgrade.web_server import DJANGO_USER, SITES, web_server

ADA = {"user": "ada"}
FACTOR = {"factor": "code"}


@contextmanager
def restored(name):
    saved = json.loads((Path(__file__).parent / f"saved/sessions/{name}.json").read_bytes())
    with Cluster(1, partitions=8) as cluster, cluster.client() as client, web_server(cluster.addresses) as serve:
        for key, value in saved["stored"].items():
            client.put(key, bytes.fromhex(value), ttl=3600)
        yield saved, serve


@pytest.mark.parametrize("name", ["cb20809b", "0.5.0", "0.6.0"])
def test_saved_sessions_stand_ins_and_markers_load(caplog, name):
    with restored(name) as (saved, serve):
        for framework, cookies in saved["browsers"].items():
            assert serve(framework, cookies["live"]) == serve(framework, cookies["stand-in"]) == (ADA, cookies["live"])
            assert serve(framework, cookies["orphan"])[0] == {"token": "t"}
            assert serve(framework, cookies["ended"])[0] == {}
            serve(framework, cookies["stand-in"], "logout")
            assert serve(framework, cookies["live"])[0] == {}
    assert "cannot be decoded" not in caplog.text


@pytest.mark.parametrize("name", ["0.5.0", "0.6.0"])
def test_saved_ids_that_are_linked_load_and_end_together(name):
    with restored(name) as (saved, serve):
        linked = saved["linked"]
        old, new = linked["to use"]
        assert serve("django", old)[0] == DJANGO_USER
        for old, new in (linked["to use"], linked["used"]):
            assert [serve("django", cookies)[0] for cookies in (new, old)] == [DJANGO_USER | FACTOR, {}]
        for leaving, name in enumerate(["to log out with the old id", "to log out with the new id"]):
            serve("django", linked[name][leaving], "logout")
            assert [serve("django", cookies)[0] for cookies in linked[name]] == [{}, {}]


@contextmanager
def earlier_web_server(directory, addresses):
    # The release comes first for dynafast, but its own tests must not hide ours.
    start = f"import dynafast, runpy, sys; sys.path.insert(0, {str(releases.ROOT)!r}); "
    start += "runpy.run_module('tests.upgrade.web_server', run_name='__main__')"
    command, environment = [sys.executable, "-c", start, *addresses], os.environ | releases.environment(directory)
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout.readline().startswith(str(directory))

        def serve(*request):
            print(json.dumps(request), file=server.stdin, flush=True)
            return tuple(json.loads(server.stdout.readline()))

        yield serve


def test_web_servers_of_both_versions_share_sessions():
    directory = releases.build("0.6.0")
    with (
        Cluster(3, partitions=8) as cluster,
        earlier_web_server(directory, cluster.addresses) as old,
        web_server(cluster.addresses) as new,
    ):
        pairs = list(product(SITES, permutations([old, new])))
        for framework, (one, other) in pairs:
            _, guest = other(framework, {}, "store", {"cart": 1})
            _, cookies = one(framework, guest, "login", ADA)
            assert other(framework, guest) == ({}, guest)
            other(framework, cookies, "store", {"cart": 2})
            one(framework, cookies, "store", ADA)  # only renews it
            assert one(framework, cookies) == other(framework, cookies) == (ADA | {"cart": 2}, cookies)
            other(framework, cookies, "logout")
            assert one(framework, cookies)[0] == {}

        # Each step can be served by either release. A logout with any id that is in use ends the others.
        for actions in product(["login", "login again"], repeat=2):
            for *changers, leaver, checker in product([old, new], repeat=4):
                for leaving in (0, -1):
                    ids = [changers[1]("django", {}, "login", DJANGO_USER)[1]]
                    for step, (server, action) in enumerate(zip(changers, actions, strict=True)):
                        ids.append(server("django", ids[-1], action, {"step": step})[1])
                    assert len({cookies["session"] for cookies in ids}) == 3
                    leaver("django", ids[leaving], "logout")
                    assert [checker("django", cookies)[0] for cookies in reversed(ids)] == [{}] * 3

        first, *rest = cluster.nodes
        first.kill()
        logins = [one(framework, {}, "login", ADA)[1] for framework, (one, _) in pairs]
        for node in rest:
            node.kill()
        first.start()
        stand_ins = []
        for (framework, servers), cookies in zip(pairs, logins, strict=True):
            for token, server in enumerate(servers):
                shown, cookies = server(framework, cookies, "store", {"token": token})
                assert shown == {"token": token}
            stand_ins.append(cookies)
        for node in rest:
            node.start()
        cluster.wait_until_up()
        cluster.wait_until_clean()
        for (framework, _), cookies, login in zip(pairs, stand_ins, logins, strict=True):
            _, cookies = old(framework, cookies, "store", {"token": 2})  # it must not cut the link to the original
            shown, cookies = new(framework, cookies)
            assert (shown["user"], cookies) == ("ada", login)
            assert old(framework, cookies)[0]["user"] == "ada"
