"""Scenarios that take the same steps on two clusters. The order of a set must not make their traces differ."""

from collections.abc import Callable, Iterator

from dynafast.core.background.runner import BackgroundRunner
from dynafast.sim.bugs.patches import applied, around
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, shaped
from dynafast.sim.workloads.programs import Program


class _Backwards(set[int]):
    """A set that has the opposite order."""

    def __iter__(self) -> Iterator[int]:
        return reversed(list(super().__iter__()))


@shaped(nodes=3, partitions=16)
def seats_move_alike_twice(cluster: ScenarioCluster) -> None:
    """A node joins, and another leaves. It must not matter in which order tasks hear of the changed partitions."""
    _change_members(cluster)
    backwards = around(
        BackgroundRunner, "partitions_changed", lambda tell, runner, changed: tell(runner, _Backwards(changed))
    )
    with applied(backwards):
        _expect_same_trace(cluster, _change_members)


@shaped(nodes=1)
def node_stops_alike_twice(cluster: ScenarioCluster) -> None:
    """A node with many clients stops. The order in which it tells them must not depend on addresses in memory."""
    _stop_amid_clients(cluster)
    _expect_same_trace(cluster, _stop_amid_clients)


def _change_members(cluster: ScenarioCluster) -> None:
    for host in cluster.hosts:
        host.node.cluster.group_size = 8  # a group of one partition has only one order
    cluster.fill(20)
    cluster.grow()
    leaver = cluster.hosts[0]
    cluster.leave(leaver, at=cluster.hosts[1])
    cluster.until(lambda: leaver not in cluster.hosts, "the node has left")


def _stop_amid_clients(cluster: ScenarioCluster) -> None:
    for number in range(30):
        Program(cluster.sim, f"client-{number}").call(lambda call: call.get(KEY))
    cluster.hosts[0].running.stop()
    cluster.until(lambda: not cluster.hosts[0].up, "the node has stopped")


def _expect_same_trace(cluster: ScenarioCluster, steps: Callable[[ScenarioCluster], None]) -> None:
    twin = ScenarioCluster(nodes=cluster.sim.options.nodes, partitions=cluster.sim.options.partitions)
    twin.begin()
    steps(twin)
    cluster.expect(twin.world.digest() == cluster.world.digest(), "both clusters have the same trace")
