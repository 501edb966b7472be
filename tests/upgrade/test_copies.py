"""Backups and mirrors while the last release is in the cluster, and after a rollback to it."""

import json
import subprocess

import pytest

import dynafast
from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import eventually
from tests.upgrade import releases

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def old():
    return releases.command(releases.build("0.6.0"))


def run(command, *words):
    done = subprocess.run([*command[:-1], *map(str, words), "--json"], capture_output=True, text=True, check=False)
    return done.returncode, json.loads(done.stdout)


def restart(node, command):
    node.stop()
    node.command = command
    node.start()


def test_both_releases_continue_and_restore_one_series_through_an_outage(old, tmp_path):
    cluster = Cluster(4, partitions=4, options=["--feed", "1h"])
    cluster.command = old
    with cluster, cluster.client(timeout=30) as client:
        *live, dead = cluster.nodes
        at = "--at", live[0].address

        def back_up(command, *options):
            client.put(f"before {len(list(tmp_path.glob('*.backup'))) + 1}", "value")
            status, made = run(command, "backup", tmp_path, *options, *at)
            return status, made["kind"], made["pending_hints"]

        assert back_up(old) == (0, "full", False)
        assert back_up(COMMAND) == (0, "increment", False)
        dead.kill()
        assert back_up(COMMAND, "--full", "--timeout", "2") == (0, "full", False)
        for node in live[1:]:
            restart(node, COMMAND)
        assert back_up(old, "--full", "--timeout", "2") == (0, "full", False)
        assert back_up(old) == (0, "increment", False)
        assert run(old, "backup", tmp_path, "--verify")[0] == 0
        for command, number in ((old, 2), (old, 3), (old, 5), (COMMAND, 1), (COMMAND, 5)):
            status, restored = run(command, "restore", tmp_path, "--to", number, "--exact", *at)
            assert (status, restored["written"]) == (0, number)


def test_a_loss_stops_the_mirror_after_a_rollback_and_a_second_upgrade(old):
    with Cluster(3, partitions=4, options=["--feed", "1h"]) as source, Cluster(1, partitions=4) as standby:
        survivor, *lost = source.nodes
        restart(standby.nodes[0], old)
        with source.client(timeout=30) as client, standby.client() as target:
            client.put("order", "paid")
            dynafast.mirror(client, target, once=True)
            for node in lost:
                node.kill()
            eventually(lambda: sum(one["alive"] for one in client.status()["members"]) == 1, "the nodes are down")
            for node in lost:
                client.remove(node.name, accept_loss=True)
            restart(survivor, old)
            restart(survivor, COMMAND)
            with pytest.raises(dynafast.RefusedError, match="dynafast demote") as caught:
                dynafast.mirror(client, target, once=True)
            assert caught.value.code == "would-lose"
