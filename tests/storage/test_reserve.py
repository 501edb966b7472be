"""The size of the disk reserve. `tests/cluster/test_full_disk.py` fills real disks."""

import os
import sys
from pathlib import Path

import pytest

from dynafast.errors import StoreError
from dynafast.storage import rocks
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.reserve import FILE, PLENTY, Reserve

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


def test_writes_stop_before_level_0_outgrows_the_space_for_its_merge(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rocks, "RESERVE_S", 0.0)
    store = rocks.RocksStore(tmp_path, Budget(disk=96 * MIB))
    store._objects.set_options({"disable_auto_compactions": "true"})  # as if they did not fit
    store.reserve.free = lambda: 5 * MIB

    def add_files(count: int) -> None:
        for _ in range(count):
            for _ in range(100):
                store.put(os.urandom(8), os.urandom(3000))
            store._objects.flush()
            store.tick()

    with pytest.raises(StoreError, match="the disk is full"):
        add_files(30)
    assert store.full
    assert 1 * MIB < store.number("live-sst-files-size") < 5 * MIB
    store.reserve.free = lambda: 100 * MIB
    store.tick()
    add_files(1)
    assert not store.full
    store.close()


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
