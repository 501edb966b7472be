"""The sweep merges the runs of the expiry index, and so reads records in key order."""

from dynafast._ext.data.record import Record
from dynafast._ext.data.replica import Replica
from dynafast.sim.machines.disk import Disk
from dynafast.storage.interface import Batch, Family, object_key
from tests.ext.replicas import NOW, PARTITIONS, SECOND, value

END, LATER = NOW + 10 * SECOND, NOW + 20 * SECOND
KEYS = [object_key(number * 0x9E3779B97F4A7C15 % 2**64, b"key-%d" % number) for number in range(6000)]


class ReadDisk(Disk):
    """Remembers which records were read."""

    def __init__(self):
        super().__init__()
        self.keys_read = []

    def get(self, key):
        self.keys_read.append(key)
        return super().get(key)


def started(disk):
    replica = Replica(disk, partitions=PARTITIONS, cache_bytes=0)
    replica.start(b"\1" * PARTITIONS)
    return replica


def with_runs(keys, run):
    """Return a replica in which *keys* expire at once, and are indexed so many at a time."""
    replica = started(disk := ReadDisk())
    for first in range(0, len(keys), run):
        for key in keys[first : first + run]:
            replica.merge(key, value(end=END))
        replica.gc.index.store(NOW, everything=True)
    disk.keys_read.clear()
    return disk, replica


def step(replica, budget=50):
    return replica.gc.sweep(LATER, lambda *_: 0, budget)


def drain(replica, budget=50):
    while step(replica, budget):
        pass


def assert_swept(disk, replica):
    """Check that only markers are left, and that no page of the index is due."""
    assert {replica.read(key).expiry() for key in disk.object_keys()} == {0}
    assert not replica.gc.index.is_pending(LATER)


def test_many_runs_are_read_in_key_order_and_each_record_once():
    disk, replica = with_runs(KEYS, 300)
    drain(replica)
    assert disk.keys_read == sorted(KEYS)
    assert_swept(disk, replica)


def test_open_pages_are_pending_and_counted():
    _, replica = with_runs(KEYS[:100], 50)
    assert step(replica)
    assert replica.gc.index.is_pending(END)
    assert not replica.gc.index.is_pending(NOW - 10 * SECOND)
    assert replica.gc.index.count(b"index/t", LATER)[3] == 100


def test_a_restart_in_the_middle_of_the_merge_skips_no_record():
    disk, replica = with_runs(KEYS[:1500], 300)
    while replica.expired < 700:
        step(replica)
    drain(replica := started_again(disk))
    assert not replica.journal.was_reset
    assert_swept(disk, replica)


def test_a_key_on_two_pages_loses_its_value_once():
    disk, replica = with_runs(KEYS[:10], 10)
    [(key, page)] = disk.scan(Family.META, b"index/t", b"index/u", limit=9)
    disk.write(Batch([(Family.META, key + b"again", page)]))
    drain(replica)
    assert replica.expired == 10
    assert_swept(disk, replica)


def test_pages_of_an_earlier_release_are_swept_too():
    disk, replica = with_runs(KEYS[:1000], 300)
    batch = Batch()
    for key, page in disk.scan(Family.META, b"index/t", b"index/u", limit=99):
        batch.delete(Family.META, key)
        batch.put(Family.META, key[:15] + key[23:], page)  # without the position
    disk.write(batch)
    drain(replica := started_again(disk))
    assert_swept(disk, replica)


def started_again(disk):
    disk.sync()
    disk.crash()
    return started(disk)


def test_a_page_that_is_added_behind_the_merge_is_not_skipped():
    replica, offered = started(Disk()), []
    tombstone = Record([(3, 9, NOW)], [(3, 9, NOW, b"1" * 16, None)])
    late, *others = sorted(KEYS[:40])
    for keys in (others, [late]):  # both pages have the same time, and the second a lower position
        for key in keys:
            replica.merge(key, tombstone)
        replica.gc.index.store(LATER, everything=True)
        replica.gc.sweep(LATER, lambda key, *_: offered.append(key) or 0, 10)
    while replica.gc.sweep(LATER, lambda key, *_: offered.append(key) or 0, 10):
        pass
    assert sorted(offered) == [late, *others]
