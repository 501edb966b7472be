"""An earlier release, which would ignore regions, can neither join such a cluster nor open its data directories."""

import pytest

from dynafast.testing import COMMAND, Cluster, ClusterError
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
