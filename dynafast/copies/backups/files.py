"""The files of a repository: each backup is pages of states and a summary, and the index has the range of numbers.

May not: trust a file, whatever its checksums.
"""

import os
import re
import struct
from collections.abc import Iterator
from typing import Any, BinaryIO, NamedTuple

from dynafast._ext.states import StatePage
from dynafast.client.results import Version
from dynafast.copies.backups.repository import UnusableError, WrongDirectoryError
from dynafast.copies.blocks import read_block, write_block
from dynafast.copies.states import State
from dynafast.protocol import is_label
from dynafast.protocol.limits import KEY_MAX
from dynafast.protocol.standby import CURSOR_MAX

FAMILY = b"dynafast backup "
FORMAT = 2
MAGIC = FAMILY + b"%d\n" % FORMAT
INDEX = "index"
MARKER = ".unusable"
NUMBER_MAX = 99_999_999
TIME_MAX_MS = 1 << 47  # beyond the year 6000
PAGE_COUNT, PAGE_SIZE = 65_536, 2 * 1024 * 1024  # at most, unless a page has only one state
ID_SIZE = 16
_NAME = re.compile(r"([0-9]{8})\.backup")
OFFSET = struct.Struct(">Q")  # of the summary


class Summary(NamedTuple):
    """What a backup says of itself.

    Attributes:
        number: its place in the repository, from 1. A finished export has 1, and an unfinished one 0.
        id: random, and kept when the backup is merged into a full one.
        parent: the id of the backup that this one continues; None: it is full.
        cluster: the id of the cluster, in hex.
        prefix: that of the keys which it covers.
        time_ms: the cluster's time when it began, in Unix milliseconds.
        cursor: where the change feed continues; None: the cluster had no feed. See `archive` for an export.
        keys, deletions: how many of its states have values, and how many have none.
        lag_ms: how far a standby was behind its source then, or a primary region behind another that it did not await.
        pending_hints: whether it is incomplete: it may lack writes that were acknowledged before it began.
        region: it has only the ordinary keys, as this region had them; None: it is of the whole cluster.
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
    lag_ms: int | None = None
    pending_hints: bool = False
    region: str | None = None

    @property
    def data_ms(self) -> int:
        """The Unix time before which the backup has every acknowledged write, in milliseconds."""
        return self.time_ms - (self.lag_ms or 0)


def file_name(number: int) -> str:
    """Return the name of a backup's file."""
    return f"{number:08}.backup"


def marker_name(number: int) -> str:
    """Return the name of the empty file which says that the last attempt to read a backup has failed."""
    return f"{number:08}{MARKER}"


def number_of(name: str) -> int:
    """Return the number of the backup in a file; 0 if the name is not that of a backup."""
    return int(match[1]) if (match := _NAME.fullmatch(name)) else 0


def write_index(file: BinaryIO, first: int, last: int) -> None:
    """Write the numbers of the oldest and the newest backup."""
    file.write(MAGIC)
    write_block(file, {"first": first, "last": last})


def read_index(file: BinaryIO, path: str) -> tuple[int, int] | None:
    """Return the numbers of the oldest and the newest backup; None if the file is corrupt."""
    match read_block(file) if _has_magic(file, path) else None:
        case {"first": int(first), "last": int(last)} if 1 <= first <= max(1, last) and 0 <= last <= NUMBER_MAX:
            return first, last
    return None


class Writer:
    """Writes a backup to an empty file, which begins with *magic*.

    Attributes:
        keys, deletions, size: those of the file so far.
    """

    def __init__(self, file: BinaryIO, magic: bytes = MAGIC) -> None:
        self._file = file
        self.keys = self.deletions = 0
        self.size = file.write(magic)

    def write(self, page: StatePage) -> None:
        """Write states. Of two states of a key, the later counts."""
        for part in page.parts(PAGE_COUNT, PAGE_SIZE):
            self.size += write_block(self._file, part)
        self.keys += len(page) - page.deletions
        self.deletions += page.deletions

    def note(self, summary: Summary) -> Summary:
        """Write a summary with the counts so far, and return that."""
        summary = summary._replace(keys=self.keys, deletions=self.deletions)
        self.size += write_block(self._file, summary._asdict())
        return summary

    def finish(self, summary: Summary) -> Summary:
        """End the file, and return *summary* with the counts."""
        offset = self.size
        summary = self.note(summary)
        self.size += self._file.write(OFFSET.pack(offset))
        return summary


