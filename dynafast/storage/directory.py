"""Checks a data directory before RocksDB opens it, and explains why it cannot be opened."""

import os
import re
import tempfile
from contextlib import ExitStack
from pathlib import Path

from rocksdict import Rdict

from dynafast.errors import CorruptRecordError, StoreError, StoreFormatError
from dynafast.storage.budget import Budget
from dynafast.storage.failures import is_io_error, store_error
from dynafast.storage.inodes import EXHAUSTED, count_inodes
from dynafast.storage.interface import SCAN_SIZE, Family
from dynafast.storage.locking import in_use_error, make_private, rocksdb_lock
from dynafast.storage.logs import check_log
from dynafast.storage.manifest import missing_logs

_FAMILIES = {"default"} | {family.value for family in Family}  # RocksDB requires "default", which stays empty
_LOG_FILE = re.compile(r"MANIFEST-\d+|\d+\.log")
_DATA_FILE = re.compile(r"\d+\.(log|sst|blob)")
_OWN_FILE = re.compile(
    r"CURRENT|IDENTITY|LOCK|LOG|LOG\.old\.\d+|MANIFEST-\d+|OPTIONS-\d+(\.dbtmp)?|\d+\.(log|sst|blob|dbtmp)"
    r"|RESERVE|rocksdict-config\.json|lost\+found"  # the root folder of a disk has a "lost+found"
)
_LOCKED = re.compile(r"lock hold by current process|While lock file")
_OPENING_BYTES = 16 * 1024 * 1024  # free on the disk, before the database is opened again
_OPENING_FILES = 32  # free file descriptors, the same


def can_open(path: Path, budget: Budget) -> bool:
    """Return whether a database could be opened now: it would get space, inodes and file descriptors."""
    if count_inodes(path).are_exhausted:
        return False
    with ExitStack() as held:
        try:
            file = held.enter_context(tempfile.TemporaryFile(dir=path))
            for _ in range(_OPENING_FILES):
                held.callback(os.close, os.dup(file.fileno()))
            for _ in range(budget.within_disk(_OPENING_BYTES, 64) // SCAN_SIZE):
                file.write(bytes(SCAN_SIZE))
            file.flush()
        except OSError:
            return False
    return True


def check_present(path: Path) -> None:
    """Raise StoreError if a store that was open has vanished, as with its volume. RocksDB would create an empty one."""
    if not any(os.path.exists(path / name) for name in ("CURRENT", "LOCK")):
        raise StoreError(f"cannot reopen {path}: its files are gone or unreadable. Check that its volume is mounted")


def opening_error(path: Path, error: Exception) -> StoreError:
    """Return the error to raise when RocksDB cannot open *path*."""
    mapped = store_error(error)
    if _LOCKED.search(str(error)):
        return in_use_error(path)
    if "No space left on device" in str(error) and count_inodes(path).are_exhausted:
        return StoreError(f"cannot open {path}: {EXHAUSTED}")
    if isinstance(mapped, CorruptRecordError) and is_io_error(error):
        return CorruptRecordError(
            f"{path} has a sector that cannot be read ({error}): check the disk, and start the node again. "
            "If the sector stays unreadable, replace the node (serve --replace)"
        )
    if isinstance(mapped, CorruptRecordError):
        return CorruptRecordError(
            f"{path} is corrupt and may lack acknowledged writes, so it is not opened ({error}): "
            "move it away, and replace the node (serve --replace). If it had the only copy, import a backup"
        )
    return type(mapped)(f"cannot open {path}: {error}")


def prepare(path: Path) -> None:
    """Refuse a directory with anything but a dynafast store, without changing it. The caller holds its `DirectoryLock`.

    A store that is not complete, because a crash interrupted its first opening, is accepted. The torn end of a WAL
    is cut off.
    """
    try:
        with rocksdb_lock(path):
            _check(path, {entry.name: entry.stat(follow_symlinks=False).st_size for entry in os.scandir(path)})
    except OSError as error:
        raise StoreError(f"cannot use {path}: {error.strerror}") from error


def _check(path: Path, sizes: dict[str, int]) -> None:
    foreign = sorted(name for name in sizes if not _OWN_FILE.fullmatch(name))
    has_data = any(size and _DATA_FILE.fullmatch(name) for name, size in sizes.items())
    if "CURRENT" not in sizes:
        if foreign:
            raise StoreFormatError(f"{path} holds {foreign[0]}, so it is not a store: choose an empty or new directory")
        if has_data:  # RocksDB would take this for a new database, and delete the files
            raise StoreFormatError(
                f"{path} holds data but its CURRENT file is missing: restore it, or choose another directory"
            )
        make_private(path)
        return
    try:
        tails = {name: check_log(path / name) for name in sizes if _LOG_FILE.fullmatch(name)}
        families = set(Rdict.list_cf(str(path)))
    except OSError as error:
        raise StoreError(f"cannot read {path}: {error.strerror}") from error
    except Exception as error:
        raise opening_error(path, error) from error
    if families != _FAMILIES and (has_data or not families < _FAMILIES):
        raise StoreFormatError(
            f"{path} has the column families {', '.join(sorted(families))}, but a store has "
            f"{', '.join(sorted(_FAMILIES))}: it belongs to another program or format, or its manifest is corrupt; "
            "choose another directory"
        )
    _check_logs(path, {int(name.removesuffix(".log")) for name in tails if name.endswith(".log")}, has_data=has_data)
    try:
        for name, tail in tails.items():
            if tail is not None and name.endswith(".log"):  # a manifest that is cut short could lose whole files
                os.truncate(path / name, tail)
    except OSError as error:
        raise StoreError(f"cannot truncate the torn tail of a WAL in {path}: {error.strerror}") from error


def _check_logs(path: Path, present: set[int], *, has_data: bool) -> None:
    """Raise CorruptRecordError if a WAL is missing. RocksDB replays those that it finds, and misses none."""
    missing = missing_logs(path, present)
    if has_data and not present:
        # RocksDB always keeps a WAL, even if no recent edit of the manifest names it.
        missing = missing or [0]
    if missing:
        files = " and ".join(f"an empty {number:06}.log" for number in missing)
        raise CorruptRecordError(
            f"a file of the write-ahead log (*.log) of {path} is missing, so acknowledged writes may be lost: put it "
            "back, or replace the node (serve --replace). If the node had stopped cleanly, or to save the rest of a "
            f"last copy, create {files} there"
        )
