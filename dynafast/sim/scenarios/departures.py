"""Scenarios in which a departure is cancelled, or the other nodes lack the space for it."""

from dynafast.core.transfer.space import PAUSED
from dynafast.protocol import Op, Status
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster, shaped

VALUE_SIZE = 2000


@shaped(nodes=4)
def leave_cancelled_during_a_handover(cluster: ScenarioCluster) -> None:
    """A departure is cancelled while seats are on their way. They must come back with the writes of that time."""
    keys, (leaver, other, *_) = cluster.fill(24), cluster.hosts
    before = _partitions(leaver)
    cluster.leave(leaver, at=leaver)
    cluster.as_soon_as(lambda: leaver.node.cluster.given, "a seat is given away")
    _cancel(cluster, leaver, at=other)
    cluster.update(other, b"new", *keys)
    cluster.rest()
    cluster.expect(_partitions(leaver) == before, "the node serves its partitions again")


@shaped(nodes=4)
def power_cut_after_a_leave_was_cancelled(cluster: ScenarioCluster) -> None:
    """The leaving node loses power as soon as it has confirmed that it stays."""
    leaver, _ = _stuck_leave(cluster)
    leaver.slow = SLOW // 100
    _cancel(cluster, leaver, at=leaver)
    leaver.kill()
    leaver.disk.lose_power(None)
    _set_capacity(cluster.hosts, None)


@shaped(nodes=4)
def leave_cancelled_too_late(cluster: ScenarioCluster) -> None:
    """The node has handed over everything, and turns requests away. It must not stay a member like that."""
    leaver, other, *_ = cluster.hosts
    cluster.leave(leaver, at=other)
    cluster.as_soon_as(lambda: leaver.node.coordinator.draining, "the node is empty")
    if told(cluster.ask(other, Op.STAY, leaver.name)) == "ok":
        cluster.wait(5)
        cluster.put(leaver, KEY, b"value")


@shaped(nodes=4)
def leave_cancelled_before_it_is_accepted(cluster: ScenarioCluster) -> None:
    """A departure waits for the permit of a slow member. It must not take effect after it was cancelled."""
    leaver, slow, *_ = cluster.hosts
    cluster.fill(24)
    _set_capacity(cluster.besides(leaver), 0)
    slow.slow, leaver.may_leave = SLOW // 100, True
    cluster.send(leaver, Op.LEAVE, leaver.name)
    cluster.wait(0.01)
    _cancel(cluster, leaver, at=leaver)
    cluster.wait(3)
    _set_capacity(cluster.hosts, None)


@shaped(nodes=4)
def leave_without_space(cluster: ScenarioCluster) -> None:
    """The other disks are too small. Neither streams nor copies of new writes may fill them, until they grow."""
    leaver, keys = _stuck_leave(cluster)
    others = cluster.besides(leaver)
    sizes = [host.disk.usage()[1] for host in others]
    cluster.update(leaver, b"n" * VALUE_SIZE, *keys)
    for host, size in zip(others, sizes, strict=True):
        cluster.expect(host.disk.usage()[1] < size * 1.2, "writes do not fill the disk")
        cluster.expect(cluster.ok(host, Op.STATUS, None)["streaming"]["paused"] == PAUSED, "the node says why it waits")
    _set_capacity(others, None)
    cluster.until(lambda: leaver.ended == "left", "the streams continue")


@shaped(nodes=4)
def disk_fills_during_a_handover(cluster: ScenarioCluster) -> None:
    """A node runs out of spare space between its stream and its seat. Nobody would serve the seat if it paused."""
    (leaver, *_), [taker] = cluster.holders(KEY), cluster.others(KEY)
    partition = cluster.partition(KEY)
    cluster.cut_off([leaver], [taker])
    cluster.leave(leaver, at=leaver)
    cluster.wait(5)
    _set_capacity([taker], 0)
    cluster.wait(3)
    cluster.put(leaver, KEY, b"value", w=3)
    cluster.unite()
    cluster.until(lambda: partition in _partitions(taker), "the seat is served")
    _set_capacity([taker], None)


def _stuck_leave(cluster: ScenarioCluster) -> tuple[Host, list[bytes]]:
    """Let a node begin to leave while no other disk has space to spare. Return it, and the keys."""
    leaver, *others = cluster.hosts
    keys = [b"key-%d" % number for number in range(60)]
    cluster.update(leaver, bytes(VALUE_SIZE), *keys)
    _set_capacity(others, 0)
    cluster.leave(leaver, at=leaver)
    cluster.wait(5)
    cluster.expect(leaver.up and leaver.node.cluster.own.status is Status.LEAVING, "the streams pause")
    return leaver, keys


def _set_capacity(hosts: list[Host], capacity: int | None) -> None:
    for host in hosts:
        host.disk.capacity = capacity


def _cancel(cluster: ScenarioCluster, leaver: Host, *, at: Host) -> None:
    cluster.operate(at, Op.STAY, leaver.name)
    leaver.may_leave = False


def _partitions(host: Host) -> set[int]:
    return {seat.partition for seat in host.node.cluster.own_seats()}
