"""A cluster of 0.6.0 with unequal zones reaches this release's placement by itself, and can still roll back."""

from collections import Counter

import pytest

from dynafast import RefusedError
from dynafast.testing import COMMAND, Cluster
from tests.cluster.load import Load, eventually
from tests.upgrade import releases

ZONES = "abca"
SPREAD = {"a": 16, "b": 16, "c": 16}


def test_zones_of_2_1_and_1_machines_get_one_replica_each_and_no_request_fails(tmp_path):
    old_command = releases.command(releases.build("0.6.0"))
    cluster = Cluster(1, partitions=16, folder=tmp_path, options=["--memory", "64", "--zone", ZONES[0]])
    cluster.command = old_command
    with cluster:
        for zone in ZONES[1:]:
            cluster.add_node("--zone", zone)
        first, *_, last = cluster.nodes

        def seats_by_zone():
            seats = Counter()
            for member in client.status()["members"]:
                seats[member["zone"]] += member["seats"] or 0
            return seats

        def install(node, command, expected):
            node.stop()
            node.command = command
            node.start()
            cluster.wait_until_up()
            load.more(30)
            client.atomic.increment("restarts")
            eventually(lambda: seats_by_zone() == expected, f"the zones have {expected} seats", within_s=90)
            cluster.wait_until_clean()

        with cluster.client(timeout=30) as client, Load(cluster, workers=2) as load:
            load.more(100)
            cluster.wait_until_clean()
            eventually(lambda: seats_by_zone().total() == 48, "no seat is on its way")
            by_weight = seats_by_zone()
            assert by_weight["a"] > 16
            with pytest.raises(RefusedError, match="ask one that you have upgraded"):
                client.plan("upgrade")
            for node in cluster.nodes[:-1]:
                install(node, COMMAND, by_weight)
            assert client.plan("upgrade", at=first.address)["partitions"] >= by_weight["a"] - 16
            install(last, COMMAND, SPREAD)
            assert client.plan("upgrade")["partitions"] == 0
            install(first, old_command, by_weight)
            install(first, COMMAND, SPREAD)
        assert load.failures == []
        load.assert_nothing_lost()
        first.kill()
        last.kill()
        with cluster.client(timeout=30) as client:
            assert client.atomic.get("restarts").value == b"6"
            for number in range(100):
                client.atomic.put(f"without-a/{number}", "works")
