"""The commands that ``status`` advises run as printed, once their placeholders are filled in."""

import re
import shlex
import subprocess
from contextlib import ExitStack

import pytest

from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import eventually
from tests.cluster.machines import unwrapped

pytestmark = pytest.mark.slow

DYNAFAST = COMMAND[:-1]
ITEMS = {f"cart/{number}": b"tea" for number in range(50)}


def advice(cluster, down):
    """Return the commands that ``status`` prints, once it has noticed that so many nodes are *down*."""

    def commands():
        done = subprocess.run([*DYNAFAST, "status", "--at", cluster.addresses[0]], capture_output=True, text=True)
        return re.findall(r"dynafast (?:serve|remove) .*", unwrapped(done.stdout))

    eventually(lambda: len(commands()) == down, f"advice for {down} nodes", every_s=0.5)
    return commands()


def filled_in(command, directory):
    words = shlex.split(command)[1:]
    return [*DYNAFAST, *({"<DIR>": str(directory), "<HOST:PORT>": "127.0.0.1:0"}.get(word, word) for word in words)]


def await_whole(cluster, names):
    with cluster.client(timeout=20) as client:

        def is_whole():
            members = {it["name"]: (it["status"], it["alive"]) for it in client.status()["members"]}
            return members == dict.fromkeys(names, ("up", True)) and not client.check()["divergent"]

        eventually(is_whole, f"{names} have all replicas", within_s=120, every_s=0.5)
        assert {key: client.get(key).value for key in ITEMS} == ITEMS


def test_one_lost_host_is_replaced_and_two_are_removed(tmp_path):
    with ExitStack() as stack, Cluster(nodes=4, partitions=16, start_timeout_s=90) as cluster:
        with cluster.client(timeout=20) as client:
            assert not client.put_many(ITEMS, overwrite=True)
        cluster.wait_until_clean()
        cluster.nodes[3].kill()
        [command] = advice(cluster, 1)
        log = stack.enter_context((tmp_path / "log").open("w"))
        heir = stack.enter_context(subprocess.Popen(filled_in(command, tmp_path / "n4"), stdout=log, stderr=log))
        stack.callback(heir.kill)
        await_whole(cluster, ["n1", "n2", "n3", "n4"])

        heir.kill()
        cluster.nodes[2].kill()
        for down in (2, 1):
            command = advice(cluster, down)[0]
            done = subprocess.run(filled_in(command, tmp_path), capture_output=True, text=True, timeout=60)
            assert done.returncode == 0, (command, done.stderr)
        await_whole(cluster, ["n1", "n2"])
