"""Damaged records: no answer until compared with every other seat, then healed from what is intact."""

from typing import Any

import pytest

from dynafast._ext.data.replica import MODE_GIVEN
from dynafast.core.health.alarms import Alarms
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.transfer.drop import Drop
from dynafast.core.transfer.scheduler import Scheduler
from dynafast.errors import CorruptRecordError
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.storage.interface import Batch, CorruptFile, Family, Until, partition_range
from tests.core.harness import Cluster, Member
from tests.core.stories import damage, held, holders, keys_of, okey, put, record, run_ms


def damaged_on(cluster: Cluster, key: bytes, *members: Member) -> None:
    """Write to all, then damage the copies of *members*, and let them notice."""
    for member in holders(cluster, key):
        member.node.cluster.replica.merge(okey(key), record(1))
    for member in members:
        damage(member, key)
        with pytest.raises(CorruptRecordError):
            held(member, key)


@pytest.mark.parametrize("count", [1, 2])
def test_a_damaged_record_is_healed_while_one_copy_is_intact(count: int) -> None:
    """With two of three damaged, neither waits for the other."""
    cluster = Cluster(3)
    where = holders(cluster, b"key")
    damaged_on(cluster, b"key", *where[:count])
    cluster.run_until(lambda: not any(member.node.cluster.replica.corrupt_keys for member in where), limit_ms=5_000)
    assert {held(member, b"key") for member in where} == {record(1).digest()}
    run_ms(cluster, 5_000)
    roots = {member.node.cluster.replica.trees.root(partition(cluster, b"key")) for member in where}
    assert len(roots) == 1, "its leaf was summed up again"


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_record_that_can_be_read_again_is_kept(nodes: int) -> None:
    cluster = Cluster(nodes)
    member = cluster.members[0]
    replica = member.node.cluster.replica
    replica.merge(okey(b"key"), record(1))
    replica.corrupt_keys.add(okey(b"key"))
    cluster.run_until(lambda: not replica.corrupt_keys, limit_ms=5_000)
    assert held(member, b"key") == record(1).digest()


def partition(cluster: Cluster, key: bytes) -> int:
    return int.from_bytes(okey(key)[:8], "big") * cluster.facts.partitions >> 64


def test_a_damaged_record_waits_for_a_seat_that_cannot_be_asked() -> None:
    """What it was may be known to that one alone."""
    cluster = Cluster(3)
    damaged, away, intact = holders(cluster, b"key")
    damaged_on(cluster, b"key", damaged)
    cluster.kill(away)
    away.node.cluster.replica.merge(okey(b"key"), record(2))
    run_ms(cluster, 5_000)
    with pytest.raises(CorruptRecordError):
        held(damaged, b"key")
    cluster.restart(away)
    both = record(1).merge(record(2)).digest()
    cluster.run_until(
        lambda: not damaged.node.cluster.replica.corrupt_keys and held(damaged, b"key") == both, limit_ms=5_000
    )
    assert intact.up


