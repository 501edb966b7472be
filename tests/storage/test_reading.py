"""Who reads a record that is in no cache: the event loop by itself, or a thread."""

import select
import threading
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from dynafast._ext.checksum import seal
from dynafast._ext.staging import StagedWrites
from dynafast._ext.storage.lookup import Lookup
from dynafast._ext.storage.readers import THREADS, THREADS_MAX, ReaderPool
from dynafast.storage.failures import store_error
from dynafast.storage.interface import ON_DISK, POSITION_SIZE, READ_MAX
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until
from tests.ext.leaks import assert_no_leak


class Disk:
    """A column family that has nothing in memory, and stores each key as its own value."""

    def __init__(self) -> None:
        self.computing_s = self.waiting_s = 0.0
        self.calls: list[str] = []
        self.lookup = Lookup(StagedWrites(), ON_DISK, store_error)
        self.lookup.get, self.lookup.key_may_exist = self.get, self.key_may_exist

    def get(self, key: bytes) -> bytes:
        self.calls.append("get")
        if self.waiting_s:
            time.sleep(self.waiting_s)
        end = time.monotonic() + self.computing_s
        while time.monotonic() < end:
            pass
        return seal(key, key)

    def key_may_exist(self, _key: bytes, *, fetch: bool = False) -> object:
        self.calls.append("key_may_exist")
        return (True, b"") if fetch else True  # as when the index of an SST file is not in the block cache


def slow_down(lookup: Lookup, waiting_s: float) -> None:
    """Let *lookup* meet a disk that takes *waiting_s* for a read, until it leaves reads to threads."""
    disk = Disk()
    disk.waiting_s = waiting_s
    own = lookup.get, lookup.key_may_exist
    lookup.get, lookup.key_may_exist = disk.get, disk.key_may_exist
    assert any(lookup.peek(b"key") is ON_DISK for _ in range(200))
    lookup.get, lookup.key_may_exist = own


@pytest.mark.parametrize("computing_s", [0.0, 0.001])
def test_a_miss_is_one_lookup_unless_it_waits(computing_s: float) -> None:
    disk = Disk()
    disk.computing_s = computing_s
    assert [disk.lookup.peek(b"key") for _ in range(50)] == [b"key"] * 50
    assert disk.calls == ["get"] * 50


@pytest.mark.parametrize("waiting_s", [0.0001, 0.006])
def test_a_slow_disk_is_left_to_threads_for_a_while(waiting_s: float) -> None:
    disk = Disk()
    slow_down(disk.lookup, waiting_s)
    assert disk.lookup.waited > 0
    assert disk.lookup.deferred == 1
    wait_until(lambda: disk.lookup.peek(b"key") == b"key", "the loop reads again")


def test_a_sample_of_positions_is_looked_up_until_a_read_has_waited() -> None:
    disk, position = Disk(), bytes(POSITION_SIZE)
    for _ in range(160):
        disk.lookup.peek(position)
    assert disk.calls == ["get"] * 10

    disk.waiting_s = 0.006
    assert any(disk.lookup.peek(position) is ON_DISK for _ in range(3200))
    disk.waiting_s = 0.0
    wait_until(lambda: disk.lookup.peek(position) is not ON_DISK, "the loop reads again")
    assert None not in [disk.lookup.peek(position) for _ in range(32)]


def test_rare_sleeps_without_block_input_are_not_taken_for_a_slow_disk():
    """They are waits for a lock whose holder has no core."""
    slow_down(Disk().lookup, 0.001)  # loading this code from the disk would be block input
    disk = Disk()
    for i in range(2000):
        disk.waiting_s = 0.01 if i % 200 == 0 else 0.0
        assert disk.lookup.peek(b"key") == b"key"
    assert disk.lookup.waited == 0


@pytest.mark.parametrize("size", [100, 5000])
def test_a_slow_disk_does_not_delay_what_rocksdb_has_in_memory(tmp_path: Path, size: int) -> None:
    """A value in an SST file is found once its block was read; one in a blob file never is."""
    store = RocksStore(tmp_path)
    for i in range(100):
        store.put(b"%09d" % i, b"v" * size)
    store.close()
    store = RocksStore(tmp_path)
    store.put(b"fresh", b"value")
    slow_down(store._lookup, 0.2)
    wait_until(lambda: store.peek(b"%09d" % 0) is not ON_DISK, "the loop reads again")
    slow_down(store._lookup, 0.2)  # no outlier this time: threads read for the next 39 s
    assert store.peek(b"fresh") == b"value"
    assert store.peek(b"%09d" % 99) is ON_DISK
    assert store.get_many([b"%09d" % 99, b"missing"]) == [b"v" * size, None]
    assert store.peek(b"%09d" % 99) == (b"v" * size if size < 4096 else ON_DISK)
    assert_no_leak(lambda i: (store.peek(b"%d" % i), store.peek(b"fresh")), per_turn=2)
    store.close()


