"""The last release and this one serve together, whichever nodes run which of them, and no request fails."""

import json
import os
import subprocess
import sys
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest

from dynafast import LimitError, RefusedError, UnavailableError
from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import Load
from tests.upgrade import releases
from tests.upgrade.machines import Machines

# Which node is restarted with the other release. So the nodes go through each mix of the two releases: all have the new
# one after the fifth restart, and all have the old one again at the end.
RESTARTS = (0, 1, 0, 2, 0, 1, 0, 2)
REPORT_S = 90.0
# Each of four writers waits so long between its turns. More load would only make each restart take longer.
PAUSE_S = 0.04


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


def assert_all_went_well(load, client, *reports):
    assert load.failures + [line for report in reports for line in report["failures"] + report["unknown"]] == []
    assert all(len(report["done"]) == 6 and all(report["done"].values()) for report in reports)
    load.assert_nothing_lost()
    assert int(client.atomic.get(b"counted").value) == sum(report["done"]["count"] for report in reports)


def upgrade_with(source, address):
    """Run the `dynafast upgrade` of the release in *source*, and return what it says."""
    variables = os.environ | releases.environment(source)
    words = [*COMMAND[:-1], "upgrade", "--at", address]
    done = subprocess.run(words, env=variables, capture_output=True, text=True, timeout=REPORT_S, check=False)
    return done.returncode, done.stdout + done.stderr


def test_both_releases_serve_together_in_every_mix(tmp_path: Path) -> None:
    """Data directories go forward and back with their nodes."""
    earlier = releases.build("0.6.0")
    old_command = releases.command(earlier)
    cluster = Cluster(3, folder=tmp_path, options=["--resp", "127.0.0.1:0"])
    cluster.command = old_command
    with cluster, cluster.client(timeout=30) as client:
        for node in cluster.nodes:
            node.options += ("--resp", str(node.resp))  # redis clients look for it at the same address again
        with (
            Load(cluster, pause_s=PAUSE_S) as load,
            traffic(cluster, earlier) as old,
            traffic(cluster, releases.ROOT) as new,
        ):
            load.more(50)
            for number in RESTARTS:
                node = cluster.nodes[number]
                node.stop()
                node.command = COMMAND if node.command == old_command else old_command
                node.start()
                cluster.wait_until_clean()
                load.more(50)
                if {node.command for node in cluster.nodes} == {COMMAND}:
                    assert client.upgrade() is False
                else:
                    with pytest.raises(RefusedError, match="install the current one there"):
                        client.upgrade()
        assert {node.command for node in cluster.nodes} == {old_command}
        cluster.wait_until_clean()
        assert (Path(old["source"]), Path(new["source"])) == (earlier, releases.ROOT)
        assert_all_went_well(load, client, old, new)


def test_a_rolling_upgrade_and_its_rollback_with_workers_zones_and_tls_fail_no_request(tmp_path):
    earlier = releases.build("0.6.0")
    with Machines(tmp_path, "127.0.45", has_zones=True) as machines:
        for machine in machines.all:
            machines.start(releases.command(earlier), machine)
        machines.wait_until_clean()
        addresses = machines.addresses(), [address for machine in machines.all for address in machine.resp]
        with (
            Load(machines, pause_s=PAUSE_S) as load,
            traffic_at(earlier, *addresses, **machines.tls) as old,
            traffic_at(releases.ROOT, *addresses, **machines.tls) as new,
        ):
            load.more(50)
            for command in (COMMAND, releases.command(earlier)):
                for machine in machines.all:
                    assert machine.stop() == 0
                    machines.start(command, machine)
                    machines.wait_until_clean()
                    load.more(50)
                with machines.client() as client, nullcontext() if command == COMMAND else pytest.raises(RefusedError):
                    client.upgrade()
        with machines.client() as client:
            assert_all_went_well(load, client, old, new)


def test_a_limit_lapses_in_a_rollback_and_returns_with_the_next_upgrade(tmp_path):
    earlier = releases.command(releases.build("0.6.0"))
    with Cluster(1, partitions=8, folder=tmp_path) as cluster:

        def put_after_restart(command):
            (node,) = cluster.nodes
            node.stop()
            node.command = command
            node.start()
            with cluster.client() as client:
                client.put("t/1", "value")

        with cluster.client() as client:
            client.set_limit("t/", read_only=True)
        put_after_restart(earlier)
        with pytest.raises(LimitError):
            put_after_restart(COMMAND)


def test_a_cluster_with_regions_upgrades_node_by_node_and_all_its_regions_still_vote(tmp_path):
    cluster = Cluster(4, regions=["eu", "us"], partitions=8, folder=tmp_path, options=["--memory", "64"])
    cluster.command = releases.command(releases.build("0.6.0"))
    with cluster:
        for zone in ("eu", "us"):
            cluster.add_node("--zone", zone)
        eu, us = (cluster.client(side=cluster.region(name), timeout=30) for name in ("eu", "us"))
        with eu, us, Load(cluster, workers=1, pause_s=0.04) as load:
            for count, node in enumerate(cluster.nodes):
                node.stop()
                node.command = COMMAND
                node.start()
                cluster.wait_until_up()
                load.more(10)
                assert [client.atomic.increment("steps") for client in (eu, us)] == [2 * count + 1, 2 * count + 2]
            assert "primary" not in eu.status()["cluster"]
            for node in cluster.region("us"):
                node.stop()
            with pytest.raises(UnavailableError, match="replicas in all regions"):
                eu.atomic.get("steps", timeout=1)
        assert load.failures == []
        load.assert_nothing_lost()


def test_nodes_of_either_release_join_each_other_and_respond_to_the_upgrade_of_the_last_one(tmp_path):
    earlier = releases.build("0.6.0")
    with Cluster(1, partitions=8, folder=tmp_path) as cluster, cluster.client() as client:
        client.sorted_map(b"cart")[b"milk"] = b"1"
        assert upgrade_with(earlier, cluster.addresses[0])[0] == 0
        cluster.command = releases.command(earlier)
        old = cluster.add_node()
        cluster.command = COMMAND
        new = cluster.add_node("--join", old.address)
        cluster.wait_until_clean()
        assert [client.status(at=node.address)["format"] for node in cluster.nodes] == [5, 5, 5]
        assert client.sorted_map(b"cart").get(b"milk", r=3).value == b"1"
        # The command's second request may go to any member, and a new one refuses it.
        status, said = upgrade_with(earlier, old.address)
        assert status == 0 or f"{old.name} runs an earlier release" in said, said
        status, said = upgrade_with(earlier, new.address)
        assert (status, f"{old.name} runs an earlier release" in said) == (4, True), said
