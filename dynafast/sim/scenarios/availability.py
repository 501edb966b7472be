"""Scenarios in which only two hosts are up while the members change. Ordinary keys must stay available."""

from dynafast.sim.checks.availability import AvailabilityWatch
from dynafast.sim.scenarios.cluster import Stage, shaped


@shaped(nodes=4, partitions=16)
def removal_with_two_of_four_down(stage: Stage) -> None:
    """The live hosts await the removed node's seats. They cannot take some until the other dead node returns."""
    live, _, removed, down = stage.hosts
    keys = stage.fill(16)
    stage.take_down(removed, down)
    _expect_service(stage)
    stage.bury(removed, at=live)
    stage.wait(3)
    _expect_service(stage)
    stage.update(live, b"written during the repair", *keys)


@shaped(nodes=5, partitions=32)
def two_removals_with_three_of_five_down(stage: Stage) -> None:
    """Some partitions have one owner left. The claims to their other seats wait for the third dead node."""
    live, _, *removed, down = stage.hosts
    stage.take_down(*removed, down)
    for host in removed:
        stage.bury(host, at=live, accept_loss=True)
    stage.wait(3)
    stage.expect(any(len(seats) == 2 for seats in live.node.cluster.seats.lost.values()), "two seats have no owner")
    _expect_service(stage)
    stage.fill(32)


@shaped(nodes=4, partitions=16)
def departure_with_two_of_four_down(stage: Stage) -> None:
    """One of the two live hosts is leaving, so it is on no preference list."""
    live, leaving, *down = stage.hosts
    stage.take_down(down[0])
    stage.leave(leaving, at=live)
    stage.take_down(down[1])
    _expect_service(stage)
    stage.fill(16)


def _expect_service(stage: Stage) -> None:
    watch = AvailabilityWatch(stage.sim)
    watch.probe()
    stage.expect(watch.served > stage.sim.options.partitions, "the two hosts were probed with puts and gets")
