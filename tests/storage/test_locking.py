"""A data directory has one opener, and is private."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from dynafast.errors import StoreFormatError
from dynafast.storage.rocks import RocksStore
from tests.storage.children import Child
from tests.storage.files import contents, files

# RocksDB's tools take only this lock.
HOLD_LOCK = "import fcntl, sys; file = open(sys.argv[1], 'r+'); fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB); print(flush=True); input()"  # noqa: E501


def tear_wal(directory: Path) -> None:
    """Make the WAL end as an opening would want to repair it."""
    with max(directory.glob("*.log")).open("ab") as log:
        log.write(bytes(100))


def test_a_second_opener_touches_nothing(tmp_path: Path) -> None:
    with Child(tmp_path) as child:
        child.ask("open")
        tear_wal(tmp_path)
        before = [path.read_bytes() for path in files(tmp_path, ".log")]
        with pytest.raises(StoreFormatError, match="open in another process"):
            RocksStore(tmp_path)
        assert [path.read_bytes() for path in files(tmp_path, ".log")] == before


def test_the_lock_of_a_tool_of_rocksdb_is_respected(tmp_path: Path) -> None:
    RocksStore(tmp_path).close()
    tear_wal(tmp_path)
    before = contents(tmp_path)
    command = [sys.executable, "-c", HOLD_LOCK, tmp_path / "LOCK"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        with pytest.raises(StoreFormatError, match="open in another process"):
            RocksStore(tmp_path)
        holder.communicate(b"\n")
    assert contents(tmp_path) == before
    RocksStore(tmp_path).close()


def test_a_second_opener_in_the_same_process_leaves_rocksdb_its_lock(tmp_path: Path) -> None:
    store = RocksStore(tmp_path)
    with pytest.raises(StoreFormatError, match="open in another process"):
        RocksStore(tmp_path)
    other = subprocess.run(
        [sys.executable, "-c", HOLD_LOCK, tmp_path / "LOCK"], capture_output=True, input=b"\n", check=False
    )
    store.close()
    assert b"BlockingIOError" in other.stderr


@pytest.mark.parametrize("exists", [False, True])
def test_a_new_data_directory_is_private_and_an_old_one_keeps_its_mode(tmp_path: Path, exists: bool) -> None:
    data = tmp_path / "parent" / "data"
    umask = os.umask(0o022)
    try:
        if exists:
            data.mkdir(parents=True)
        RocksStore(data).close()
    finally:
        os.umask(umask)
    assert (data.parent.stat().st_mode & 0o777, data.stat().st_mode & 0o777) == (0o755, 0o700)
    data.chmod(0o750)
    RocksStore(data).close()
    assert data.stat().st_mode & 0o777 == 0o750
