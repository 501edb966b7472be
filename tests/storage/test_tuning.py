"""RocksDB's options have their effects in this wheel. A build can accept an option, and ignore it.

Other files cover the recovery mode and stalls (test_rocks.py), the prefix extractor (test_scanning.py), blob GC
(test_blobs.py), the trigger of level 0 (test_throttle.py) and partitioned indexes (test_budget.py).
"""

import json
import os
import re
import subprocess
import sys
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

import pytest

from dynafast.storage import budget, tuning
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.interface import Batch, Family
from dynafast.storage.rocks import RocksStore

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


@pytest.fixture
def store(tmp_path):
    with closing(RocksStore(tmp_path, SMALL)) as store:
        yield store


def flush(store, count, size, make=os.urandom):
    store.write(Batch([(Family.OBJECTS, os.urandom(12), make(size)) for _ in range(count)]))
    store.family(Family.OBJECTS).flush()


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
        for number in range(100):
            store.put(b"%08d" % number, b"value")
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
