"""Each earlier release and this one serve together, whichever nodes run which of them, and no request fails.

Programs that were written for a release behave the same with this one.
"""

import json
import os
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import redis

from dynafast import Client
from dynafast.access import Level
from dynafast.security.authority import Authority
from dynafast.testing import COMMAND, Cluster
from tests.cluster.addresses import down  # noqa: F401 - a fixture
from tests.cluster.load import Load, eventually
from tests.cluster.workers import running
from tests.upgrade import releases

# Which node is restarted with the other release. So the nodes go through each mix of the two releases: all have the new
# one after the fifth restart, and all have the old one again at the end.
RESTARTS = (0, 1, 0, 2, 0, 1, 0, 2)
REPORT_S = 90.0
# Each directory is named after a release. A program takes the addresses of two clusters, and one that is down.
PROGRAMS = sorted(Path(__file__).parent.glob("programs/*/*.py"))


def traffic(cluster, source):
    return traffic_at(source, cluster.addresses, [node.resp for node in cluster.nodes])


@contextmanager
def traffic_at(source, addresses, redis_addresses, **options):
    """Let clients of the release in *source* work meanwhile. Afterwards the dictionary has what they report."""
    report = {}
    arguments = [",".join(addresses), ",".join(redis_addresses), json.dumps(options)]
    with subprocess.Popen(
        [sys.executable, Path(__file__).with_name("traffic.py"), *arguments],
        env={**os.environ, **releases.environment(source)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            assert process.stdout.readline() == "working\n"
            yield report
            said, _ = process.communicate(timeout=REPORT_S)
            report.update(json.loads(said))
        finally:
            process.kill()


@pytest.mark.parametrize("version", [*releases.RELEASES, *releases.DEVELOPMENT_BUILDS])
def test_both_releases_serve_together_in_every_mix(tmp_path: Path, version: str) -> None:
    """Data folders go forward and back with their nodes."""
    earlier = releases.build(version)
    variables = [f"{name}={value}" for name, value in releases.environment(earlier).items()]
    old_command = ("env", *variables, *COMMAND)
    cluster = Cluster(3, folder=tmp_path, options=["--resp", "127.0.0.1:0"])
    cluster.command = old_command
    with cluster:
        for node in cluster.nodes:
            node.options += ("--resp", str(node.resp))  # redis clients look for it at the same address again
        old_stops = []  # when each stop of a node with the old release began and ended
        with Load(cluster) as load, traffic(cluster, earlier) as old, traffic(cluster, releases.ROOT) as new:
            load.more(100)
            for number in RESTARTS:
                node = cluster.nodes[number]
                asked = time.monotonic()
                node.stop()
                if node.command == old_command:
                    old_stops.append((asked, time.monotonic()))
                node.command = COMMAND if node.command == old_command else old_command
                node.start()
                cluster.wait_until_clean()
                load.more(100)
        assert {node.command for node in cluster.nodes} == {old_command}
        cluster.wait_until_clean()
        assert (Path(old["source"]), Path(new["source"])) == (earlier, releases.ROOT)
        assert load.failures + old["failures"] + new["failures"] == []
        if version != "0.1.0":
            assert min(old["done"]["shop"], new["done"]["shop"]) > 0
        load.assert_nothing_lost()
        with cluster.client() as client:
            assert int(client.atomic.get(b"counted").value or b"0") == old["done"]["count"] + new["done"]["count"]
    # A contended update may end as unknown while a node of 0.1 or 0.2.0 stops, and with a client of 0.1 while any node
    # does (docs/operations/upgrade.md).
    unknown = new["unknown"] if version == "0.1.0" else old["unknown"] + new["unknown"]
    for began, ended, error in unknown:
        assert version in ("0.1.0", "0.2.0"), error
        assert any(began <= stopped and asked <= ended for asked, stopped in old_stops), error


def test_a_rolling_upgrade_from_0_2_0_with_workers_and_tls_fails_no_request(tmp_path, monkeypatch):
    """Each program updates a key of its own here: see the test above for a contended one."""
    earlier, authority = releases.build("0.2.0"), Authority.create(tmp_path / "ca")
    tls = {"ca": str(authority.folder / "authority.crt"), "token": authority.token("tests", Level.ADMIN)}
    machines = []

    def install(source):
        for name, value in releases.environment(source).items():
            monkeypatch.setenv(name, value)

    def is_clean():
        for address in addresses:
            members = client.status(at=address)["members"]
            if [(member["status"], member["alive"]) for member in members] != [("up", True)] * 6:
                return False
        found = client.check()
        return not (found["divergent"] or found["unreachable"] or found["hints"])

    def count_upgraded():
        urls = [f"rediss://:{tls['token']}@{address}" for address in redis_addresses]
        workers = [stack.enter_context(redis.from_url(url, ssl_ca_certs=tls["ca"])) for url in urls]
        return sum(b"role" in worker.command_list() for worker in workers)  # 0.2.0 lacks that command

    with ExitStack() as stack:
        install(earlier)
        for name in ("a", "b", "c"):
            options = ["--host", name, "--certs", str(authority.node(name)), "--resp", "127.0.0.1:0"]
            options += ["--join", machines[0].addresses[0]] if machines else ["--partitions", "16"]
            machines.append(stack.enter_context(running(tmp_path, *options, name=name)))
        addresses = [f"tls://{address}" for machine in machines for address in machine.addresses]
        redis_addresses = [address for machine in machines for address in machine.resp]
        connect = partial(Client, addresses, **tls)
        client = stack.enter_context(connect(timeout=30))
        eventually(is_clean, "the cluster has formed", within_s=REPORT_S)
        assert count_upgraded() == 0
        with (
            Load(SimpleNamespace(client=connect), workers=2) as load,
            traffic_at(earlier, addresses, redis_addresses, updated="by-old", **tls) as old,
            traffic_at(releases.ROOT, addresses, redis_addresses, updated="by-new", **tls) as new,
        ):
            install(releases.ROOT)
            load.more(100)
            for machine in machines:
                assert machine.stop() == 0
                machine.start()
                eventually(is_clean, f"{machine.name} has caught up", within_s=REPORT_S)
                load.more(100)
        assert count_upgraded() == 6
        assert load.failures + old["failures"] + new["failures"] + old["unknown"] + new["unknown"] == []
        assert all(len(report["done"]) == 6 and all(report["done"].values()) for report in (old, new))
        load.assert_nothing_lost()
        assert int(client.atomic.get(b"counted").value) == old["done"]["count"] + new["done"]["count"]


def test_the_switch_to_format_5_fails_no_request_of_either_client(tmp_path):
    release = releases.build("cb20809b")
    cluster = Cluster(3, folder=tmp_path, options=["--resp", "127.0.0.1:0"])
    cluster.command = ("env", *(f"{name}={value}" for name, value in releases.environment(release).items()), *COMMAND)
    with cluster, Load(cluster) as load:
        for node in cluster.nodes:
            load.more(100)
            node.stop()
            node.command = COMMAND
            node.start()
            cluster.wait_until_up()
            cluster.wait_until_clean()
        with traffic(cluster, release) as old, traffic(cluster, releases.ROOT) as new, cluster.client() as client:
            load.more(300)
            upgrade = [sys.executable, "-m", "dynafast", "upgrade", "--at", cluster.addresses[0]]
            subprocess.run(upgrade, check=True, timeout=REPORT_S)
            assert client.status()["format"] == 5
            load.more(1000)
        assert load.failures + old["failures"] + new["failures"] + old["unknown"] + new["unknown"] == []
        assert min(old["done"]["shop"], new["done"]["shop"]) > 0


@pytest.fixture(scope="module")
def two_clusters():
    with Cluster(1, partitions=8) as one, Cluster(1, partitions=8) as other:
        yield *one.addresses, *other.addresses


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: f"{path.parent.name}-{path.stem}")
def test_a_program_runs_with_its_own_release_and_with_this_one(program, two_clusters, down):  # noqa: F811
    for source in (releases.build(program.parent.name), releases.ROOT):
        variables = {**os.environ, **releases.environment(source)}
        subprocess.run([sys.executable, program, *two_clusters, down], env=variables, timeout=REPORT_S, check=True)