class Core:
    """Wants *keys* read, and keeps what was found."""

    def __init__(self, keys):
        self.reads_wanted, self.found = list(keys), {}

    def take_reads(self, limit):
        taken, self.reads_wanted = self.reads_wanted[:limit], self.reads_wanted[limit:]
        return taken

    def read(self, keys, found):
        self.found.update(zip(keys, found, strict=True))


def read_all(reader, keys):
    core = Core(keys)
    while len(core.found) < len(keys):
        reader.begin(core)
        assert reader.busy <= 2 * READ_MAX
        assert select.select([reader.done], [], [], 30)[0]
        reader.end(core)
    return core.found


def test_threads_return_what_they_have_read() -> None:
    reader = ReaderPool(lambda keys: [key * 2 for key in keys])
    assert (read_all(reader, [b"a", b"b"]), reader.busy) == ({b"a": b"aa", b"b": b"bb"}, 0)
    assert not select.select([reader.done], [], [], 0)[0]
    reader.end(Core([]))  # does not wait
    reader.close()


def test_threads_take_the_gathered_keys_without_the_event_loop():
    read = []
    reader = ReaderPool(lambda keys: time.sleep(0.01) or read.extend(keys) or keys, Mock(wait_ns=0))
    keys = [b"%d" % i for i in range(READ_MAX + THREADS)]
    for key in keys:  # one by one, so that all but the first few find the threads busy
        reader.begin(Core([key]))
    wait_until(lambda: len(read) == reader.busy > THREADS, "all keys that the pool has taken are read")
    reader.close()


@pytest.mark.parametrize(("key_s", "threads"), [(0.0001, THREADS), (0.0007, 28), (0.005, THREADS_MAX)])
def test_only_a_slow_disk_gets_many_threads(monkeypatch, key_s, threads):
    clock = threading.local()

    def get_many(keys):
        clock.now += key_s * len(keys)
        time.sleep(0.01)  # or a few threads would take all keys before the others have started
        return keys

    monkeypatch.setattr(time, "perf_counter", lambda: clock.__dict__.setdefault("now", 0.0))
    reader = ReaderPool(get_many)
    read_all(reader, [b"%d" % i for i in range(2000)])
    assert (len(reader.threads), reader.busy) == (threads, 0)
    reader.close()


def test_waits_for_a_core_or_the_gil_bring_no_more_threads():
    lookup = Mock(wait_ns=100_000)
    reader = ReaderPool(lambda keys: time.sleep(0.001 * len(keys)) or keys, lookup)
    read_all(reader, [b"alone"])
    assert not lookup.prolong.called
    read_all(reader, [b"%d" % i for i in range(300)])
    assert (len(reader.threads), lookup.prolong.called) == (THREADS, True)
    reader.close()


@pytest.mark.parametrize("starved", [False, True])
def test_threads_keep_overlapping_reads_only_with_a_free_core_and_only_for_a_while(starved):
    def is_kept(lookup):
        lookup.starved = starved
        lookup.prolong()
        return lookup.peek(b"key") is ON_DISK

    def after_short_waits():
        lookup = Disk().lookup
        slow_down(lookup, 0.0001)
        wait_until(lambda: lookup.peek(b"key") == b"key", "the loop reads again")
        kept = is_kept(lookup)
        wait_until(lambda: not is_kept(lookup), "the loop tries the page cache")
        return kept

    assert any(after_short_waits() for _ in range(10)) != starved  # a pause of the machine spoils one attempt


def test_a_scan_that_sleeps_has_waited():
    lookup = Disk().lookup

    def waited_ns():
        begun = lookup.start_timing()
        time.sleep(0.005)
        return lookup.waited_since(begun)

    assert any(waited_ns() > 2_000_000 for _ in range(10))


def hands_over(*, starved=False, idle=False):
    """Return whether a few short waits make the loop pass a key to threads without a look into RocksDB."""
    disk = Disk()
    disk.waiting_s = 0.00002
    for _ in range(12):
        disk.lookup.starved = starved
        if idle:
            time.sleep(0.0001)
        if disk.lookup.peek(b"key") is ON_DISK:
            return "key_may_exist" not in disk.calls
    return False


def test_threads_take_over_a_fast_disk_only_if_requests_queue_and_a_core_is_free():
    assert any(hands_over() for _ in range(200))  # a pause of the machine spoils one attempt
    assert not hands_over(idle=True)
    assert not hands_over(starved=True)


def test_a_disk_counts_as_slow_once_lookups_keep_waiting():
    disk = Disk()
    assert (disk.lookup.peek(b"key"), disk.lookup.is_slow) == (b"key", False)
    disk.waiting_s = 0.001
    wait_until(lambda: disk.lookup.peek(b"key") and disk.lookup.is_slow, "the disk counts as slow")


@pytest.mark.parametrize(("reads_per_wait", "is_slow"), [(1, True), (50, True), (200, False)])
def test_rare_waits_do_not_make_garbage_collection_prefetch(reads_per_wait, is_slow):
    lookup = Disk().lookup
    for i in range(40 * reads_per_wait):
        begun = lookup.start_timing()
        if i % reads_per_wait == 0:
            time.sleep(0.001)
        lookup.waited_since(begun)
    assert lookup.is_slow == is_slow
