"""Creates a data directory, and keeps every other process out of it."""

import fcntl
import os
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dynafast.errors import StoreError, StoreFormatError

PRIVATE = 0o700


class DirectoryLock:
    """An exclusive lock on the directory *path*, which is created if it does not exist. Take it before reading there.

    It is an ``flock`` on the directory itself, so it adds no file, and excludes a second opener in this process too.

    Raises:
        StoreFormatError: the directory is in use, or *path* is no directory.
        StoreError: it cannot be created or opened.
    """

    def __init__(self, path: Path) -> None:
        try:
            make_directory(path)
            descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        except FileNotFoundError as error:  # as in /proc
            raise StoreError(f"cannot create {path}: choose another directory") from error
        except (FileExistsError, NotADirectoryError) as error:
            raise StoreFormatError(f"{path} is not a directory: choose another") from error
        except OSError as error:
            raise StoreError(f"cannot use {path}: {error.strerror}") from error
        self._descriptor = descriptor
        self._close = weakref.finalize(self, os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            self.release()
            raise in_use_error(path) from error
        except OSError:  # the file system cannot lock a directory, which leaves RocksDB's lock
            return

    def is_on(self, path: Path) -> bool:
        """Return whether *path* leads to the locked directory. Raises OSError if it leads nowhere."""
        return os.path.samestat(path.stat(), os.fstat(self._descriptor))

    def release(self) -> None:
        """Let others open the directory. Releasing twice is no error."""
        self._close()


@contextmanager
def rocksdb_lock(path: Path) -> Iterator[None]:
    """Hold RocksDB's own lock on *path*, the only one that RocksDB's tools take.

    The database must not be open in this process: closing any descriptor of a file drops the process's lock on it.

    Raises:
        StoreFormatError: another process holds it.
        OSError: the lock file cannot be opened.
    """
    if not (path / "LOCK").exists():
        yield
        return
    with (path / "LOCK").open("r+b") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except (BlockingIOError, PermissionError) as error:
            raise in_use_error(path) from error
        yield


def in_use_error(path: Path) -> StoreFormatError:
    """Return the error for a directory that somebody else has locked."""
    return StoreFormatError(f"{path} is open in another process: stop that one, or choose another directory")


def make_private(path: Path) -> None:
    """Close an existing directory to other users, when it becomes a data directory."""
    with suppress(OSError):  # such as a volume that belongs to root, and that the node may use through its group
        path.chmod(PRIVATE)


def make_directory(path: Path, mode: int = PRIVATE) -> None:
    """Create *path* with *mode*, and its missing parents, and sync their names to disk. Raises OSError."""
    if path.exists():
        return
    make_directory(path.parent, 0o777)
    path.mkdir(mode, exist_ok=True)
    sync_directory(path.parent)


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
