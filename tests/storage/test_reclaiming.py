"""A store on a real, full disk takes deletions, and then frees their space by itself."""

import os
import time

import pytest

from dynafast.errors import StoreError
from dynafast.storage import reclaiming, rocks
from dynafast.storage.budget import Budget
from dynafast.storage.interface import Batch, Family
from tests.cluster.load import eventually
from tests.storage.disks import DISK_BYTES, small_disk


@pytest.fixture
def store(tmp_path, monkeypatch):
    monkeypatch.setattr(rocks, "RESERVE_S", 0.0)
    monkeypatch.setattr(reclaiming, "WAIT_S", 0.0)
    with small_disk(tmp_path / "data") as disk:
        store = rocks.RocksStore(disk, Budget(disk=DISK_BYTES))
        store.tick()
        yield store
        store.close(clean=False)


def fill(store, family, size):
    """Write until the disk is full although RocksDB has nothing left to compact. Return the keys."""
    keys = []
    while True:
        is_idle = not (store.number("num-running-compactions") or store.number("num-running-flushes"))
        store._cramped = False
        try:
            store.write(Batch([(family, key := len(keys).to_bytes(4, "big"), os.urandom(size))]))
            keys.append(key)
        except StoreError:
            if is_idle and store.full:
                return keys
            time.sleep(0.01)


def run_eraser(store):
    store.tick()
    while store.eraser.hurried and store.eraser.due(time.monotonic()):
        store.eraser.work()
    store.tick()


@pytest.mark.parametrize(("family", "size"), [(Family.OBJECTS, 3000), (Family.OBJECTS, 100_000), (Family.MERKLE, 3000)])
def test_deletions_free_a_full_disk(store, family, size):
    reserved = store.reserve.size
    keys = fill(store, family, size)
    assert len(keys) * size > DISK_BYTES // 2
    store.write(Batch([(family, key, None) for key in keys[::2]], frees_space=True))
    assert store.full
    with pytest.raises(StoreError, match="the disk is full"):
        store.put(b"may not use the reserve", b"1")

    def has_recovered():
        run_eraser(store)
        return not store.reserve.short and store.reserve.free() > DISK_BYTES // 4

    eventually(has_recovered, "the space is free, and the reserve is whole")
    store.put(b"fits", b"1")
    assert (store.full, store.reserve.size, store.number("background-errors", None)) == (False, reserved, 0)
    assert all(store.read(family, key) for key in keys[1::2])


def test_work_that_can_wait_leaves_half_of_the_reserve(store):
    def count_batches(*, can_wait):
        for count in range(10_000):
            try:
                changes = [(Family.OBJECTS, os.urandom(12), os.urandom(3000))]
                store.write(Batch(changes, frees_space=True, can_wait=can_wait))
            except StoreError:
                return count
        pytest.fail("the reserve has no end")

    fill(store, Family.OBJECTS, 100_000)
    patient = count_batches(can_wait=True)
    assert 10 < patient <= count_batches(can_wait=False) + 2


def test_a_disk_that_is_full_of_live_data_is_compacted_once(store):
    fill(store, Family.OBJECTS, 100_000)
    store.tick()
    assert store.eraser.hurried
    eventually(lambda: run_eraser(store) or not store.eraser.hurried, "the pass ends")
    store.tick()
    assert not store.reserve.borrowed
    assert not store.eraser.hurried
    store.reserve.short = True  # still full, whatever the pass has freed
    store.write(Batch([(Family.META, b"a page of the expiry index", b"1")], frees_space=True))
    store.tick()
    assert not store.eraser.hurried


def test_a_pass_keeps_the_reserve_until_as_much_again_is_free(store, tmp_path):
    little, much = tmp_path / "data" / "little", tmp_path / "data" / "much"
    little.write_bytes(bytes(DISK_BYTES // 32))
    much.write_bytes(bytes(DISK_BYTES // 4))
    fill(store, Family.OBJECTS, 100_000)
    store.tick()
    little.unlink()
    store.tick()
    assert store.eraser.hurried
    assert store.reserve.borrowed
    much.unlink()
    store.tick()
    assert store.eraser.hurried
    assert not store.reserve.short
    store.put(b"fits", b"1")
