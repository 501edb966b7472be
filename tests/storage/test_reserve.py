"""The size of the disk reserve. `tests/cluster/test_full_disk.py` fills real disks."""

import os
import sys
from pathlib import Path

import pytest

from dynafast.errors import StoreError
from dynafast.storage import rocks
from dynafast.storage.budget import MIB
from dynafast.storage.interface import Batch, Family
from dynafast.storage.reserve import FILE, PLENTY, Reserve
from tests.storage.disks import store as store
from tests.storage.disks import write

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux allocates the reserve")


def allocated(directory: Path) -> int:
    return round((directory / FILE).stat().st_blocks * 512 / MIB) if (directory / FILE).exists() else 0


@pytest.mark.parametrize(
    ("free", "stored", "expected"),
    [
        (2 * PLENTY, 1000 * MIB, 8),
        (300 * MIB, 0, 16),
        (300 * MIB, 100 * MIB, 40),  # an eighth of the disk
        (70 * MIB, 100 * MIB, 10),  # it would leave less than it takes, so only the part for an opening
        (15 * MIB, 100 * MIB, 0),
    ],
)
def test_the_reserve_follows_the_data_and_never_fills_the_disk(
    tmp_path: Path, free: int, stored: int, expected: int
) -> None:
    reserve = Reserve(tmp_path, 320 * MIB)
    reserve.free = lambda: free - reserve.size
    for _ in range(3):
        reserve.grow(lambda: stored)
    assert allocated(tmp_path) == expected


def test_writes_stop_before_level_0_outgrows_the_space_for_its_merge(store) -> None:
    store.reserve.free = lambda: 5 * MIB
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        write(store, 9 * MIB)
    assert store.full
    assert 1 * MIB < store.number("live-sst-files-size") < 5 * MIB


@pytest.mark.parametrize("family", [Family.MERKLE, Family.HINTS, Family.META])
def test_the_feed_log_hints_and_the_expiry_index_need_space_for_their_merges_too(store, family) -> None:
    store.family(family).set_options({"disable_auto_compactions": "true"})
    store.write(Batch([(family, os.urandom(8), os.urandom(3000)) for _ in range(2000)]))
    store.family(family).flush()
    store.reserve.free = lambda: 5 * MIB
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        store.put(b"does not fit", b"1")


def test_writes_stop_in_time_on_a_disk_that_they_fill_between_two_ticks(store) -> None:
    store.reserve.free = lambda: 13 * MIB - store.usage()[1]
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        write(store, 13 * MIB)
    assert store.full
    assert 4 * MIB < store.number("live-sst-files-size") < store.reserve.free()
    store.reserve.free = lambda: 100 * MIB
    store.tick()
    write(store, MIB)
    assert not store.full


@pytest.mark.parametrize(("size", "enough", "too_little"), [(3000, 6, 5), (100_000, 2, 1)])
def test_compacted_data_needs_space_for_three_compactions_but_not_for_blobs(store, size, enough, too_little) -> None:
    write(store, 24 * MIB, size)
    store._objects.compact_range(None, None)
    store.reserve.free = lambda: enough * MIB
    store.tick()
    store.put(b"fits", b"1")
    store.reserve.free = lambda: too_little * MIB
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        store.put(b"does not fit", b"1")


def test_a_requested_compaction_makes_room_for_deletions_however_much_is_pending(store) -> None:
    write(store, 6 * MIB)
    store.reserve.free = lambda: 4 * MIB
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        store.put(b"before", b"1")
    store.compact()
    write(store, MIB)
    with pytest.raises(StoreError, match="the disk is full"):
        write(store, MIB)


def test_a_store_that_refuses_writes_for_lack_of_room_closes_cleanly(store, tmp_path) -> None:
    write(store, MIB)
    store.reserve.free = lambda: MIB
    store.tick()
    with pytest.raises(StoreError, match="the disk is full"):
        store.put(b"refused", b"1")
    store.close()
    again = rocks.RocksStore(tmp_path)
    again.close()
    assert again.was_clean


@pytest.mark.parametrize(("free", "taken"), [(8, 7), (9, 8)])
def test_an_opening_leaves_space_for_the_start_of_the_node(tmp_path, free, taken):
    reserve = Reserve(tmp_path, 64 * MIB)
    reserve.grow(lambda: 0)
    reserve.lend()
    reserve.free = lambda: free * MIB
    reserve.restore(leave=MIB)
    assert (allocated(tmp_path), reserve.short) == (taken, taken < 8)


def test_a_crash_while_it_is_lent_does_not_shrink_the_reserve(tmp_path: Path) -> None:
    reserve = Reserve(tmp_path, 128 * MIB)
    reserve.free = lambda: 100 * MIB
    reserve.grow(lambda: 0)
    reserve.lend()
    assert allocated(tmp_path) == 0
    reserve = Reserve(tmp_path, 128 * MIB)
    reserve.lend()
    reserve.restore()
    assert (allocated(tmp_path), reserve.short) == (16, False)
    reserve.release()
    assert allocated(tmp_path) == 4
