"""Trees and the expiry index are recovered without reading records, and the sweep reads only what is due."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from dynafast._ext.data.pages import PageMerger, PageReader
from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.errors import StoreError
from dynafast.sim.machines.disk import Disk
from dynafast.storage.interface import Batch, Family, Store, object_key, walk
from dynafast.storage.rocks import RocksStore
from tests.ext.replicas import NOW, PARTITIONS, SECOND, checkpoint, value

DAY = 86_400 * SECOND
TARGET = b"target-1"


def key(number: int) -> bytes:
    return object_key(number * 0x9E3779B97F4A7C15 % 2**64, b"key-%d" % number)


TOMBSTONE = Record([(3, 9, NOW)], [(3, 9, NOW, b"1" * 16, None)])


def started(store: Store) -> Replica:
    replica = Replica(store, partitions=PARTITIONS)
    replica.start(b"\1" * PARTITIONS)
    return replica


def filled(store: Store, count: int = 500) -> Replica:
    replica = started(store)
    for number in range(count):
        replica.merge(key(number), value())
    return replica


def roots(replica: Replica) -> list[int | None]:
    return [replica.trees.root(partition) for partition in range(PARTITIONS)]


def sweep(replica: Replica, now: int) -> list[bytes]:
    """Sweep until nothing is due; return the keys that were offered for a round."""
    offered: list[bytes] = []
    replica.gc.index.store(now, everything=True)
    while replica.gc.sweep(now, lambda found, _record, _: offered.append(found) or 0):  # type: ignore[func-returns-value]
        replica.gc.index.store(now, everything=True)
    return offered


def stored(store: Store, family: Family, start: bytes = b"", end: bytes | None = None) -> Iterator[bytes]:
    return (found for page in walk(store, family, start, end, limit=1000) for found, _ in page)


def test_a_killed_node_recovers_trees_and_index_from_rocksdb_without_reading_a_record(tmp_path: Path) -> None:
    store = RocksStore(tmp_path)
    replica = filled(store)
    replica.merge(key(1000), value(end=NOW + DAY))
    checkpoint(replica)
    assert len(list(stored(store, Family.MERKLE, b"j", b"k"))) == 2  # those of the checkpoint and of the trim
    replica.merge(key(1001), value(end=NOW + DAY))
    replica.merge(key(7), value(counter=2))
    before = roots(replica)
    store.close(clean=False)
    store = RocksStore(tmp_path)
    try:
        replica = started(store)
        assert roots(replica) == before
        assert not replica.trees.build(100)
        assert replica.records_read == 0
        assert set(replica.gc.index.items()) == {key(1000), key(1001)}
    finally:
        store.close()


@pytest.mark.parametrize("count", [1, 3])
def test_a_commit_to_rocksdb_carries_one_journal_entry(tmp_path: Path, count: int) -> None:
    donor = filled(Disk(), count)
    store = RocksStore(tmp_path)
    try:
        replica = Replica(store, partitions=1)
        replica.start(b"\1")
        reader = PageReader(donor, 0, b"", b"\xff" * 9)
        reader.read(count)
        before = replica.journal.last
        PageMerger(replica, 0, b"", reader.take()).merge(count)  # stages the records, as puts do
        assert replica.journal.last == before + 1
        root = replica.trees.root(0)
        store.close(clean=False)
        store = RocksStore(tmp_path)
        replica = Replica(store, partitions=1)
        replica.start(b"\1")
        assert replica.trees.root(0) == root
        assert len(replica.scan(0, b"", 10)) == count
    finally:
        store.close()


@pytest.mark.parametrize(("prefix", "ready"), [(b"header", 0), (b"j", 0), (b"c", PARTITIONS - 1)])
def test_what_a_corrupt_entry_leaves_in_doubt_is_rebuilt(prefix: bytes, ready: int) -> None:
    disk = Disk()
    replica = filled(disk, 20)
    replica.merge(key(1000), value(end=NOW + DAY))
    before = roots(replica)
    disk._stored[Family.MERKLE][next(stored(disk, Family.MERKLE, prefix))] += b"x"
    disk.reopen()
    replica = started(disk)
    assert PARTITIONS - replica.trees.building == ready
    while replica.trees.build(7):
        pass
    assert roots(replica) == before
    assert set(replica.gc.index.items()) == {key(1000)}


def test_a_refused_write_leaves_tree_and_index_as_they_were() -> None:
    disk = Disk()
    replica = filled(disk, 20)
    before = roots(replica)
    disk.full = True
    for hint_for in (None, TARGET):
        with pytest.raises(StoreError):
            replica.merge(key(1000), value(end=NOW + DAY), hint_for)
    assert replica.journal.entry() is None
    assert roots(replica) == before


def test_a_sweep_reads_only_what_has_expired_and_leaves_markers_with_their_hints() -> None:
    replica = filled(Disk())
    for number in range(1000, 1300):
        replica.merge(key(number), value(end=NOW + 10 * SECOND), TARGET if number % 2 else None)
    before = roots(replica)
    assert sweep(replica, NOW + 9 * SECOND) == []
    assert replica.records_read == 0
    assert set(sweep(replica, NOW + 15 * SECOND)) == {key(number) for number in range(1000, 1300)}
    assert replica.records_read == replica.expired == 300
    assert roots(replica) == before
    assert len(replica.hints.keys(TARGET, b"", 300)) == 150

    # A copy that was still in flight does not bring the bytes back.
    replica.merge(key(1000), value(end=NOW + 10 * SECOND))
    assert [version[4] for version in replica.read(key(1000)).versions] == [None]


def test_small_steps_scan_a_page_once_and_a_refused_one_skips_no_record(monkeypatch):
    disk, now = Disk(), NOW + 15 * SECOND
    replica = started(disk)
    for number in range(100):
        replica.merge(key(number), value(end=NOW + 10 * SECOND))
    replica.gc.index.store(now, everything=True)
    monkeypatch.setattr(disk, "scan", Mock(wraps=disk.scan))
    step = partial(replica.gc.sweep, now, lambda *_: 0, 10)
    assert step()
    with patch.object(disk, "write", side_effect=StoreError("full")), pytest.raises(StoreError):
        step()
    assert all(step() for _ in range(9))
    assert (replica.expired, disk.scan.call_count) == (100, 1)
    assert not step()


def test_random_ttls_share_pages_and_each_record_is_read_once_on_time() -> None:
    disk = Disk()
    replica = started(disk)
    ends = [NOW + DAY + number * 617 * SECOND for number in range(1000)]
    for number, end in enumerate(ends):
        replica.merge(key(number), value(end=end))
    sweep(replica, NOW)
    assert len(list(stored(disk, Family.META, b"index/", b"index0"))) < 50
    for count in range(1, 1001, 37):
        sweep(replica, ends[count - 1] + 5 * SECOND)
        assert replica.records_read == replica.expired == count


def test_renewing_a_ttl_adds_nothing_to_the_index_but_shortening_it_does() -> None:
    replica = started(Disk())
    for counter in range(1, 50):
        replica.merge(key(1), value(end=NOW + counter * DAY, counter=counter))
    assert NOW + DAY <= replica.gc.index.items()[key(1)] < NOW + 2 * DAY
    assert sweep(replica, NOW + 48 * DAY) == []
    assert (replica.records_read, replica.expired) == (1, 0)
    replica.merge(key(1), value(end=NOW + 48 * DAY + SECOND, counter=50))
    assert set(sweep(replica, NOW + 48 * DAY + 5 * SECOND)) == {key(1)}
    assert replica.expired == 1


def test_a_tombstone_stays_a_candidate_until_it_is_collected() -> None:
    disk = Disk()
    replica = filled(disk, 20)
    replica.merge(key(1), TOMBSTONE)
    assert sweep(replica, NOW) == [key(1)]
    checkpoint(replica)
    disk.reopen()
    replica = started(disk)
    offered: list[Record] = []

    def review() -> None:
        after: bytes | None = b""
        while after is not None:
            after = replica.gc.review(after, NOW, lambda _key, record, _: offered.append(record) or 0)  # type: ignore[func-returns-value]

    review()
    review()
    assert [record.digest() for record in offered] == [TOMBSTONE.digest()] * 2
    assert replica.gc.reap(key(1), TOMBSTONE.digest())
    review()
    assert len(offered) == 2
    assert replica.gc.index.items() == {}


def test_a_key_that_is_deleted_again_and_again_is_a_candidate_once() -> None:
    disk = Disk()
    replica = started(disk)

    def delete(counter: int) -> None:
        replica.merge(key(1), value(counter=2 * counter))
        replica.merge(key(1), Record([(3, 2 * counter + 1, NOW)], [(3, 2 * counter + 1, NOW, b"1" * 16, None)]))
        assert sweep(replica, NOW) == [key(1)]

    def review() -> list[bytes]:
        offered: list[bytes] = []
        after: bytes | None = b""
        while after is not None:
            after = replica.gc.review(after, NOW, lambda found, _record, _: offered.append(found) or 0)  # type: ignore[func-returns-value]
        return offered

    for counter in range(1, 20):
        delete(counter)
    assert review() == [key(1)]
    batch = Batch()
    batch.delete_range(Family.META, b"index/c", b"index/d")  # as if the page had been in a corrupt file
    disk.write(batch)
    delete(20)
    assert review() == [key(1)]
    replica.merge(key(1), value(counter=99))
    assert review() == list(stored(disk, Family.META, b"index/", b"index0")) == []


def test_a_sweep_continues_past_a_corrupt_record() -> None:
    disk = Disk()
    replica = started(disk)
    for number in range(4):
        replica.merge(key(number), value(end=NOW + 10 * SECOND))
    disk.corrupt_record(key(0))
    disk.put(key(1), b"")
    disk.reopen()
    replica = started(disk)  # or the sweep would find the records in the cache
    sweep(replica, NOW + DAY)
    assert replica.expired == 2
    assert replica.corrupt_keys == {key(0), key(1)}


def test_the_scrub_finds_bit_rot_a_wrong_leaf_and_what_the_index_lacks_beside_writes() -> None:
    disk = Disk()
    replica = filled(disk, 100)
    replica.merge(key(1000), value(end=NOW + 10 * SECOND))
    checkpoint(replica)
    batch = Batch()
    batch.delete_range(Family.META, b"index/", b"index0")
    disk.write(batch)
    disk.corrupt_record(key(5))
    disk.remove(key(6))
    counter = 1
    for partition in range(PARTITIONS):
        while not replica.trees.scrub(partition, 10, NOW + DAY):
            counter += 1
            for number in range(10, 100, 7):
                replica.merge(key(number), value(counter=counter))
    assert replica.corrupt_keys == {key(5)}
    assert replica.trees.corrected == 1
    sweep(replica, NOW + DAY)
    assert replica.expired == 1
    replica.restore(key(5), value())
    before = roots(replica)
    disk.drop_trees()
    disk.reopen()
    replica = started(disk)
    while replica.trees.build(100):
        pass
    assert roots(replica) == before


@pytest.mark.parametrize("mode", [b"\0", b"\1"], ids=["leftovers", "tree"])
def test_building_reads_few_large_records_at_a_time(mode, monkeypatch):
    disk = Disk()
    replica = started(disk)
    for number in range(100):
        replica.merge(key(number), Record([(3, 1, NOW)], [(3, 1, NOW, b"1" * 16, bytes(200_000))]))
    before = roots(replica)
    disk.drop_trees()
    disk.reopen()
    replica = Replica(disk, partitions=PARTITIONS)
    replica.start(mode * PARTITIONS)
    scan, counts = disk.scan, [0]

    def counting(*arguments, **options):
        page = scan(*arguments, **options)
        counts[-1] += len(page)
        return page

    monkeypatch.setattr(disk, "scan", counting)
    while replica.trees.build(512):
        counts.append(0)
    assert sum(counts) == 100
    assert max(counts) * 200_000 < 3_000_000
    assert roots(replica) == (before if mode == b"\1" else [None] * PARTITIONS)