@pytest.mark.parametrize("second_copy", ["removed", "damaged"])
def test_a_former_owner_is_asked_if_the_copy_of_another_seat_is_lost_too(
    second_copy: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two seats had acknowledged a write. Now only the node that had one of these seats before has it."""
    monkeypatch.setattr(Drop, "tick", lambda *_: None)  # it would bring the write back, but only after stale reads
    cluster = Cluster(5)
    damaged, second, stale = where = holders(cluster, b"key")
    former = next(member for member in cluster.members if member not in where)
    former.node.cluster.change_own(Batch(), modes={partition(cluster, b"key"): (MODE_GIVEN, b"")})
    former.node.cluster.replica.merge(okey(b"key"), record(2))
    if second_copy == "removed":
        monkeypatch.setattr(Scheduler, "advance", lambda *_: None)  # nobody has claimed the seat yet
        damaged_on(cluster, b"key", damaged)
        cluster.kill(second)
        run_ms(cluster, 5_000)
        assert cluster.client(cluster.members.index(stale)).ask(Op.REMOVE, second.name, True)[0] == Op.OK
    else:
        damaged_on(cluster, b"key", damaged, second)
    cluster.run_until(lambda: not damaged.node.cluster.replica.corrupt_keys, limit_ms=5_000)
    assert held(damaged, b"key") == record(1).merge(record(2)).digest()


def test_a_damaged_record_that_no_other_seat_has_is_forgotten() -> None:
    cluster = Cluster(3)
    member = holders(cluster, b"key")[0]
    member.node.cluster.replica.merge(okey(b"key"), record(1))
    damage(member, b"key")
    with pytest.raises(CorruptRecordError):
        held(member, b"key")
    cluster.run_until(lambda: not member.node.cluster.replica.corrupt_keys, limit_ms=5_000)
    assert held(member, b"key") is None


def test_a_record_that_two_seats_had_and_that_is_damaged_on_both_is_not_forgotten() -> None:
    """A write quorum had acknowledged it. The third seat, which has nothing, proves nothing."""
    cluster = Cluster(3)
    *both, empty = holders(cluster, b"key")
    for member in both:
        member.node.cluster.replica.merge(okey(b"key"), record(1))
        damage(member, b"key")
        with pytest.raises(CorruptRecordError):
            held(member, b"key")
    run_ms(cluster, 5_000)
    assert all(member.node.cluster.replica.corrupt_keys for member in both)
    assert cluster.client(cluster.members.index(empty)).ask(Op.GET, b"key", {})[0] == Op.ERROR, (
        "not found would be a lie"
    )


def test_a_record_damaged_everywhere_stays_so_until_a_hint_brings_it() -> None:
    cluster = Cluster(5)
    where = holders(cluster, b"key")
    damaged_on(cluster, b"key", *where)
    run_ms(cluster, 5_000)
    assert all(member.node.cluster.replica.corrupt_keys for member in where)
    keeper = next(member for member in cluster.members if member not in where)
    keeper.node.cluster.replica.merge(okey(b"key"), record(1), where[0].node.cluster.own.id)
    cluster.run_until(lambda: not any(member.node.cluster.replica.corrupt_keys for member in where), limit_ms=10_000)
    assert {held(member, b"key") for member in where} == {record(1).digest()}


def test_an_atomic_key_without_an_intact_copy_holds_up_no_other_repair() -> None:
    """Each attempt to repair it begins a GC epoch."""
    cluster = Cluster(3)
    hopeless = ATOMIC_PREFIX + b"hopeless"
    key = next(key for number in range(1000) if okey(key := b"key-%d" % number) < okey(hopeless))
    member = cluster.members[0]
    for other in cluster.members:
        other.node.cluster.replica.merge(okey(key), record(1))
    assert cluster.client(0).ask(Op.CHANGE, b"hopeless", "set", b"value", bytes(range(16)), {})[0] == Op.OK
    run_ms(cluster, 1_000)
    for other, corrupt in [(member, key), *((other, hopeless) for other in cluster.members)]:
        damage(other, corrupt)
        with pytest.raises(CorruptRecordError):
            held(other, corrupt)
    cluster.run_until(lambda: member.node.cluster.replica.corrupt_keys == {okey(hopeless)}, limit_ms=10_000)
    assert held(member, key) == record(1).digest()


def test_a_record_that_is_damaged_again_is_not_replaced_by_the_first_copy_that_comes() -> None:
    """It was damaged everywhere once; this time another seat has what the peer that offers its copy has not."""
    cluster = Cluster(5)
    where = holders(cluster, b"key")
    damaged_on(cluster, b"key", *where)
    run_ms(cluster, 5_000)
    where[0].node.cluster.replica.restore(okey(b"key"), record(1))
    cluster.run_until(lambda: not any(member.node.cluster.replica.corrupt_keys for member in where), limit_ms=10_000)
    cluster.step()  # the next tick notices the repair
    damage(where[1], b"key")
    with pytest.raises(CorruptRecordError):
        held(where[1], b"key")
    assert not where[1].node.runner.component(CorruptionRepair).offer(okey(b"key"), record(2))


def test_a_put_that_is_sent_again_after_its_record_was_healed_is_not_acknowledged_without_its_version() -> None:
    """The others refuse it as of an old round. Before it goes out again, its record is damaged and healed."""
    cluster = Cluster(3)
    one, *others = holders(cluster, b"key")
    for other in others:
        other.node.cluster.follow_epoch(1)
    cluster.run_until(lambda: all(other.node.cluster.replica.epoch == 1 for other in others))
    client = cluster.client(cluster.members.index(one))
    client.send([Op.PUT, 1, b"key", b"value", None, b"1" * 16, {}])
    one.node.cluster.replica.restore(okey(b"key"), record(2))
    cluster.run_until(lambda: bool(client.received))
    assert client.answers()[0][2] == "uncertain"


def test_a_read_that_meets_a_damaged_record_is_answered_by_the_others_and_heals_it() -> None:
    cluster = Cluster(3)
    key = keys_of(cluster, cluster.members[0])[0]
    client = cluster.client(0)
    put(client, key, b"value", w=3)
    damage(cluster.members[0], key)
    found = client.ask(Op.GET, key, {})
    assert [version[4] for version in found[2]] == [b"value"]
    cluster.run_until(lambda: not cluster.members[0].node.cluster.replica.corrupt_keys, limit_ms=5_000)


def test_a_damaged_hint_is_healed_once_its_target_is_back_and_then_delivered() -> None:
    cluster = Cluster(5)
    where = holders(cluster, b"key")
    keeper = next(member for member in cluster.members if member not in where)
    for member in where[1:]:
        member.node.cluster.replica.merge(okey(b"key"), record(1))
    cluster.kill(where[0])
    keeper.node.cluster.replica.merge(okey(b"key"), record(1), where[0].node.cluster.own.id)
    damage(keeper, b"key")
    run_ms(cluster, 3_000)
    cluster.restart(where[0])
    cluster.run_until(lambda: not keeper.node.cluster.replica.hints.pending, limit_ms=15_000)
    assert held(where[0], b"key") == record(1).digest()
    assert not keeper.node.cluster.replica.corrupt_keys


def broken_range(cluster: Cluster, member: Member, number: int) -> None:
    """A damaged file: of a partition of *member* not even the keys can be told, until the range is deleted."""
    start, _ = partition_range(number, cluster.facts.partitions)
    scan, write = member.store.scan, member.store.write
    state = {"damaged": True}

    def scanning(family: Family, first: bytes, end: bytes | None, *, limit: int) -> Any:
        if state["damaged"] and family is Family.OBJECTS and first[:2] == start[:2] and first >= start:
            raise CorruptRecordError("a file is corrupt")
        return scan(family, first, end, limit=limit)

    def writing(batch: Batch) -> int:
        if any(
            family is Family.OBJECTS and isinstance(value, Until) and key == start for family, key, value in batch.ops
        ):
            state["damaged"] = False
        return write(batch)

    member.store.scan = scanning  # type: ignore[method-assign]
    member.store.write = writing  # type: ignore[method-assign]


@pytest.mark.parametrize("count", [3, 5])
def test_a_partition_of_which_a_range_cannot_be_read_is_given_up_pulled_and_served_again(count: int) -> None:
    cluster = Cluster(count)
    key = b"key"
    where = holders(cluster, key)
    for member in where:
        member.node.cluster.replica.merge(okey(key), record(1))
    damaged, number = where[0], partition(cluster, key)
    broken_range(cluster, damaged, number)
    with pytest.raises(CorruptRecordError):
        damaged.node.cluster.replica.scan(number, b"", 10)
    before = damaged.node.cluster.seats.seats_of(damaged.node.cluster.own.id, number)
    round_ = damaged.node.cluster.replica.epoch
    cluster.run_until(lambda: not damaged.node.cluster.view.own[number], limit_ms=2_000)
    cluster.run_until(lambda: bool(damaged.node.cluster.view.own[number]), limit_ms=10_000)
    assert {member.node.cluster.replica.epoch > round_ for member in where} == {True}  # its lost votes do not count
    assert held(damaged, key) == record(1).digest()
    assert not damaged.node.cluster.replica.corrupt_partitions
    after = damaged.node.cluster.seats.seats_of(damaged.node.cluster.own.id, number)
    assert [seat.seat for seat in after] == [seat.seat for seat in before]
    assert all(late.k > early.k for late, early in zip(after, before, strict=True))


def test_a_broken_range_is_kept_while_another_seat_cannot_be_asked() -> None:
    cluster = Cluster(3)
    damaged, away, _ = holders(cluster, b"key")
    number = partition(cluster, b"key")
    broken_range(cluster, damaged, number)
    cluster.kill(away)
    with pytest.raises(CorruptRecordError):
        damaged.node.cluster.replica.scan(number, b"", 10)
    run_ms(cluster, 5_000)
    assert damaged.node.cluster.view.own[number]


@pytest.mark.parametrize(
    ("nodes", "family", "advice"),
    [(1, Family.OBJECTS, "Export what is readable"), (3, Family.META, "replace it"), (3, None, "blob file")],
)
def test_a_corrupt_file_that_cannot_be_replaced_stays_and_the_warning_says_what_to_do(
    nodes: int, family: Family | None, advice: str
) -> None:
    cluster = Cluster(nodes)
    member = cluster.members[0]
    member.node.cluster.replica.merge(okey(b"key"), record(1))
    member.store.corrupt_files.append(CorruptFile("000007.sst", family, b"\0", b"\xff" * 9))
    run_ms(cluster, 5_000)
    [warning] = member.node.runner.component(Alarms).sentences()
    assert advice in warning
    assert member.store.corrupt_files
    assert held(member, b"key") == record(1).digest()


def test_a_corrupt_file_of_merkle_trees_is_discarded_without_a_peer() -> None:
    cluster = Cluster(1)
    member, number = cluster.members[0], partition(cluster, b"key")
    member.node.cluster.replica.merge(okey(b"key"), record(1))
    root = member.node.cluster.replica.trees.root(number)
    member.store.corrupt_files.append(CorruptFile("000007.sst", Family.MERKLE, b"c", b"j"))
    cluster.run_until(lambda: not member.store.corrupt_files, limit_ms=2_000)
    cluster.kill(member)
    cluster.restart(member)
    cluster.run_until(lambda: member.node.cluster.replica.trees.root(number) == root, limit_ms=5_000)


def test_a_node_with_two_seats_of_a_partition_takes_both_back() -> None:
    cluster = Cluster(2)
    for member in cluster.members:
        member.node.cluster.replica.merge(okey(b"key"), record(1))
    member = cluster.members[0]
    before = bytes(member.node.cluster.view.own)
    assert any(seats.bit_count() == 2 for seats in before)
    member.store.corrupt_files.append(CorruptFile("000007.sst", Family.OBJECTS, b"\0", b"\xff" * 9))
    cluster.run_until(lambda: not member.store.corrupt_files, limit_ms=5_000)
    cluster.run_until(lambda: bytes(member.node.cluster.view.own) == before, limit_ms=15_000)
    assert held(member, b"key") == record(1).digest()


def test_a_partition_that_is_streamed_while_the_corrupt_file_still_fails_scans_is_served_again() -> None:
    cluster = Cluster(3)
    for member in cluster.members:
        member.node.cluster.replica.merge(okey(b"key"), record(1))
    member, number = cluster.members[0], partition(cluster, b"key")
    store, scan, discard = member.store, member.store.scan, member.store.discard

    def scanning(family: Family, first: bytes, end: bytes | None, *, limit: int) -> Any:
        if store.corrupt_files and family is Family.OBJECTS:
            raise CorruptRecordError("block checksum mismatch")
        return scan(family, first, end, limit=limit)

    asked: list[CorruptFile] = []
    store.scan, store.discard = scanning, asked.append  # type: ignore[method-assign, assignment]
    store.corrupt_files.append(CorruptFile("000007.sst", Family.OBJECTS, okey(b"key"), okey(b"key")))
    run_ms(cluster, 3_000)
    discard(asked[0])
    cluster.run_until(lambda: bool(member.node.cluster.view.own[number]), limit_ms=15_000)
    assert held(member, b"key") == record(1).digest()
    assert not member.node.cluster.replica.corrupt_partitions
