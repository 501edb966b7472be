"""Blob GC rewrites files only for their garbage, and only as far as the disk has space."""

import os
import time
from unittest.mock import Mock

import pytest

from dynafast.storage import blobs, rocks
from dynafast.storage.blobs import garbage_limit, worth_rewriting
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.database import BlobFile
from tests.client.server import wait_until


@pytest.mark.parametrize(
    ("garbage", "count"), [([20, 20, 20], 3), ([90, 40, 5, 0], 2), ([0, 90, 90, 0], 3), ([0, 0, 0, 90], 4)]
)
def test_a_collection_spares_new_files_with_little_garbage(garbage, count):
    files = [BlobFile(number, 100 - percent, percent) for number, percent in enumerate(garbage)]
    assert worth_rewriting(files) == count


@pytest.mark.parametrize(
    ("stored", "free", "limit"), [(100, 9000, 256), (8000, 9000, 2000), (8000, 2000, 1000), (8000, 0, 500)]
)
def test_a_fuller_disk_tolerates_less_garbage(stored, free, limit):
    assert garbage_limit(stored * MIB, free * MIB) == limit * MIB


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


def test_a_little_garbage_changes_no_option(store):
    write_and_merge(store, range(0, 400, 3))
    assert garbage(store) > 2_500_000
    assert store.blob_cutoff == 0


def test_garbage_is_reached_behind_more_live_data_than_the_disk_could_copy(store):
    write_and_merge(store, range(400, 600))
    write_and_merge(store, (number for number in range(400, 600) if number % 10))
    assert garbage(store) > 3_000_000
    needed, objects = store._headroom.needed(), store._objects
    store._objects = Mock(wraps=objects)
    store.reserve.free = lambda: 4 * MIB
    store.tick()
    assert needed + MIB // 2 < store._headroom.needed() < needed + 2 * MIB
    objects.set_options({"disable_auto_compactions": "false"})
    wait_until(lambda: store.tick() or store.blob_cutoff == 0, "the collection ends")
    assert garbage(store) < 100_000
    assert store._objects.set_options.call_count == 2
    assert all(len(store.get(b"%03d" % number)) == 20_000 for number in range(600))


def test_a_collection_pauses_while_no_file_fits(store):
    write_and_merge(store, range(0, 400, 3))
    for free, collects in ((4 * MIB, True), (MIB // 8, False), (4 * MIB, True)):
        store.reserve.free = lambda free=free: free
        store.tick()
        assert (store.blob_cutoff > 0) == collects
