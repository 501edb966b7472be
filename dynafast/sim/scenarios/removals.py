"""Scenarios around removals. In most, a removed node is told of its removal, and later starts while nobody responds."""

from unittest.mock import patch

from dynafast.core.cluster.seats import Seat
from dynafast.core.transfer.needs import Needs
from dynafast.core.transfer.seating import Seating
from dynafast.errors import StoreError
from dynafast.protocol import Op
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import KEY, NOTICED_S, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.scenarios.handoff import views_held_back


@shaped(nodes=4)
def removed_node_starts_alone(cluster: ScenarioCluster) -> None:
    """The node exits when it is told. After its next start, it must acknowledge no write."""
    removed = _start_after_removal(cluster)
    cluster.until(lambda: not removed.up, "the removed node exits")
    _start_alone(cluster, removed)


@shaped(nodes=4)
def power_cut_after_hearing_of_a_removal(cluster: ScenarioCluster) -> None:
    """The node loses power while it is stopping."""
    removed = _start_after_removal(cluster)
    cluster.as_soon_as(lambda: removed.node.ended, "the removed node is told")
    cluster.wait(0.005)
    removed.kill()
    removed.disk.lose_power(None)
    _start_alone(cluster, removed)


@shaped(nodes=4)
def removal_heard_with_a_full_disk(cluster: ScenarioCluster) -> None:
    """The disk refuses writes when the node is told, but takes the last writes before the node exits."""
    removed = _start_after_removal(cluster)
    removed.disk.full = True
    cluster.as_soon_as(lambda: removed.node.ended, "the removed node is told")
    removed.disk.full = False
    cluster.until(lambda: not removed.up, "the removed node exits")
    _start_alone(cluster, removed)


@shaped(nodes=5)
def removal_right_after_another(cluster: ScenarioCluster) -> None:
    """Two replicas die, which alone have a write. The second removal is asked for before the views show the first."""
    first, second, last = cluster.holders(KEY)
    cluster.take_down(last, *cluster.others(KEY))
    cluster.put(first, KEY, b"order", w=2)
    cluster.kill(first, second)
    cluster.start(*cluster.besides(first, second))
    cluster.wait(NOTICED_S)
    with views_held_back(cluster.sim.running):
        cluster.bury(first, at=last)
        cluster.wait(1)
        outcome = told(cluster.ask(last, Op.REMOVE, second.name, False))
        cluster.expect(outcome == "would-lose", f"the second removal is refused, not {outcome}")
        cluster.start(second)
    expect_outcome(cluster, b"order")


@shaped(nodes=3)
def last_two_members_claim_the_same_seats(cluster: ScenarioCluster) -> None:
    """For a while, each takes itself for the heir of a removed node. Each needs only the consent of the other."""
    removed, *rivals = cluster.hosts
    cluster.put(removed, KEY, b"order", w=3)
    with patch.object(Needs, "_inherited", _first_unserved):
        with patch.object(Seating, "_write", side_effect=StoreError("both wait before their last step")):
            cluster.bury(removed, at=rivals[0], after_s=NOTICED_S, accept_loss=True)
            cluster.wait(3)
        for _ in range(1000):
            cluster.wait(0.001)
            ours, theirs = ({seat[:2] for seat in host.node.cluster.own_seats()} for host in rivals)
            cluster.expect(ours.isdisjoint(theirs), "each seat has one owner")
    cluster.until(lambda: not any(host.node.cluster.seats.lost for host in rivals), "the heirs take the seats")
    cluster.grow()
    expect_outcome(cluster, b"order")


def _first_unserved(_needs: Needs, partition: int, unserved: dict[int, int]) -> Seat | None:
    return next((Seat(partition, seat, k + 1) for seat, k in unserved.items()), None)


def _start_after_removal(cluster: ScenarioCluster) -> Host:
    removed, member, _ = cluster.holders(KEY)
    cluster.bury(removed, at=member, after_s=5)
    cluster.rest()
    cluster.start(removed)
    return removed


def _start_alone(cluster: ScenarioCluster, removed: Host) -> None:
    cluster.kill(*cluster.hosts)
    if removed.start():
        cluster.wait(5)
        cluster.put(removed, KEY, b"login", w=1)
