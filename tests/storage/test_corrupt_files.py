"""A corrupt file is reported, does not stop writes, and can be discarded."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError
from dynafast.storage import database, readers
from dynafast.storage.interface import Batch, Family
from dynafast.storage.logs import check_log, framed, records
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until
from tests.storage.files import files, flip_byte


def corrupt_store(directory: Path, suffix: str) -> tuple[RocksStore, Path]:
    store = RocksStore(directory)
    store.put(b"z", os.urandom(5000))  # so that the manifest has blob files too
    store._objects.flush()
    for number in range(100):
        store.put(b"%03d" % number, os.urandom(2000 if suffix == ".sst" else 5000))
    store.close()
    file = max(files(directory, suffix), key=lambda path: path.stat().st_size)
    flip_byte(file, 100_000)
    return RocksStore(directory), file


def write_tables(store: RocksStore, count: int) -> None:
    """Write SST files that overlap the corrupt one."""
    for _ in range(count):
        with suppress(StoreBusyError):
            store.write(Batch([(Family.OBJECTS, key, b"new") for key in (b"000", b"099")]))
        with suppress(Exception):  # once a compaction has failed
            store._objects.flush()


@pytest.mark.parametrize("finder", ["read", "compaction"])
def test_a_corrupt_sst_file_is_set_aside_and_discarded(tmp_path: Path, finder: str) -> None:
    store, path = corrupt_store(tmp_path, ".sst")
    if finder == "read":
        with pytest.raises(CorruptRecordError):
            store.scan(Family.OBJECTS, b"", None, limit=100)
    else:  # after the last write, so that no refused write reports it
        store._objects.set_options({"disable_auto_compactions": "true"})
        write_tables(store, 4)
        store._objects.set_options({"disable_auto_compactions": "false"})
    wait_until(lambda: store.tick() or store.corrupt_files, "the file is reported")
    [file] = store.corrupt_files
    assert (file.name, file.family, file.first, file.last) == (path.name, Family.OBJECTS, b"000", b"099")
    write_tables(store, 5)
    batch = Batch()
    batch.delete_range(Family.OBJECTS, b"000", b"1")
    batch.put(Family.OBJECTS, b"050", b"streamed")
    store.write(batch)
    store.sync()
    store.discard(file)
    wait_until(lambda: store.tick() or not (store.corrupt_files or path.exists()), "the file is gone")
    wait_until(lambda: store.number("num-files-at-level0") < 4, "compaction continues")
    store.close()
    store = RocksStore(tmp_path)
    assert [key for key, _ in store.scan(Family.OBJECTS, b"", None, limit=100)] == [b"050", b"z"]
    store.close()


def test_a_store_that_cannot_be_reopened_says_why_and_tries_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, _ = corrupt_store(tmp_path, ".sst")
    with pytest.raises(CorruptRecordError):
        store.scan(Family.OBJECTS, b"", None, limit=100)
    (tmp_path / "CURRENT").rename(tmp_path / "LOG.old.1")
    store.tick()
    assert "its CURRENT file is missing" in str(store.refusal)
    assert (store.fatal, store.usage(), store.pauses, store.stats()["level0_files"]) == (None, (0, 0), False, 0)
    (tmp_path / "LOG.old.1").rename(tmp_path / "CURRENT")
    monkeypatch.setattr(database, "REOPEN_S", 0.0)
    with pytest.raises(StoreError, match="its CURRENT file is missing"):
        store.put(b"key", b"value")
    store.put(b"key", b"value")
    assert store.refusal is None
    store.close()


def test_a_store_whose_volume_has_vanished_does_not_reopen_empty(tmp_path):
    store = RocksStore(tmp_path / "data")
    (tmp_path / "data").rename(tmp_path / "unmounted")
    (tmp_path / "data").mkdir()
    with pytest.raises(StoreError, match="volume is mounted"):
        store._reopen()
    (tmp_path / "unmounted").rename(tmp_path / "data")
    store._reopen()
    store.close(clean=False)


def test_a_reopening_waits_for_reads_in_flight_and_holds_new_ones_back(tmp_path, monkeypatch):
    store, _ = corrupt_store(tmp_path, ".sst")
    with pytest.raises(CorruptRecordError):
        store.scan(Family.OBJECTS, b"", None, limit=100)
    with ThreadPoolExecutor() as threads:
        with store._readers:  # a slow read
            store.tick()
            assert store.recovering
            monkeypatch.setattr(readers, "WAIT_S", 0.0)
            assert isinstance(store.get_many([b"z"])[0], StoreBusyError)
            monkeypatch.setattr(readers, "WAIT_S", 60.0)
            held_back = threads.submit(store.get_many, [b"z"])
        store.tick()
        assert not store.recovering
        assert held_back.result() == [store.get(b"z")]
    store.close()


@pytest.mark.parametrize("missing", [False, True])
def test_a_corrupt_blob_file_stops_neither_writes_nor_compaction(tmp_path: Path, *, missing: bool) -> None:
    store, path = corrupt_store(tmp_path, ".blob")
    if missing:
        path.unlink()
        with pytest.raises(CorruptRecordError):
            store.get(b"001")
    store._objects.set_options({"blob_garbage_collection_age_cutoff": "1.0"})
    write_tables(store, 4)
    wait_until(lambda: store.tick() or store.corrupt_files, "the file is reported")
    assert store.corrupt_files[0].family is None
    write_tables(store, 4)
    wait_until(lambda: store.number("num-files-at-level0") < 4, "compaction continues")
    store.put(b"key", b"value")
    store.close()


@pytest.mark.parametrize("size", range(32_740, 32_765))
def test_a_record_is_appended_across_the_end_of_a_block(tmp_path: Path, size: int) -> None:
    log = framed(b"a" * size, 0)
    log += framed(b"0123456789", len(log))
    (tmp_path / "log").write_bytes(log)
    assert check_log(tmp_path / "log") is None
    assert list(records(log)) == [b"a" * size, b"0123456789"]
