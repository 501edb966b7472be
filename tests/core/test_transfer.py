"""Partitions move to nodes that join a cluster with data, under writes and through failures; nothing is lost."""

import pytest

from dynafast._ext.data.replica import MODE_NONE
from dynafast.core.background.admission import Piece
from dynafast.core.background.conversation import Conversation, Conversations
from dynafast.core.cluster.seats import Seat
from dynafast.core.transfer.receiver import TransferReceiver, steps
from dynafast.core.transfer.scheduler import Step, Transfer
from dynafast.errors import CorruptRecordError, InvariantViolation
from dynafast.protocol import Status
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster
from tests.core.load import Load, at_rest, check_nothing_left_over, check_nothing_lost, check_one_owner, targeted
from tests.core.stories import damage, held, holders, partition_of, put, run_ms


@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_a_node_joins_a_cluster_with_data_while_writes_go_on(count: int) -> None:
    # This load does not retry as clients do. With a few seeds, a coordinator misses the moves of two seats at once.
    cluster = Cluster(count, seed=2)
    load = Load(cluster)
    load.fill(500)
    joiner = cluster.add("new")
    load.run(lambda: at_rest(cluster))
    assert not load.failed
    assert joiner.node.cluster.own_seats()
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=min(2, count))
    run_ms(cluster, 5_000)  # a coordinator that has not heard of the new node leaves that copy to anti-entropy
    check_nothing_lost(cluster, load)
    check_nothing_left_over(cluster)


def test_no_seat_moves_to_a_node_whose_record_is_damaged_until_that_is_repaired() -> None:
    """The owner of the seat may have the last copy of the record, and forgets it once its seat has moved."""
    cluster = Cluster(4)
    for number in range(200):
        put(cluster.client(0), b"k%d" % number, b"v")
    joiner = cluster.add("new")

    def pulled() -> bytes | None:
        node = joiner.node.cluster
        keys = (b"k%d" % number for number in range(200))
        return next((key for key in keys if held(joiner, key) and not node.view.own[partition_of(cluster, key)]), None)

    cluster.run_until(lambda: pulled() is not None)
    key = pulled()
    assert key is not None
    damage(joiner, key)
    with pytest.raises(CorruptRecordError):
        held(joiner, key)
    away = next(member for member in cluster.members if member.name in {one.name for one in holders(cluster, key)})
    cluster.kill(away)
    run_ms(cluster, 10_000)
    assert joiner.node.cluster.replica.corrupt_keys
    assert not joiner.node.cluster.view.own[partition_of(cluster, key)]
    cluster.restart(away)
    cluster.run_until(lambda: at_rest(cluster))
    assert not joiner.node.cluster.replica.corrupt_keys
    assert joiner.node.cluster.own_seats()


def test_several_nodes_join_at_once() -> None:
    cluster = Cluster(3)
    load = Load(cluster)
    load.fill(300)
    for number in range(3):
        cluster.add(f"new{number}")
    load.run(lambda: at_rest(cluster))
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


@pytest.mark.parametrize("turns", [3, 10, 20, 30, 40, 60])
@pytest.mark.parametrize("who", ["joiner", "owner"])
@pytest.mark.slow
def test_a_crash_in_the_middle_of_a_transfer_loses_nothing(turns: int, who: str) -> None:
    cluster = Cluster(3)
    load = Load(cluster)
    load.fill(300)
    joiner = cluster.add("new")
    for _ in range(turns):
        load.put(cluster.members[1])
        cluster.step()
        check_one_owner(cluster)
    victim = joiner if who == "joiner" else cluster.members[2]
    cluster.crash(victim)
    for _ in range(100):
        load.put(cluster.members[1])
        cluster.step()
    cluster.restart(victim)
    load.run(lambda: at_rest(cluster))
    check_one_owner(cluster)
    check_nothing_lost(cluster, load, copies=2)
    check_nothing_left_over(cluster)


def test_joiner_says_up_when_it_serves_what_it_should() -> None:
    cluster = Cluster(3)
    Load(cluster).fill(100)
    joiner = cluster.add("new")
    cluster.run_until(lambda: joiner.node.cluster.own.status is Status.UP)
    assert all(joiner.node.cluster.seats.seats_of(joiner.node.cluster.own.id, p) for p in targeted(joiner))


