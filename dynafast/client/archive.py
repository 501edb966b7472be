"""The file that ``dynafast export`` writes: all records of a cluster, in blocks that can each be checked.

Layout: `MAGIC`, then blocks. A block is `MARK`, the length of its payload (4 bytes, big-endian), the XXH3-64 of its
payload (8 bytes), and the payload: a CBOR item, compressed with zlib. The first item is a map with the `Header`. All
others are ``[rows, cursor]``; a row is ``[key, [[actor, counter, time, write id, value, end], ...], context]``. The
block whose cursor is null is the last one.

A cursor says where a scan goes on. So an export that was interrupted is continued behind its last whole block. A reader
that meets a damaged block looks for the next `MARK`, and so loses only what is damaged.

Does: write and read such files. May not: ask a node.
"""

import struct
import zlib
from collections.abc import Iterator, Sequence
from typing import Any, BinaryIO, NamedTuple

import xxhash

from dynafast._ext.codec import dumps, loads
from dynafast.client.results import GetResult, Version
from dynafast.errors import ExportFileError

MAGIC = b"dynafast export 1\n"
MARK = b"\xffDFBLOCK"
LEVEL = 1  # of zlib: a higher one takes much longer and saves little
SEARCH_SIZE = 1 << 20
BLOCK_MAX = 1 << 28  # bytes; a length above that is damage
AFTER_A_GAP = b"gap"  # in place of each cursor but the last, once the export has skipped unreadable keys

_HEAD = struct.Struct(f">{len(MARK)}sIQ")


class Header(NamedTuple):
    """Where an export comes from.

    Attributes:
        cluster: the id of the cluster, in hex.
        prefix: all keys begin with it.
        time_ms: when the export began, in Unix milliseconds.
    """

    cluster: str
    prefix: bytes
    time_ms: int


class Row(NamedTuple):
    """One key with its versions, the oldest first, and the context that they had."""

    key: bytes
    versions: tuple[Version, ...]
    context: bytes | None


def write_block(file: BinaryIO, item: object) -> None:
    """Write an item as one block. The files of ``dynafast backup`` consist of such blocks too."""
    payload = zlib.compress(dumps(item), LEVEL)
    file.write(_HEAD.pack(MARK, len(payload), xxhash.xxh3_64_intdigest(payload)))
    file.write(payload)


def read_block(file: BinaryIO) -> Any:
    """Return the item of the next block; None if it is corrupt or there is none."""
    head = file.read(_HEAD.size)
    if len(head) < _HEAD.size:
        return None
    mark, size, checksum = _HEAD.unpack(head)
    if mark != MARK or size > BLOCK_MAX:
        return None
    payload = file.read(size)
    if len(payload) < size or xxhash.xxh3_64_intdigest(payload) != checksum:
        return None
    return loads(zlib.decompress(payload))


class ArchiveWriter:
    """Writes an export to *file*, which must be open for writing in binary mode."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def begin(self, header: Header) -> None:
        """Write the beginning of a new file."""
        self._file.write(MAGIC)
        write_block(self._file, header._asdict())

    def write(self, page: Sequence[tuple[bytes, GetResult]], cursor: bytes | None) -> None:
        """Write one page of a scan, and the cursor behind it. Flush it, so that an interruption loses nothing."""
        write_block(self._file, [[[key, it.versions, it.context] for key, it in page], cursor])
        self._file.flush()


class ArchiveReader:
    """Reads an export from *file*, which must be open for reading in binary mode and allow to seek.

    Attributes:
        header: where the export comes from; None if the beginning is damaged.
        cursor: the cursor behind the last block that was read; None before the first, and after the last one.
        complete: whether the last block was read.
        damaged: how many damaged places between whole blocks were skipped.
        has_gaps: whether the blocks read so far say that the export has skipped unreadable keys.

    Raises:
        ExportFileError: the file is no export.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.cursor: bytes | None = None
        self.complete = False
        self.damaged = 0
        self.has_gaps = False
        if file.read(len(MAGIC)) != MAGIC:
            raise ExportFileError("the file is not a dynafast export")
        self.header: Header | None = None
        try:
            self.header = Header(**read_block(self._file))
        except TypeError:
            file.seek(len(MAGIC))  # `pages` skips what is damaged

    def pages(self) -> Iterator[list[Row]]:
        """Yield the rows of each block that is whole, and skip damage."""
        skipped = False
        while not self.complete:
            start = self._file.tell()
            item = read_block(self._file)
            if item is None:
                if not self._find_mark(start):
                    return
                skipped = True
                continue
            self.damaged += skipped
            skipped = False
            rows, self.cursor = item
            self.complete = self.cursor is None
            self.has_gaps |= self.cursor == AFTER_A_GAP
            yield [Row(key, tuple(Version(*version) for version in versions), it) for key, versions, it in rows]

    def _find_mark(self, start: int) -> bool:
        """Go to the next `MARK` behind the damaged place at *start*; return False if the file has none."""
        self._file.seek(start + 1)
        kept = b""
        while data := self._file.read(SEARCH_SIZE):
            data = kept + data
            at = data.find(MARK)
            if at >= 0:
                self._file.seek(at - len(data), 1)
                return True
            kept = data[-len(MARK) :]
        return False
