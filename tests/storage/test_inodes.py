"""A disk without inodes is named as such, and a warning comes first."""

import os
import shutil
from contextlib import suppress
from itertools import count

import pytest

from dynafast.errors import StoreError
from dynafast.storage import database, guard
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.inodes import EXHAUSTED, SCARCE, Inodes, count_inodes
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until
from tests.storage.disks import DISK_BYTES, small_disk


@pytest.mark.parametrize(
    ("inodes", "scarce", "exhausted"),
    [
        (Inodes(1_000_000, 50_000, 1024 * MIB), False, False),
        (Inodes(1_000_000, 49_999, 1024 * MIB), True, False),
        (Inodes(400, 63, 1024 * MIB), True, False),
        (Inodes(400, 15, 1024 * MIB), True, True),
        (Inodes(0, 0, 1024 * MIB), False, False),  # Btrfs
        (Inodes(1_000_000, 8, 4096), False, False),  # a full XFS, whose inodes have gone with its bytes
    ],
)
def test_inodes_are_blamed_only_if_they_run_out_before_the_bytes(inodes, scarce, exhausted):
    assert (inodes.are_scarce, inodes.are_exhausted) == (scarce, exhausted)


@pytest.mark.parametrize(("total", "free"), [(123_456, -1), (-1, -1), (-1, 0)])
def test_a_negative_count_of_inodes_means_no_limit(monkeypatch, tmp_path, total, free):
    real = os.statvfs(tmp_path)
    monkeypatch.setattr(os, "statvfs", lambda _path: os.statvfs_result((*real[:5], total, free, free, *real[8:])))
    inodes = count_inodes(tmp_path)
    assert (inodes.total, inodes.free, inodes.are_scarce, inodes.are_exhausted) == (0, 0, False, False)


@pytest.fixture
def disk(tmp_path):
    with small_disk(tmp_path / "disk", inodes=400) as disk:
        (disk / "spool").mkdir()
        yield disk


def use_inodes(disk, *, leave=0):
    for number in count():
        if os.statvfs(disk).f_favail <= leave:
            return
        (disk / "spool" / str(number)).touch()


def refusal_of_a_write(store):
    store.tick()
    with suppress(StoreError):
        store.put(os.urandom(8), os.urandom(100_000))
    return store.refusal


def test_a_store_warns_then_names_the_inodes_and_recovers(disk, monkeypatch):
    monkeypatch.setattr(guard, "CHECK_S", 0.0)
    store = RocksStore(disk / "data", Budget(disk=DISK_BYTES))
    try:
        store.put(b"early", b"1")
        assert (refusal_of_a_write(store), store.warnings()) == (None, [])
        use_inodes(disk, leave=40)
        assert (refusal_of_a_write(store), store.warnings()) == (None, [SCARCE])
        assert (store.stats()["inodes"], store.stats()["free_inodes"]) == (400, 40)
        use_inodes(disk)
        wait_until(lambda: refusal_of_a_write(store), "RocksDB needs a new file")
        assert (store.refusal, store.full, store.warnings()) == (EXHAUSTED, False, [])
        monkeypatch.setattr(database, "REOPEN_S", 0.0)
        (disk / "spool" / "0").unlink()  # too few for a reopening, which would end the reads
        assert [refusal_of_a_write(store) for _ in range(3)] == [EXHAUSTED] * 3
        assert store.get(b"early") == b"1"
        shutil.rmtree(disk / "spool")
        seen = set()
        wait_until(lambda: seen.add(refusal_of_a_write(store)) or None in seen, "the store recovers")
        assert seen <= {None, EXHAUSTED}
        assert (store.get(b"early"), store.warnings()) == (b"1", [])
    finally:
        store.close(clean=False)


def test_a_start_without_inodes_names_them(disk):
    RocksStore(disk / "data").close()
    use_inodes(disk)
    with pytest.raises(StoreError, match="run out of inodes"):
        RocksStore(disk / "data")
