"""Partitions move to nodes that join a cluster with data, under writes and through failures; nothing is lost."""

import pytest

from dynafast.core.background.admission import Piece
from dynafast.core.cluster.seats import Seat
from dynafast.core.transfer.take import Take
from dynafast.errors import CorruptRecordError
from dynafast.protocol import Status
from tests.core.harness import Cluster
from tests.core.load import Load, at_rest, check_nothing_left_over, check_nothing_lost, check_one_owner, targeted
from tests.core.stories import damage, held, holders, partition_of, put, run_ms


@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_a_node_joins_a_cluster_with_data_while_writes_go_on(count: int) -> None:
    cluster = Cluster(count)
    load = Load(cluster)
    load.fill(500)
    joiner = cluster.add("new")
    load.run(lambda: at_rest(cluster))
    assert not load.failed
    assert joiner.node.cluster.own_seats()
    check_one_owner(cluster)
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
    assert joiner.node.cluster.replica.damaged
    assert not joiner.node.cluster.view.own[partition_of(cluster, key)]
    cluster.restart(away)
    cluster.run_until(lambda: at_rest(cluster))
    assert not joiner.node.cluster.replica.damaged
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
    taking, run = node.runner.task(Take), node.runner.admission.run

    def none_for_gifts(piece: Piece, *, awaited: bool) -> None:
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
