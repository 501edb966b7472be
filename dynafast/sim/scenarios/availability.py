"""Scenarios in which only two hosts are up while the members change. Ordinary keys must stay available."""

from dynafast.sim.checks.availability import AvailabilityWatch
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped


@shaped(nodes=4, partitions=16)
def removal_with_two_of_four_down(cluster: ScenarioCluster) -> None:
    """The live hosts await the removed node's seats. They cannot take some until the other dead node returns."""
    live, _, removed, down = cluster.hosts
    keys = cluster.fill(16)
    cluster.take_down(removed, down)
    _expect_service(cluster)
    cluster.bury(removed, at=live)
    cluster.wait(3)
    _expect_service(cluster)
    cluster.update(live, b"written during the repair", *keys)


@shaped(nodes=5, partitions=32)
def two_removals_with_three_of_five_down(cluster: ScenarioCluster) -> None:
    """Some partitions have one owner left. The claims to their other seats wait for the third dead node."""
    live, _, *removed, down = cluster.hosts
    cluster.take_down(*removed, down)
    for host in removed:
        cluster.bury(host, at=live, accept_loss=True)
    cluster.wait(3)
    cluster.expect(any(len(seats) == 2 for seats in live.node.cluster.seats.lost.values()), "two seats have no owner")
    _expect_service(cluster)
    cluster.fill(32)


@shaped(nodes=4, partitions=16)
def departure_with_two_of_four_down(cluster: ScenarioCluster) -> None:
    """One of the two live hosts is leaving, so it is on no preference list."""
    live, leaving, *down = cluster.hosts
    cluster.take_down(down[0])
    cluster.leave(leaving, at=live)
    cluster.take_down(down[1])
    _expect_service(cluster)
    cluster.fill(16)


def _expect_service(cluster: ScenarioCluster) -> None:
    watch = AvailabilityWatch(cluster.sim)
    watch.probe()
    cluster.expect(watch.served > cluster.sim.options.partitions, "the two hosts were probed with puts and gets")
