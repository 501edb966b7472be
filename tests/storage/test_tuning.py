"""RocksDB's options have their effects in this wheel. A build can accept an option, and ignore it.

Other files cover the recovery mode and stalls (test_rocks.py), the prefix extractor (test_scanning.py), blob GC
(test_blobs.py), the trigger of level 0 (test_throttle.py), partitioned indexes (test_budget.py), periodic compaction
(test_erasure.py) and suspended compactions (test_corrupt_files.py).
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from rocksdict import BottommostLevelCompaction, CompactOptions, Options, Rdict

from dynafast._ext.storage.scanning import READAHEAD, read_options
from dynafast.storage import budget, tuning
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.interface import Batch, Family
from dynafast.storage.rocks import RocksStore
from tests.tools import need

TINY = Budget(disk=32 * MIB)  # tables of 128 KiB, and 1 MiB for a compaction and for the first level
SMALL = Budget(disk=512 * MIB)  # memtables of 2 MiB, and tables of 1 MiB

FLUSH = """
import os, pathlib, sys
from dynafast.storage.interface import Family
from dynafast.storage.rocks import RocksStore

store = RocksStore(pathlib.Path(sys.argv[1]))
for size in [4000] * 3000 + [100_000] * 120:
    store.staged[os.urandom(8)] = os.urandom(size)
store.commit()
store.family(Family.OBJECTS).flush()
store.close()
"""

LAST_READER = """
import pathlib, sys
from dynafast.storage.interface import Family
from dynafast.storage.rocks import RocksStore

store = RocksStore(pathlib.Path(sys.argv[1]))
objects = store.family(Family.OBJECTS)
for _ in range(2):
    objects[b"first"] = objects[b"last"] = b"value"
    objects.flush()
reader = objects.iter()
objects.compact_range(None, None)
del reader
store.close()
"""

OPEN = """
import sys, rocksdict
from dynafast.storage import budget, tuning

