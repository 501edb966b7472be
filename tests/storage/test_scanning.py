"""Iterators on real SST files whose filters have positions: they skip files, and never a key."""

import re
import sys
import time
from bisect import bisect_left
from pathlib import Path
from random import Random
from statistics import median
from unittest.mock import patch

import pytest
from rocksdict import ReadOptions

from dynafast._ext.storage import scanning
from dynafast._ext.storage.scanning import ScanWaits
from dynafast.storage.budget import Budget
from dynafast.storage.interface import SCAN_COUNT_MAX, Batch, Family
from dynafast.storage.rocks import RocksStore
from dynafast.storage.tuning import family_options

MS = 1_000_000
POSITIONS = sorted([bytes(8), b"\xff" * 8, *(Random(number).randbytes(8) for number in range(300))])
LARGE = POSITIONS[100]  # its items span several files, and several partitions of a filter
SMALL_PARTITIONS = "{index_type=kTwoLevelIndexSearch;partition_filters=true;metadata_block_size=64;block_size=256}"


def opened(path, *, partitioned=False, extractor=True):
    families = family_options(Budget())
    families[Family.OBJECTS].set_disable_auto_compactions(True)  # from the start, or an opening would merge old files
    with patch("dynafast.storage.database.family_options", return_value=families):
        store = RocksStore(path)
    options = {"target_file_size_base": "16384"}
    if partitioned:
        options["block_based_table_factory"] = SMALL_PARTITIONS
    if not extractor:  # as in earlier releases
        options["prefix_extractor"] = "nullptr"
    store.family(Family.OBJECTS).set_options(options)
    return store


def change(store, model, random):
    """Write to a fifth of the positions, and delete some keys and some spans."""
    batch = Batch()
    for position in [*random.sample(POSITIONS, 60) * 3, *[LARGE] * 150]:
        key = position + random.randbytes(random.choice([1, 2]))
        model[key] = random.randbytes(5000 if random.random() < 0.01 else 80)
        batch.put(Family.OBJECTS, key, model[key])
    for key in random.sample(sorted(model), 30):
        batch.delete(Family.OBJECTS, key)
        del model[key]
    for _ in range(2):
        keys = sorted(model)[random.randrange(len(model) - 20) :][:20]
        batch.delete_range(Family.OBJECTS, keys[0], keys[-1])
        for key in keys[:-1]:
            del model[key]
    store.write(batch)


def add_files(store, model, random, *, compacted):
    for number in range(compacted + 3):
        change(store, model, random)
        store.family(Family.OBJECTS).flush()
        if number + 1 == compacted:
            store.family(Family.OBJECTS).compact_range(None, None)
    change(store, model, random)  # this stays in the memtable


def wrong_scans(store, model):
    keys, random = sorted(model), Random(0)
    bounds = [(b"", None), (b"", POSITIONS[9]), (LARGE[:3], LARGE[:3] + b"\xff"), (LARGE[:7], LARGE + b"\x80")]
    for position, later in zip(POSITIONS, [*POSITIONS[3:], None, None, None], strict=True):
        middle = position + random.randbytes(1)
        bounds += [(position, position + b"\xff" * 3), (position, middle), (middle, later), (position[:7], later)]
    for key in keys[::3]:
        bounds += [(key[:8], key), (key, key + b"\0"), (key + b"\0", key[:8] + b"\xff" * 3)]
    wrong = []
    for start, end in bounds:
        inside = keys[bisect_left(keys, start) : None if end is None else bisect_left(keys, end)]
        limit = 25 if start in model or len(start) > 8 or end in model else 1000
        for reverse in (False, True):
            wanted = [(key, model[key]) for key in sorted(inside, reverse=reverse)[:limit]]
            if store.scan(Family.OBJECTS, start, end, limit=limit, reverse=reverse) != wanted:
                wrong.append((start, end, reverse))
        if end is not None:
            found = store.scan_matching(start, end, (b"",), limit=limit)
            examined = inside if found.last is None else inside[: found.examined]
            if found.entries != [(key, model[key]) for key in examined]:
                wrong.append((start, end))
    prefixes = [*POSITIONS, *keys[::3], *(position + random.randbytes(1) for position in POSITIONS)]
    random.shuffle(prefixes)
    while prefixes:
        occupied = store.occupied(prefixes, limit=len(prefixes))
        for prefix, is_occupied in zip(prefixes, occupied, strict=False):
            if is_occupied != any(key.startswith(prefix) for key in keys[bisect_left(keys, prefix) :][:1]):
                wrong.append(prefix)
        del prefixes[: len(occupied)]
    return wrong


