"""Scenarios that take the same steps on two clusters. The order of a set must not make their traces differ."""

from collections.abc import Callable, Iterator

from dynafast.core.background.runner import BackgroundRunner
from dynafast.sim.bugs.patches import applied, around
from dynafast.sim.scenarios.cluster import KEY, Stage, shaped
from dynafast.sim.workloads.programs import Program


class _Backwards(set[int]):
    """A set that has the opposite order."""

    def __iter__(self) -> Iterator[int]:
        return reversed(list(super().__iter__()))


@shaped(nodes=3, partitions=16)
def seats_move_alike_twice(stage: Stage) -> None:
    """A node joins, and another leaves. It must not matter in which order tasks hear of the changed partitions."""
    _change_members(stage)
    backwards = around(
        BackgroundRunner, "partitions_changed", lambda tell, runner, changed: tell(runner, _Backwards(changed))
    )
    with applied(backwards):
        _expect_same_trace(stage, _change_members)


@shaped(nodes=1)
def node_stops_alike_twice(stage: Stage) -> None:
    """A node with many clients stops. The order in which it tells them must not depend on addresses in memory."""
    _stop_amid_clients(stage)
    _expect_same_trace(stage, _stop_amid_clients)


def _change_members(stage: Stage) -> None:
    stage.fill(20)
    stage.grow()
    leaver = stage.hosts[0]
    stage.leave(leaver, at=stage.hosts[1])
    stage.until(lambda: leaver not in stage.hosts, "the node has left")


def _stop_amid_clients(stage: Stage) -> None:
    for number in range(30):
        Program(stage.sim, f"client-{number}").call(lambda call: call.get(KEY))
    stage.hosts[0].running.stop()
    stage.until(lambda: not stage.hosts[0].up, "the node has stopped")


def _expect_same_trace(stage: Stage, steps: Callable[[Stage], None]) -> None:
    twin = Stage(nodes=stage.sim.options.nodes, partitions=stage.sim.options.partitions)
    twin.begin()
    steps(twin)
    stage.expect(twin.world.digest() == stage.world.digest(), "both clusters have the same trace")
