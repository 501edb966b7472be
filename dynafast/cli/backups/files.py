"""One backup's file: the blocks of an export, with states that include deletions, and a summary at the end."""

import os
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from dynafast import DynafastError, Version
from dynafast.client.archive import read_block, write_block
from dynafast.client.calls import batches
from dynafast.client.calls.apply import State
from dynafast.client.feed import Change

FAMILY = b"dynafast backup "
MAGIC = FAMILY + b"1\n"
_OFFSET = struct.Struct(">Q")  # of the summary


class BackupError(DynafastError):
    """A backup cannot be written, read or restored."""


class UnusableError(BackupError):
    """A file that a backup needs is missing, corrupt or out of place."""


class WrongDirectoryError(BackupError):
    """The directory is not for these backups, so trying again is no use."""


class Summary(NamedTuple):
    """What a backup says of itself.

    Attributes:
        number: its place in the directory, from 1.
        id: random, and kept when the backup is merged into a full one.
        parent: the id of the backup that this one continues; None: it is full.
        cluster: the id of the cluster, in hex.
        prefix: that of the keys which it covers.
        time_ms: the cluster's time when it began, in Unix milliseconds. It has every write acknowledged before.
        cursor: where the change feed continues; None: the cluster had no feed.
        keys, deletions: how many of its states have values, and how many have none.
    """

    number: int
    id: bytes
    parent: bytes | None
    cluster: str
    prefix: bytes
    time_ms: int
    cursor: bytes | None = None
    keys: int = 0
    deletions: int = 0


class Writer:
    """Writes a backup to an empty file."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.keys = self.deletions = 0
        file.write(MAGIC)

    def write(self, states: Iterable[State | Change]) -> None:
        """Write states. Of two states of a key, the later counts."""
        for batch, _ in batches(states, values_of):
            write_block(self._file, [_row(state) for state in batch])
            deletions = sum(not state.versions for state in batch)
            self.keys, self.deletions = self.keys + len(batch) - deletions, self.deletions + deletions

    def finish(self, summary: Summary) -> Summary:
        """End the file, and return *summary* with the counts."""
        summary, offset = summary._replace(keys=self.keys, deletions=self.deletions), self._file.tell()
        write_block(self._file, summary._asdict())
        self._file.write(_OFFSET.pack(offset))
        return summary


def values_of(state: State | Change) -> list[bytes]:
    """Return the values of a state."""
    return [version.value for version in state.versions]


def _row(state: State | Change) -> list[object]:
    versions = [[version.time, version.value, version.end] for version in state.versions]
    return [state.stored_key, versions, state.version, state.fence, state.collection]


def _state(row: list[Any]) -> State:
    key, versions, *atomic = row
    return State(key, [Version(0, 0, time, b"", value, end) for time, value, end in versions], *atomic)


def read_magic(file: BinaryIO, path: Path) -> bool:
    """Return whether a file begins with `MAGIC`. Raises WrongDirectoryError if it has a later format."""
    line = file.readline(len(MAGIC) + 8)
    version = line.removeprefix(FAMILY).removesuffix(b"\n")
    if line.startswith(FAMILY) and version.isdigit() and int(version) > 1:
        raise WrongDirectoryError(f"{path} has backup format {int(version)}: install a later release of dynafast")
    return line == MAGIC


def is_backup(path: Path) -> bool:
    """Whether a path is a regular file that ``dynafast backup`` has written."""
    with suppress(OSError):
        if path.is_file():  # reading from a pipe would consume it
            with path.open("rb") as file:
                return file.read(len(FAMILY)) == FAMILY
    return False


def _open(file: BinaryIO, path: Path) -> tuple[Summary, int]:
    """Return the summary of a file, and its offset."""
    if read_magic(file, path) and (size := file.seek(0, os.SEEK_END)) > len(MAGIC) + _OFFSET.size:
        file.seek(size - _OFFSET.size)
        (offset,) = _OFFSET.unpack(file.read())
        file.seek(min(offset, size))
        fields = read_block(file)
        if isinstance(fields, dict) and file.tell() == size - _OFFSET.size:
            return Summary(*(fields[name] for name in Summary._fields)), offset
    raise UnusableError(f"{path} is corrupt or truncated")


def read_summary(path: Path) -> Summary:
    """Return the summary of a file, without checking its states. Raises BackupError."""
    try:
        with path.open("rb") as file:
            return _open(file, path)[0]
    except OSError as error:
        raise _unreadable(path, error) from error


def read_states(path: Path) -> Iterator[State]:
    """Yield the states of a file. Raises BackupError at the first sign that it is not as it was written."""
    try:
        with path.open("rb") as file:
            summary, end = _open(file, path)
            count = 0
            file.seek(len(MAGIC))
            while (offset := file.tell()) < end:
                if not isinstance(rows := read_block(file), list):
                    raise UnusableError(f"{path} is corrupt at byte {offset:,}")
                count += len(rows)
                yield from map(_state, rows)
    except OSError as error:
        raise _unreadable(path, error) from error
    if count != summary.keys + summary.deletions:
        raise UnusableError(f"{path} is corrupt: it has {count:,} of {summary.keys + summary.deletions:,} keys")


def _unreadable(path: Path, error: OSError) -> BackupError:
    if isinstance(error, FileNotFoundError):
        return UnusableError(f"{path} is missing")
    return UnusableError(f"{path} cannot be read: {error.strerror or error}")