class Reader:
    """Reads a backup of any format. It raises UnusableError at the first sign that it is not as it was written."""

    def __init__(self, file: BinaryIO, path: str) -> None:
        self._file, self._path = file, path
        if _has_magic(file, path) and (size := file.seek(0, os.SEEK_END)) > len(MAGIC) + OFFSET.size:
            file.seek(size - OFFSET.size)
            (self._end,) = OFFSET.unpack(file.read(OFFSET.size))
            file.seek(min(self._end, size))
            summary = summary_in(read_block(file))
            if summary is not None and file.tell() == size - OFFSET.size:
                self.summary = summary
                return
        raise UnusableError(f"{path} is corrupt or truncated")

    def pages(self) -> Iterator[StatePage]:
        """Yield the states in the order of the file."""
        count, total = 0, self.summary.keys + self.summary.deletions
        self._file.seek(len(MAGIC))
        while (offset := self._file.tell()) < self._end:
            try:
                block = read_block(self._file)
                page = block if isinstance(block, StatePage) else StatePage.of(_states(block))
            except (ValueError, TypeError, OverflowError) as error:
                raise UnusableError(f"{self._path} is corrupt at byte {offset:,}") from error
            count += len(block)  # in format 1, a block may have a key twice
            yield page
        if count != total or offset != self._end:
            raise UnusableError(f"{self._path} is corrupt: it has {count:,} of {total:,} keys")


def _has_magic(file: BinaryIO, path: str) -> bool:
    """Return whether a file begins with its format. Raises WrongDirectoryError if it has a later one."""
    match = re.fullmatch(FAMILY + rb"([1-9][0-9]*)\n", file.readline(len(MAGIC) + 8))
    if (version := int(match[1]) if match else 0) > FORMAT:
        raise WrongDirectoryError(f"{path} has backup format {version}: install a later release of dynafast")
    return version > 0


def summary_in(fields: Any) -> Summary | None:
    """Return the summary in a block's item; None if it has none."""
    match Summary._make(map(fields.get, Summary._fields)) if isinstance(fields, dict) else None:
        case Summary(
            int(), bytes(), None | bytes(), str(), bytes(), int(), None | bytes(), int(), int(), None | int()
        ) as found if re.fullmatch("[0-9a-f]{1,64}", found.cluster) and min(found.keys, found.deletions) >= 0:
            has_time = 0 <= found.data_ms <= found.time_ms < TIME_MAX_MS
            if has_time and _is_small(found) and (found.region is None or is_label(found.region)):
                return found._replace(pending_hints=bool(found.pending_hints))
    return None


def _is_small(summary: Summary) -> bool:
    """Whether a summary is within its limits. Commands keep those of all backups in memory."""
    has_ids = max(len(summary.id), len(summary.parent or b"")) <= ID_SIZE
    return has_ids and len(summary.prefix) <= KEY_MAX and len(summary.cursor or b"") <= CURSOR_MAX


def _states(block: Any) -> Iterator[State]:
    """Yield the states in a block of format 1. `StatePage.of` checks the rest."""
    if not isinstance(block, list):
        raise TypeError("the block is corrupt")
    for key, values, version, fence, collection in block:
        versions = [Version(0, 0, time, b"", value, end) for time, value, end in values]
        if not all(type(one.value) is bytes and type(one.time) is type(one.end) is int for one in versions):
            raise TypeError("a value is malformed")
        yield State(key, versions, version, fence, collection)
