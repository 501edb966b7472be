"""Blob GC rewrites files only for their garbage, and only as far as the disk has space."""

import os
import time

import pytest

from dynafast.storage import blobs, rocks
from dynafast.storage.blobs import worth_rewriting
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.database import BlobFile


@pytest.mark.parametrize(
    ("garbage", "space", "count"),
    [
        ([0, 0, 0], 1000, 0),
        ([20, 20, 20], 1000, 0),
        ([90, 40, 0, 0], 1000, 2),
        ([0, 90, 90, 0], 1000, 3),  # behind a clean file
        ([0, 0, 0, 90], 1000, 0),  # behind too many
        ([50, 50, 50], 120, 2),
    ],
)
def test_the_cutoff_covers_the_files_that_are_worth_it(garbage, space, count):
    files = [BlobFile(number, 100 - percent, percent) for number, percent in enumerate(garbage)]
    assert worth_rewriting(files, space) == count


@pytest.fixture
def store(tmp_path, monkeypatch):
    """A store with 8 MB of blobs, which compacts only on request."""
    monkeypatch.setattr(rocks, "RESERVE_S", 0.0)
    monkeypatch.setattr(blobs, "LIST_EACH_S", 0.0)
    store = rocks.RocksStore(tmp_path, Budget(disk=1024 * MIB))
    store._objects.set_options({"disable_auto_compactions": "true", "blob_file_size": "500000"})
    for first in range(4):
        write_and_merge(store, range(first, 400, 4))
    yield store
    store.close(clean=False)


def write_and_merge(store, numbers):
    for number in numbers:
        store.put(b"%03d" % number, os.urandom(20_000))
    store._objects.compact_range(None, None)
    while store.number("num-running-compactions"):
        time.sleep(0.01)
    store.tick()


def garbage(store):
    return sum(file.garbage for file in store.blobs())


def test_inserts_rewrite_no_blobs(store):
    before = store.blobs()
    store.put(b"000+", b"so that the merge covers all keys")
    write_and_merge(store, range(400, 450))
    assert store.blobs()[: len(before)] == before


def test_garbage_is_collected_and_space_is_kept_for_that(store):
    needed = store._headroom.needed()
    write_and_merge(store, range(0, 400, 3))
    assert garbage(store) > 2_500_000
    assert store._headroom.needed() > needed + 5_000_000
    write_and_merge(store, [0, 399])
    assert garbage(store) < 100_000
    assert store.blob_cutoff == 0


def test_a_nearly_full_disk_collects_a_few_files_at_a_time(store):
    write_and_merge(store, range(0, 400, 3))
    store.reserve.free = lambda: 4 * MIB
    store.tick()
    newest = store.blobs()[-1].number
    write_and_merge(store, [0, 399])
    assert MIB // 2 < sum(file.live for file in store.blobs() if file.number > newest) < 2 * MIB
