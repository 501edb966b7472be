"""Scenarios in which calls are in flight when the network splits. None may keep waiting for the other side."""

from dynafast.sim.checks.waiting import check_split
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped


def _split_off(cluster: ScenarioCluster, count: int) -> None:
    check_split(cluster.sim, cluster.hosts[:count], cluster.world.random("calls"), keys=4)


@shaped(nodes=4)
def calls_across_an_even_split(cluster: ScenarioCluster) -> None:
    """Four nodes split into two and two. Half of the keys have only one replica on the clients' side."""
    _split_off(cluster, 2)


def calls_at_a_node_that_is_cut_off(cluster: ScenarioCluster) -> None:
    """The clients keep one node of five, which can serve hardly anything."""
    _split_off(cluster, 1)


@shaped(nodes=6, regions=2, distance_ms=15)
def calls_across_a_split_of_both_regions(cluster: ScenarioCluster) -> None:
    """A split runs through two regions, so that neither side has a majority for atomic keys."""
    _split_off(cluster, 3)
