"""A directory of backups: numbered files, each full or an increment of the one before, and an index of their range.

A file gets its name only once it is complete and synced. The index tells a missing first or last file from one that
never existed.
"""

import errno
import fcntl
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, NamedTuple

from dynafast.cli.backups.files import (
    MAGIC,
    BackupError,
    Summary,
    UnusableError,
    WrongDirectoryError,
    is_backup,
    read_magic,
    read_states,
    read_summary,
)
from dynafast.client.archive import read_block, write_block

INDEX, LOCK, PARTIAL = "index", "lock", ".partial"
_FULL = (errno.ENOSPC, errno.EDQUOT)
_NAME = re.compile(r"([0-9]{8})\.backup")


class Entry(NamedTuple):
    """One backup of a listing, or the last of a run of missing ones.

    Attributes:
        summary: None if it cannot be read.
        size: bytes of its file.
        problem: why it cannot be restored.
    """

    number: int
    summary: Summary | None
    size: int
    problem: str | None


class Directory:
    """The backups at a path. Use it only within `reading` or `writing`.

    Attributes:
        first, last: the numbers of the oldest and the newest backup; *last* is 0 if there is none.
        problem: why the index cannot be read. Then the range is that of the files.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.first, self.last = 1, 0
        self.problem: str | None = None

    def file(self, number: int) -> Path:
        """Return the path of a backup."""
        return self.path / f"{number:08}.backup"

    def numbers(self) -> list[int]:
        """Return the numbers of all files, in order."""
        return sorted(int(match[1]) for path in self.path.iterdir() if (match := _NAME.fullmatch(path.name)))

    # ---- locks

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Keep a prune from replacing or deleting files. This needs no right to write."""
        with self._flocked(fcntl.LOCK_SH):
            self._load()
            if not self.last:
                raise self._no_backups()
            yield

    @contextmanager
    def writing(self, *, create: bool) -> Iterator[None]:
        """Be the only writer, and remove what an interrupted one has left."""
        try:
            if create and not self.path.exists():
                self.path.mkdir(parents=True, exist_ok=True)
                _sync(self.path.parent)
            self._check_is_ours(create=create)
            lock = (self.path / LOCK).open("ab")
        except OSError as error:
            raise WrongDirectoryError(f"{self.path} cannot be used: {error.strerror or error}") from error
        with lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                self._load()
                for path in self.path.glob(f"*{PARTIAL}"):
                    if _is_ours(path.name):
                        path.unlink()
                yield
            except BlockingIOError:
                raise BackupError(f"another backup or prune is writing to {self.path}: wait for it to end") from None
            except OSError as error:
                remedy = ". Free some space; a prune may need room for one full backup" * (error.errno in _FULL)
                cause = error.strerror or error
                raise BackupError(
                    f"{self.path} cannot be written: {cause}. The earlier backups are unharmed{remedy}"
                ) from error

    @contextmanager
    def without_readers(self) -> Iterator[None]:
        """Keep readers waiting. Raises BackupError if there is one."""
        with self._flocked(fcntl.LOCK_EX | fcntl.LOCK_NB):
            yield

    @contextmanager
    def _flocked(self, how: int) -> Iterator[None]:
        try:
            descriptor = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            raise WrongDirectoryError(f"{self.path} cannot be read: {error.strerror or error}") from error
        try:
            try:
                fcntl.flock(descriptor, how)
            except BlockingIOError:
                raise BackupError(f"a restore or a verification is reading {self.path}: prune later") from None
            yield
        finally:
            os.close(descriptor)

    def _check_is_ours(self, *, create: bool) -> None:
        if self.numbers():
            return
        if not create:
            raise self._no_backups()
        for path in self.path.iterdir():
            if not (_is_ours(path.name) or path.name.startswith(".") or path.name == "lost+found"):
                raise WrongDirectoryError(f"{self.path} has other files, and no backup: name a new or empty directory")

    def _no_backups(self) -> BackupError:
        return WrongDirectoryError(f"{self.path} has no backup: name a directory that dynafast backup has written")

    # ---- the index

    def _load(self) -> None:
        path, numbers, fields = self.path / INDEX, self.numbers(), None
        with suppress(OSError), path.open("rb") as file:
            fields = read_block(file) if read_magic(file, path) else None
        self.first, self.last, self.problem = min(numbers, default=1), max(numbers, default=0), None
        if isinstance(fields, dict):
            self.first, self.last = fields["first"], max(fields["last"], self.last)  # a crash may precede its update
        elif numbers:
            self.problem = f"{path} is missing or corrupt, so the newest backups may be missing unnoticed"

    def set_range(self, first: int, last: int) -> None:
        """Store the index."""

        def write(file: BinaryIO) -> None:
            file.write(MAGIC)
            write_block(file, {"first": first, "last": last})

        try:
            with self.replacing(self.path / INDEX) as file:
                write(file)
        except OSError as error:
            if error.errno not in _FULL or not self.last or self.problem:
                raise
            with (self.path / INDEX).open("r+b") as file:  # one sector, in place: a prune must work on a full disk
                write(file)
                _flush(file)
        self.first, self.last, self.problem = first, last, None

    @contextmanager
    def replacing(self, path: Path) -> Iterator[BinaryIO]:
        """Yield a new file, which takes the place of *path* durably unless the block fails."""
        unfinished = path.with_name(path.name + PARTIAL)
        try:
            with unfinished.open("wb") as file:
                yield file
                _flush(file)
            unfinished.replace(path)
        finally:
            unfinished.unlink(missing_ok=True)
        _sync(self.path)

    # ---- chains

    def summary(self, number: int) -> Summary:
        """Return the summary of a backup. Raises BackupError."""
        summary = read_summary(self.file(number))
        if summary.number != number:
            raise UnusableError(f"{self.file(number)} holds backup {summary.number}: it has been renamed")
        return summary

    def chain(self, number: int) -> list[Summary]:
        """Return what it takes to restore a backup: a full one, then increments. Raises BackupError."""
        chain = [self.summary(number)]
        while chain[-1].parent is not None:
            chain.append(self.summary(chain[-1].number - 1))
            if problem := self._mismatch(chain[-2], chain[-1]):
                raise UnusableError(problem)
        return chain[::-1]

    def _mismatch(self, increment: Summary, before: Summary | None) -> str | None:
        if before is not None and before.id == increment.parent:
            return None
        return f"{self.file(increment.number - 1)} is not the backup that {self.file(increment.number).name} continues"

    def entries(self, verified: Callable[[], None] | None = None) -> list[Entry]:
        """List all backups. With *verified*, read their states too, and call it for each."""
        entries: list[Entry] = []
        expected = self.first
        for number in [*(number for number in self.numbers() if number >= self.first), self.last + 1]:
            if number == expected + 1:
                entries.append(Entry(expected, None, 0, f"{self.file(expected)} is missing"))
            elif number > expected:
                entries.append(Entry(number - 1, None, 0, f"backups {expected} to {number - 1} are missing"))
            if number <= self.last:
                entries.append(self._entry(number, entries[-1] if entries else None, verified))
            expected = number + 1
        return entries

    def _entry(self, number: int, before: Entry | None, verified: Callable[[], None] | None) -> Entry:
        summary, size = None, 0
        try:
            summary, size = self.summary(number), self.file(number).stat().st_size
            if verified is not None:
                for _ in read_states(self.file(number)):
                    verified()
        except BackupError as error:
            return Entry(number, summary, size, str(error))
        if summary.parent is None:
            return Entry(number, summary, size, None)
        if before is None:
            return Entry(number, summary, size, f"{self.file(number - 1)} is missing")
        return Entry(number, summary, size, before.problem or self._mismatch(summary, before.summary))


def restore_advice(path: Path) -> str | None:
    """Return how to restore a directory of backups, or one of its files; None if *path* is neither."""
    if is_backup(path):
        match = _NAME.fullmatch(path.name)
        number = f", and add --to {int(match[1])}" if match else ""
        return f"{str(path)!r} is one file of a backup: give its directory to dynafast restore{number}"
    if is_backup(path / INDEX):
        return f"{str(path)!r} is a directory of backups: use dynafast restore"
    return None


def _is_ours(name: str) -> bool:
    name = name.removesuffix(PARTIAL)
    return name in (INDEX, LOCK) or _NAME.fullmatch(name) is not None


def _flush(file: BinaryIO) -> None:
    file.flush()
    os.fsync(file.fileno())


def _sync(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