@pytest.mark.parametrize("partitioned", [False, True])
@pytest.mark.parametrize("extractors", [(True, True), (False, True), (True, False)], ids=["new", "upgrade", "rollback"])
def test_no_scan_skips_a_key(tmp_path, partitioned, extractors):
    model, random = {}, Random(1)
    for extractor, compacted, read_ahead in zip(extractors, (5, 0), (False, True), strict=True):
        store = opened(tmp_path, partitioned=partitioned, extractor=extractor)
        store._scanner.waits.read_ahead_until_ns = 2**62 if read_ahead else 0
        add_files(store, model, random, compacted=compacted)
        assert len(store.tables(Family.OBJECTS)) > 4
        assert wrong_scans(store, model) == []
        assert store.get_many(list(model)) == [store.get(key) for key in model] == list(model.values())
        store.close()


def test_the_default_options_would_skip_keys(tmp_path, monkeypatch):
    def defaults(end, **_):
        options = ReadOptions()
        if end is not None:
            options.set_iterate_upper_bound(end)
        return options

    store, model = opened(tmp_path), {}
    add_files(store, model, Random(1), compacted=0)
    monkeypatch.setattr(scanning, "read_options", defaults)
    assert wrong_scans(store, model)
    store.close()


def blocks_read(call, *arguments, **options):
    """Counts bytes, not calls: after a slow scan, the store also reads a line of the scheduler's statistics."""

    def count():
        return int(re.search(r"rchar: (\d+)", Path("/proc/thread-self/io").read_text())[1])

    before = count()
    call(*arguments, **options)
    return round((count() - before) / 4096)


@pytest.mark.skipif(sys.platform != "linux", reason="counts reads in /proc")
@pytest.mark.parametrize("reverse", [False, True])
def test_a_lookup_of_the_position_loads_the_blocks_of_a_small_range(tmp_path, reverse):
    store, random = opened(tmp_path), Random(1)
    carts = [random.randbytes(8) for _ in range(9000)]
    for file in range(3):
        store.write(
            Batch([(Family.OBJECTS, cart + name, bytes(100)) for cart in carts[file::3] for name in (b"a", b"b")])
        )
        store.family(Family.OBJECTS).flush()
    ahead, after = [], []
    for cart in sorted(carts)[100::200]:
        ahead.append(blocks_read(store.get_many, [cart]))
        after.append(blocks_read(store.scan, Family.OBJECTS, cart + b"a", cart + b"z", limit=9, reverse=reverse))
    assert (median(ahead), median(after)) == (1, 0)
    store.close()


def test_background_scans_shrink_with_the_disk_and_grow_again():
    waits, now_ns = ScanWaits(), 1000 * MS
    for _ in range(20):
        waits.note(now_ns, 0, 512, is_range=False)
    assert (waits.scan_limit, waits.read_ahead_until_ns) == (SCAN_COUNT_MAX, 0)
    waits.note(now_ns, 10 * scanning.PIECE_NS, 250, is_range=False)
    assert (waits.scan_limit, waits.ranges_paused(now_ns)) == (25, False)
    assert waits.read_ahead_until_ns > now_ns
    waits.note(now_ns, 1000 * MS, 0, is_range=False)
    assert waits.scan_limit == scanning.SCAN_COUNT_MIN
    for _ in range(100):
        waits.note(now_ns, 0, min(512, waits.scan_limit), is_range=False)
    assert waits.scan_limit == SCAN_COUNT_MAX


def test_ranges_wait_for_two_thirds_of_the_time_and_briefly_in_a_row():
    waits, now_ns, turns = ScanWaits(), 1000 * MS, ""
    while now_ns < 1100 * MS:
        paused = waits.ranges_paused(now_ns)
        assert waits.ranges_resume_soon(now_ns) == paused
        now_ns += MS // 10 if paused else MS
        turns += "." if paused else "r"
        if not paused:
            waits.note(now_ns, MS, 5, is_range=True)
    assert turns.count("r") == 67
    assert "rr" not in turns
    waits.note(now_ns, 60_000 * MS, 5, is_range=True)
    assert not waits.ranges_resume_soon(now_ns)
    assert not waits.ranges_paused(now_ns + scanning.PAUSE_MAX_NS)


def test_the_store_pauses_ranges_on_its_own_clock(tmp_path):
    store = opened(tmp_path)
    assert not store.ranges_paused
    store._scanner.waits.note(time.monotonic_ns() + 60_000 * MS, MS, 5, is_range=True)
    assert (store.ranges_paused, store.ranges_resume_soon) == (True, False)
    store.close()


def test_scan_matching_ends_early_among_large_values_that_do_not_match(tmp_path):
    store = opened(tmp_path)
    for number in range(50):
        store.put(bytes([number]) * 8 + b"large", bytes(1_000_000))
    store.flush_all()
    matches = store.scan_matching(b"", b"\xff", (b"small",), limit=100)
    store.close()
    assert matches.entries == []
    assert matches.last == bytes([matches.examined - 1]) * 8 + b"large"
