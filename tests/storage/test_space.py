"""The spare space of a store ends well before the store refuses writes."""

import os

import pytest

from dynafast.storage import rocks, space
from dynafast.storage.budget import MIB, Budget
from dynafast.storage.interface import Batch, Family
from tests.storage.disks import store as store
from tests.storage.disks import write


@pytest.mark.parametrize("size", [3000, 100_000])
def test_a_store_without_spare_space_takes_writes_even_during_a_compaction(store, size, monkeypatch):
    monkeypatch.setattr(space, "FRESH_S", 3600)  # the writes alone must renew the measurement
    store.reserve.free = lambda: 30 * MIB - store.usage()[1]
    while store.space().spare:
        write(store, 300_000, size)
    assert store.usage()[1] > 5 * MIB
    output = store.number("live-sst-files-size")
    store.reserve.free = lambda: 30 * MIB - store.usage()[1] - output
    store.tick()
    store.put(b"of a client", os.urandom(size))


def test_a_small_store_has_space_to_spare_on_a_disk_that_others_have_filled(tmp_path):
    large = rocks.RocksStore(tmp_path, Budget(disk=1_000_000 * MIB))
    try:
        large.reserve.free = lambda: 500 * MIB
        write(large, MIB)
        assert large.space().spare > 450 * MIB
    finally:
        large.close()


def test_dropped_partitions_are_erased_at_once_only_if_space_is_short(store, monkeypatch):
    monkeypatch.setattr(space, "FRESH_S", 0)
    write(store, 3 * MIB)

    def is_erasing(free):
        store.reserve.free = lambda: free
        store.tick()
        return store.eraser.hurried

    assert not is_erasing(7 * MIB), "there is nothing to win back"
    drop = Batch()
    drop.delete_range(Family.OBJECTS, b"", b"\x80")
    store.write(drop)
    assert not is_erasing(80 * MIB)
    assert is_erasing(7 * MIB)
