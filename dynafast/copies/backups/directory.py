"""A directory as a repository. A file gets its name only once it is complete and synced."""

import errno
import fcntl
import os
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from io import BytesIO
from pathlib import Path
from typing import IO, Any, BinaryIO

from dynafast.copies.backups.files import FAMILY, INDEX, number_of
from dynafast.system.files import private
from dynafast.system.mounts import check_mounted, remember_mounts

LOCK, PARTIAL = "lock", ".partial"
_UNFINISHED = re.compile(rf"({INDEX}|[0-9]{{8}}\.backup)\{PARTIAL}")


class Directory:
    """See `Repository`. What it creates is for its owner only."""

    def __init__(self, path: Path) -> None:
        self.location, self._path = str(path), path

    def sizes(self) -> dict[str, int]:
        """See `Repository.sizes`. The lock and unfinished files are left out."""
        sizes = {}
        for path in self._path.iterdir():
            if path.name not in (LOCK, "lost+found") and not _UNFINISHED.fullmatch(path.name):
                with suppress(FileNotFoundError):
                    sizes[path.name] = path.stat().st_size
        return sizes

    def open(self, name: str) -> BinaryIO:
        """See `Repository.open`."""
        return (self._path / name).open("rb")

    @contextmanager
    def replacing(self, name: str, size: int = 0) -> Iterator[BinaryIO]:  # noqa: ARG002 - only buckets need it
        """See `Repository.replacing`."""
        path = self._path / name
        if name != INDEX or not path.exists():
            with self._renamed(path) as file:
                yield file
            return
        yield (index := BytesIO())
        try:
            with self._renamed(path) as file:
                file.write(index.getvalue())
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            with path.open("r+b") as file:  # one sector, in place: a prune must work on a full disk
                file.write(index.getvalue())
                sync_file(file)

    @contextmanager
    def _renamed(self, path: Path) -> Iterator[BinaryIO]:
        unfinished = path.with_name(path.name + PARTIAL)
        try:
            with open(unfinished, "wb", opener=private) as file:
                yield file
                sync_file(file)
            unfinished.replace(path)
        finally:
            unfinished.unlink(missing_ok=True)
        sync_directory(self._path)

    def delete(self, name: str) -> None:
        """See `Repository.delete`."""
        (self._path / name).unlink()

    def create(self) -> None:
        """See `Repository.create`. It begins no series in the place of a volume that is not mounted."""
        if not (self._path.is_dir() and any(map(number_of, self.sizes()))):
            check_mounted(self._path)
        remember_mounts(self._path)
        if not self._path.exists():
            self._path.mkdir(0o700, parents=True, exist_ok=True)
            sync_directory(self._path.parent)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """See `Repository.writing`."""
        with _flocked(self._path / LOCK, os.O_WRONLY | os.O_CREAT, fcntl.LOCK_EX | fcntl.LOCK_NB):
            for path in self._path.iterdir():
                if _UNFINISHED.fullmatch(path.name):
                    path.unlink()
            yield

    def reading(self) -> AbstractContextManager[None]:
        """See `Repository.reading`."""
        return _flocked(self._path, os.O_RDONLY | os.O_DIRECTORY, fcntl.LOCK_SH)

    def without_readers(self) -> AbstractContextManager[None]:
        """See `Repository.without_readers`."""
        return _flocked(self._path, os.O_RDONLY | os.O_DIRECTORY, fcntl.LOCK_EX | fcntl.LOCK_NB)


def restore_advice(path: Path) -> str | None:
    """Return how to restore a directory of backups, or one of its files; None if *path* is neither."""
    if _is_backup(path):
        option = f", and add --to {number}" if (number := number_of(path.name)) else ""
        return f"{str(path)!r} is one file of a backup: give its directory to dynafast restore{option}"
    if _is_backup(path / INDEX):
        return f"{str(path)!r} is a directory of backups: use dynafast restore"
    return None


def _is_backup(path: Path) -> bool:
    with suppress(OSError):
        if path.is_file():  # reading from a pipe would consume it
            with path.open("rb") as file:
                return file.read(len(FAMILY)) == FAMILY
    return False


def sync_file(file: IO[Any]) -> None:
    """Make what was written to a file durable."""
    file.flush()
    os.fsync(file.fileno())


def sync_directory(path: Path) -> None:
    """Make the names in a directory durable. Some network and FUSE file systems cannot, and leave it to the server."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOSYS):
            raise
    finally:
        os.close(descriptor)


@contextmanager
def _flocked(path: Path, flags: int, how: int) -> Iterator[None]:
    descriptor = private(path, flags)
    try:
        fcntl.flock(descriptor, how)
        yield
    finally:
        os.close(descriptor)