rocksdict.Rdict(sys.argv[1], tuning.database_options(budget.Budget())).close()
"""


@pytest.fixture
def store(tmp_path):
    with closing(RocksStore(tmp_path, SMALL)) as store:
        yield store


def flush(store, count, size, make=os.urandom):
    store.write(Batch([(Family.OBJECTS, os.urandom(12), make(size)) for _ in range(count)]))
    store.family(Family.OBJECTS).flush()


@contextmanager
def bare(directory, family=Family.OBJECTS, *, limits=SMALL, database=None, **changes):
    """Yield one column family without a store around it. It has our options, apart from *changes*."""
    options = tuning.family_options(limits)[family]
    for name, value in changes.items():
        getattr(options, f"set_{name}")(value)
    with (
        closing(Rdict(str(directory), database or tuning.database_options(SMALL), {family.value: options})) as whole,
        closing(whole.get_column_family(family.value)) as part,
    ):
        yield part


def fill(part, count):
    """Write *count* values of 4 kB."""
    for _ in range(count):
        part[os.urandom(12)] = os.urandom(4000)


def number(part, name):
    return part.property_int_value(f"rocksdb.{name}")


def traced(directory, program, calls, without):
    """Run a program, perhaps *without* a setter. Return each of its *calls*, and whether the main thread made it."""
    need("strace")
    if without:
        program = f"import rocksdict; rocksdict.Options.{without} = lambda *_: None{program}"
    shutil.rmtree(directory / "data", ignore_errors=True)
    strace = ["strace", "-f", "--seccomp-bpf", "-o", directory / "trace", "-e", f"trace=execve,{calls}"]
    subprocess.run([*strace, sys.executable, "-c", program, directory / "data"], check=True, timeout=60)
    (main, _), *lines = (line.split(maxsplit=1) for line in (directory / "trace").read_text().splitlines())
    return [(call, thread == main) for thread, call in lines]


def sizes(directory, pattern):
    return [path.stat().st_size for path in directory.glob(pattern)]


def created_tables(store, directory):
    """Close the store, and return the properties that RocksDB has logged for each table of records."""
    store.close()
    events = re.findall(r'EVENT_LOG_v1 (.*"objects".*"table_file_creation".*)', (directory / "LOG").read_text("latin1"))
    return [json.loads(event)["table_properties"] for event in events]


@pytest.mark.skipif(sys.platform != "linux", reason="preloads a library")
def test_tables_and_blob_files_reach_the_disk_as_they_grow(shim, tmp_path):
    subprocess.run([sys.executable, "-c", FLUSH, tmp_path / "data"], env=os.environ | shim.environment(), check=True)
    written, unsynced, burst = Counter(), Counter(), 0
    for event in shim.events():
        if event.kind == "sync-end":
            unsynced[event.path] = 0
        elif event.kind == "write" and event.path.suffix in (".sst", ".blob"):
            written[event.path.suffix] += event.length
            unsynced[event.path] += event.length
            burst = max(burst, unsynced[event.path])
    assert min(written[".sst"], written[".blob"]) > 11 * MIB
    assert burst <= 3 * MIB


def test_only_the_last_level_and_blobs_are_compressed(store, tmp_path):
    for _ in range(2):
        flush(store, 200, 2000, bytes)
    assert store.number("live-sst-files-size") > 800_000
    store.family(Family.OBJECTS).compact_range(None, None)
    assert store.number("live-sst-files-size") < 80_000
    assert sizes(tmp_path, "*.blob") == []
    flush(store, 100, 4096, bytes)
    assert 0 < sum(sizes(tmp_path, "*.blob")) < 41_000


@pytest.mark.parametrize("family", [Family.HINTS, Family.META])
def test_the_random_keys_of_hints_and_the_index_are_compressed(store, family):
    for _ in range(2):
        store.write(Batch([(family, os.urandom(100).hex().encode(), b"") for _ in range(500)]))
        store.family(family).flush()
    store.family(family).compact_range(None, None)
    assert store.number("live-sst-files-size", family) < 1000 * 150


def test_tables_and_blob_files_are_cut_at_their_sizes(store, tmp_path):
    for _ in range(2):
        flush(store, 800, 4000)
    store.family(Family.OBJECTS).compact_range(None, None)
    assert max(table.size for table in store.tables(Family.OBJECTS)) == pytest.approx(MIB, rel=0.1)
    flush(store, 60, 100_000)
    assert max(sizes(tmp_path, "*.blob")) == pytest.approx(4 * MIB, rel=0.1)


def test_filters_have_ten_bits_for_each_key_and_position_and_are_pinned_in_the_cache(store, tmp_path):
    assert store.number("block-cache-capacity") == SMALL.block_cache
    before = store.number("block-cache-pinned-usage")
    flush(store, 10_000, 1)
    assert store.number("block-cache-pinned-usage") - before > 24_000 > 4 * store.number("estimate-table-readers-mem")
    [table] = created_tables(store, tmp_path)
    assert table["filter_size"] == pytest.approx(25_000, rel=0.1)


def test_a_memtable_has_a_filter(store):
    store.write(Batch([(family, b"12345678", b"value") for family in (Family.OBJECTS, Family.HINTS)]))
    assert store.number("cur-size-active-mem-table") > 0.02 * SMALL.memtable
    assert store.number("cur-size-active-mem-table", Family.HINTS) < 0.005 * SMALL.memtable


def test_a_quiet_family_is_flushed_once_it_keeps_too_many_wals(store):
    def is_unflushed():
        return store.number("num-entries-active-mem-table", Family.META) > 0

    flush(store, 250, 4000)
    assert is_unflushed()
    for _ in range(5):
        flush(store, 250, 4000)
    assert not is_unflushed()


def test_few_text_logs_are_kept(tmp_path):
    for _ in range(6):
        RocksStore(tmp_path, SMALL).close()
    assert len(sizes(tmp_path, "LOG*")) == 3
    assert "DUMPING STATS" not in (tmp_path / "LOG").read_text("latin1")


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_tables_beyond_the_limit_are_closed(tmp_path, monkeypatch):
    monkeypatch.setattr(tuning, "for_store", lambda: 20)
    with closing(RocksStore(tmp_path, SMALL)) as store:
        triggers = (
            "level0_file_num_compaction_trigger",
            "level0_slowdown_writes_trigger",
            "level0_stop_writes_trigger",
        )
        store.family(Family.OBJECTS).set_options(dict.fromkeys(triggers, "1000"))
        for index in range(100):
            store.put(b"%08d" % index, b"value")
            store.family(Family.OBJECTS).flush()
        opened = 0
        for link in Path("/proc/self/fd").iterdir():
            with suppress(OSError):
                opened += link.readlink().match(f"{tmp_path}/*.sst")
        assert opened < 75 < len(sizes(tmp_path, "*.sst"))  # each of the cache's 64 shards keeps at least one


def test_replicas_with_the_same_writes_flush_at_different_moments(tmp_path, monkeypatch):
    def writes_until_flush(drawn):
        monkeypatch.setattr(budget, "random", lambda: drawn)
        with closing(RocksStore(tmp_path / str(drawn), SMALL.staggered())) as store:
            for count in range(1, 3000):
                store.put(b"%08d" % count, bytes(1000))
                if store.number("num-entries-active-mem-table") < count:
                    return count
        return None

    assert writes_until_flush(0.5) / writes_until_flush(0.0) == pytest.approx(0.9, abs=0.03)


def test_threads_are_started_for_three_compactions_and_few_for_opening_files(tmp_path):
    def threads(without=None):
        return sum("exited" in call for call, _ in traced(tmp_path, OPEN, "exit", without))

    ours = threads()
    assert ours - threads(without="set_max_background_jobs") == tuning.COMPACTIONS_MAX - 1
    assert threads(without="set_max_file_opening_threads") - ours >= 16 - 2


def test_the_last_reader_of_a_table_does_not_delete_it(tmp_path):
    for without, by_reader in ((None, False), ("set_avoid_unnecessary_blocking_io", True)):
        calls = traced(tmp_path, LAST_READER, "/unlink", without)
        assert [is_main for call, is_main in calls if ".sst" in call] == [by_reader] * 2


def test_a_text_log_is_cut_at_its_size(tmp_path):
    with bare(tmp_path) as part:
        for _ in range(40):
            part.set_options({"ttl": "0" * 30_000})  # RocksDB logs the text
    assert sizes(tmp_path, "LOG.old.*") == [pytest.approx(MIB, rel=0.1)]


@pytest.mark.parametrize(
    ("family", "size"), [(None, SMALL.memtable), (Family.OBJECTS, SMALL.memtable), (Family.HINTS, SMALL.small_memtable)]
)
def test_a_memtable_is_switched_at_its_size(store, family, size):
    part = store._database if family is None else store.family(family)
    fill(part, size // 4000 + 50)
    assert 0 < number(part, "num-entries-active-mem-table") < 150


def test_writes_continue_beside_three_full_memtables(tmp_path):
    with bare(tmp_path, limits=TINY, min_write_buffer_number_to_merge=4) as part:  # which holds the flush back
        fill(part, int(3.3 * TINY.memtable / 4000))
        assert (number(part, "num-immutable-mem-table"), number(part, "actual-delayed-write-rate")) == (3, 0)


def test_level_0_slows_writes_at_64_files_and_stops_them_at_96(tmp_path):
    states = []
    with bare(tmp_path) as part:
        part.set_options({"level0_file_num_compaction_trigger": "1000", "max_bytes_for_level_base": str(1000 * MIB)})
        while len(states) < 100 and not number(part, "is-write-stopped"):
            states.append(number(part, "actual-delayed-write-rate") > 0)
            part[b"12345678"] = b""
            part.flush()
    assert states == [False] * 64 + [True] * 32


@pytest.mark.parametrize(("limit", "expected"), [(None, set()), ("soft", {"Stalling"}), ("hard", {"Stopping"})])
def test_pending_compactions_stall_writes_only_with_a_limit(tmp_path, limit, expected):
    """RocksDB's default limits of 64 and 256 GiB are out of a test's reach, so one byte stands for them."""
    changes = {f"{limit}_pending_compaction_bytes_limit": 1} if limit else {}
    with bare(tmp_path, **changes) as part:
        for _ in range(SMALL.level0_trigger):
            fill(part, 10)
            part.flush()
    log = (tmp_path / "LOG").read_text("latin1")
    assert set(re.findall(r"(\w+) writes because of estimated pending", log)) == expected


@pytest.mark.parametrize("family", [Family.OBJECTS, Family.HINTS])
def test_a_level_is_added_when_the_first_outgrows_its_size(tmp_path, family):
    with bare(tmp_path, family, limits=TINY) as part:
        for first_level in (6, 5):
            fill(part, 200)
            part.compact_range(None, None)
            assert number(part, "base-level") == first_level


def test_a_forced_compaction_rewrites_the_last_level_in_parts_of_limited_size(tmp_path):
    forced = CompactOptions()
    forced.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
    with bare(tmp_path, limits=TINY, disable_auto_compactions=True) as part:
        fill(part, 800)
        part.compact_range(None, None)
    with bare(tmp_path, limits=TINY) as part:
        part.compact_range(None, None, forced)
    inputs = [int(size) for size in re.findall(r'"input_data_size": (\d+)', (tmp_path / "LOG").read_text("latin1"))]
    assert sum(inputs) > 3 * MIB
    assert max(inputs) <= TINY.compaction


def test_a_memtable_filters_whole_keys_too(tmp_path, monkeypatch):
    monkeypatch.setattr(Options, "set_prefix_extractor", lambda *_: None)  # now only whole keys need a filter
    with bare(tmp_path / "ours") as ours, bare(tmp_path / "plain", memtable_whole_key_filtering=False) as plain:
        ours[b"key"] = plain[b"key"] = b"value"
        size = "cur-size-active-mem-table"
        assert number(ours, size) > 0.02 * SMALL.memtable > number(plain, size)


@pytest.mark.parametrize(("changes", "seeks"), [({}, True), ({"max_sequential_skip_in_iterations": 8}, False)])
def test_an_iterator_seeks_past_old_versions(tmp_path, changes, seeks):
    database = tuning.database_options(SMALL)
    database.enable_statistics()
    with bare(tmp_path, database=database, **changes) as part:
        for _ in range(5):  # by default, RocksDB steps over eight
            part[b"12345678"] = b"value"
        options = read_options(None, is_range=True, read_ahead=False)
        assert len(list(part.keys(from_key=b"12345678", read_opt=options))) == 1
        [count] = re.findall(r"reseeks.iteration COUNT : (\d+)", database.get_statistics())
        assert (int(count) > 0) is seeks


@pytest.mark.parametrize(("end", "is_range", "count"), [(None, False, 3), (b"3", False, 2), (None, True, 1)])
def test_an_iterator_ends_at_its_bound_or_with_its_position(tmp_path, end, is_range, count):
    with bare(tmp_path) as part:
        part[b"1" * 8] = part[b"2" * 8] = part[b"3" * 8] = b""
        options = read_options(end, is_range=is_range, read_ahead=False)
        assert len(list(part.keys(from_key=b"1" * 8, read_opt=options))) == count


@pytest.mark.skipif(not Path("/proc/thread-self/io").exists(), reason="needs I/O accounting")
@pytest.mark.parametrize("read_ahead", [False, True])
def test_an_iterator_reads_ahead_on_request(tmp_path, read_ahead):
    def bytes_read():
        return int(Path("/proc/thread-self/io").read_text().split()[1])

    with bare(tmp_path) as part:
        fill(part, 100)
        part.flush()
        before = bytes_read()
        part.iter(read_options(None, is_range=False, read_ahead=read_ahead)).seek_to_first()
        assert (bytes_read() - before >= READAHEAD) is read_ahead
