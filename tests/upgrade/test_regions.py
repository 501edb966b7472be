"""A cluster with regions upgrades node by node.

A release that would ignore regions can neither join such a cluster nor open its data directories.
"""

import pytest

from dynafast.testing import COMMAND, Cluster, ClusterError
from tests.cluster.command import run, said
from tests.cluster.load import eventually
from tests.upgrade import releases


def test_a_node_of_an_earlier_release_is_refused():
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("0.3.0")).items()]
    old_command = ("env", *variables, *COMMAND)
    with Cluster(2, regions=["eu", "us"], replicas=1, partitions=8) as cluster:
        cluster.command = old_command
        with pytest.raises(ClusterError, match="joining node's release does not know"):
            cluster.add_node()
        node = cluster.nodes[1]
        node.stop()
        node.command = old_command
        with pytest.raises(ClusterError, match="in regions"):
            node.start()
        node.command = COMMAND
        node.start()


def test_a_seed_of_an_earlier_release_cannot_pass_for_a_cluster_with_regions():
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("0.3.0")).items()]
    cluster = Cluster(1, partitions=8)
    cluster.command = ("env", *variables, *COMMAND)
    with cluster:
        cluster.command = COMMAND
        with pytest.raises(ClusterError, match="regions is fixed at none"):
            cluster.add_node("--regions", "eu,us", "--zone", "eu")


def test_a_region_with_one_host_gives_up_a_seat_once_all_nodes_are_upgraded():
    variables = [f"{name}={value}" for name, value in releases.environment(releases.build("0.4.0")).items()]
    cluster = Cluster(1, regions=["eu", "us"], partitions=8, options=["--memory", "64"], start_timeout_s=120)
    cluster.command = ("env", *variables, *COMMAND)
    with cluster, cluster.client(timeout=20) as client:

        def seats_of_us():
            return next(member["seats"] for member in client.status()["members"] if member["region"] == "us")

        *_, lone = [cluster.add_node("--zone", zone) for zone in ("eu", "eu", "us")]
        cluster.wait_until_clean()
        for count, node in enumerate(reversed(cluster.nodes), 1):
            assert seats_of_us() == 3 * 8
            node.stop()
            node.command = COMMAND
            node.start()
            cluster.wait_until_up()
            cluster.wait_until_clean()
            assert client.atomic.increment("upgraded") == count
            if node is lone:
                assert "first upgrade the nodes" in said(run(cluster, "leave", lone.name))[1]
        eventually(lambda: seats_of_us() == 2 * 8, "eu keeps a seat of each partition")
        cluster.wait_until_clean()
        lone.kill()
        assert client.atomic.increment("upgraded") == 5
