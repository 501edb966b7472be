"""The size of the disk reserve. `tests/cluster/test_full_disk.py` fills real disks."""

import sys
from pathlib import Path

import pytest

from dynafast.storage.budget import MIB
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