def test_a_seat_that_was_given_is_taken_without_waiting_for_room() -> None:
    """Until then it is nobody's: requests have one replica less to wait for."""
    cluster = Cluster(3)
    Load(cluster).fill(100)
    node = cluster.add("new").node
    taking, run = node.runner.component(TransferReceiver), node.runner.admission.run

    def none_for_gifts(piece: Piece, *, awaited: bool = False) -> None:
        assert awaited or all(transfer.giver is None for transfer in taking._transfers.values())
        run(piece, awaited=awaited)

    node.runner.admission.run = none_for_gifts  # type: ignore[method-assign, assignment]
    cluster.settle()
    assert node.cluster.own_seats()


def test_nodes_of_one_host_share_the_partitions_though_there_are_fewer_hosts_than_replicas() -> None:
    """Each partition has one target, which serves all three seats: no request needs the node that came first."""
    cluster = Cluster(1)
    cluster.add("second", host="n0")
    first, second = cluster.members

    def served() -> list[list[Seat]]:
        return [member.node.cluster.own_seats() for member in (first, second)]

    cluster.run_until(lambda: all(len(seats) == 3 * 8 for seats in served()))
    both = [{seat.partition for seat in seats} for seats in served()]
    assert both[0] & both[1] == set()


def test_the_steps_of_a_transfer() -> None:
    transfer = Transfer(0, steps)
    taken = []
    for caught_up in (False, False, False, False, True, False, False, True):
        taken.append(transfer.step)
        if transfer.step is Step.STREAM:
            transfer.needs_stream = False
        elif transfer.step is Step.ASK:
            transfer.seat, transfer.giver, transfer.donors = Seat(0, 0, 2), b"owner", [b"owner"]
        transfer.finish(transfer.step, caught_up=caught_up)
    first_copy, recent_writes = [Step.COMPARE, Step.STREAM], [Step.COMPARE, Step.PULL]
    assert taken == [Step.CLEAR, *first_copy, *recent_writes, Step.ASK, *recent_writes]
    assert transfer.step is Step.SERVE


def test_a_pull_that_ends_after_a_restart_does_not_count() -> None:
    transfer = Transfer(0, steps)
    transfer.is_cleared, transfer.needs_stream = True, False
    transfer.restart(Seat(0, 0, 2), b"owner")
    transfer.finish(Step.COMPARE)
    transfer.restart()
    transfer.finish(Step.PULL, caught_up=True)
    assert transfer.step is Step.COMPARE


def test_a_partition_that_is_deleted_during_its_transfer_is_copied_again() -> None:
    cluster = Cluster(3)
    load = Load(cluster)
    load.fill(200)
    node = cluster.add("new").node
    taking = node.runner.component(TransferReceiver)

    def copied() -> list[int]:
        return [p for p, one in taking._transfers.items() if not one.needs_stream and one.seat is None]

    cluster.run_until(lambda: bool(copied()))
    partition, batch = copied()[0], Batch()
    node.cluster.replica.put_clearance(batch, partition)
    node.cluster.change_modes(batch, {partition: (MODE_NONE, b"")})
    node.cluster.replica.cleared(partition)
    taking.changed({partition})
    cluster.run_until(lambda: at_rest(cluster))
    assert node.cluster.view.own[partition]
    check_nothing_lost(cluster, load)


def test_a_seat_is_never_served_while_it_is_given_away_or_its_partition_is_deleted() -> None:
    state = Cluster(3).members[0].node.cluster
    before, seat = state.own, state.own_seats()[0]
    with pytest.raises(InvariantViolation, match="given away and still served"):
        state.change_own(Batch(), given={seat.partition: {seat.seat: (b"new node", seat.k + 1)}})
    with pytest.raises(InvariantViolation, match="would be deleted"):
        state.change_own(Batch(), modes={seat.partition: (MODE_NONE, b"")})
    assert state.own is before


def test_conversations_that_end_at_once_admit_a_long_queue_without_recursion() -> None:
    pool = Conversations(Cluster(1).members[0].node.runner, 1)
    ended: list[object] = []
    for _ in range(5_000):
        pool.when_free(lambda: pool.start((step for step in ()), ended.append), first=False)
    pool.start((step for step in ()), ended.append)
    assert ended == [None] * 5_001


def test_a_violated_invariant_is_no_ordinary_failure_of_a_conversation() -> None:
    def violate() -> Conversation:
        yield from ()
        raise InvariantViolation("a check")

    with pytest.raises(InvariantViolation):
        Conversations(Cluster(1).members[0].node.runner, 1).start(violate(), lambda _error: None)
