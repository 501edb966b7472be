"""A sector that stays unreadable makes its file corrupt; `test_corrupt_files.py` has what follows.

The situations run in a child process, in which `bad_sector.c` fails RocksDB's reads.
"""

import multiprocessing
import os
import subprocess
import sys
import threading
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from pathlib import Path
from unittest.mock import patch

import pytest

from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage import database, sectors
from dynafast.storage.interface import Family
from dynafast.storage.rocks import RocksStore
from tests.client.server import wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="preloads a library")


@pytest.fixture(scope="module")
def child(tmp_path_factory):
    library = tmp_path_factory.mktemp("shim") / "bad_sector.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("bad_sector.c")], check=True)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        with patch.dict(os.environ, LD_PRELOAD=f"{os.environ.get('LD_PRELOAD', '')} {library}"):
            pool.submit(os.getpid).result()
        yield pool


def store_with_bad_sector(directory, suffix):
    sectors.PAUSE_S = 0.01
    store = RocksStore(directory)
    for number in range(100):
        store.put(b"%03d" % number, os.urandom(2000 if suffix == "sst" else 5000))
    store._objects.flush()
    [file] = directory.glob(f"*.{suffix}")
    Path(f"{file}.bad").touch()
    return store, file


def takes_writes(store):
    store.tick()
    with suppress(StoreError):
        return store.put(b"key", b"value")


def compaction_meets_it(directory, suffix):
    store, file = store_with_bad_sector(directory, suffix)
    store.put(b"050+", b"overlaps")
    store.set_blob_cutoff(1.0)
    store._objects.compact_range(None, None)
    wait_until(lambda: takes_writes(store), "the file is set aside")
    assert [found.name for found in store.corrupt_files] == [file.name if suffix == "sst" else "a blob file"]
    assert any(isinstance(found, CorruptRecordError) for found in store.get_many([b"%03d" % n for n in range(100)]))
    store.close()


def read_meets_it(directory, stays):
    store, file = store_with_bad_sector(directory, "sst")
    decided = threading.Event()
    with patch.object(store._sectors._closed, "wait", lambda _: not decided.wait(60)):
        with pytest.raises(StoreError, match="Input/output error") as raised:
            store.scan(Family.OBJECTS, b"", None, limit=100)
        assert not isinstance(raised.value, CorruptRecordError)
        if not stays:
            Path(f"{file}.bad").unlink()
        decided.set()
    wait_until(lambda: not store._sectors._checking.locked(), "the sector is checked")
    store.tick()
    assert [found.name for found in store.corrupt_files] == ([file.name] if stays else [])
    store.close()


@pytest.mark.parametrize("suffix", ["sst", "blob"])
def test_writes_continue_after_a_compaction_has_met_a_bad_sector(child, tmp_path, suffix):
    child.submit(compaction_meets_it, tmp_path, suffix).result()


@pytest.mark.parametrize("stays", [True, False])
def test_a_read_error_makes_a_file_corrupt_only_if_it_stays(child, tmp_path, stays):
    child.submit(read_meets_it, tmp_path, stays).result()


def scan(store):
    return store.scan(Family.OBJECTS, b"", None, limit=100)


def outage(directory):
    store, file = store_with_bad_sector(directory, "sst")
    away = Path(f"{file}.bad").rename(f"{directory}.away")
    with pytest.raises(StoreError, match="Input/output error"):
        scan(store)
    store.put(b"050+", b"overlaps")
    store._objects.compact_range(None, None)
    with patch.object(database, "REOPEN_S", 0.0):
        for _ in range(4):  # from the second time on, it tries to reopen
            wait_until(lambda: not store._sectors._checking.locked(), "the sector is checked")
            assert not takes_writes(store)
            assert (store.corrupt_files, store.fatal) == ([], None)
        assert store.refusal.startswith("cannot open")
        assert "replace" not in store.refusal
        away.unlink()
        wait_until(lambda: takes_writes(store), "the store is back")
    assert len(scan(store)) == 100
    store.close()


def test_an_outage_neither_corrupts_a_file_nor_stops_the_node(child, tmp_path):
    try:
        os.close(os.open(tmp_path / "LOG", os.O_CREAT | os.O_DIRECT))
    except OSError:
        pytest.skip("this file system has no direct I/O")
    child.submit(outage, tmp_path).result()


def sector_recovers(directory, on_request):
    store, file = store_with_bad_sector(directory, "sst")
    with pytest.raises(StoreError):
        scan(store)
    wait_until(lambda: store.tick() or store.corrupt_files, "the file is reported")
    store.recheck_files()
    assert store.corrupt_files
    if on_request:
        store._sectors.close()
    Path(f"{file}.bad").unlink()
    if on_request:
        store.recheck_files()
    wait_until(lambda: store.tick() or not store.corrupt_files, "the verdict ends")
    assert len(scan(store)) == 100
    store.put(b"050+", b"overlaps")
    store.close()


@pytest.mark.parametrize("on_request", [False, True])
def test_the_verdict_ends_when_the_sector_can_be_read_again(child, tmp_path, on_request):
    child.submit(sector_recovers, tmp_path, on_request).result()


def test_a_short_refusal_of_writes_reopens_nothing(tmp_path):
    store = RocksStore(tmp_path)
    with patch.object(store, "_reopen") as reopen, patch.object(database, "time") as clock:

        def refuse_at(now):
            clock.monotonic.return_value = now
            store._refused(Exception("IO error: No space left on device"))
            return reopen.called

        assert not any(map(refuse_at, (0, 5)))
        store.put(b"key", b"value")
        assert not any(map(refuse_at, (7, 12)))
        assert refuse_at(13)
    store.close()
