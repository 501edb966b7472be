"""The file that ``dynafast export`` writes: all records of a cluster, in blocks that can each be checked.

Layout: `MAGIC`, then `blocks` with a CBOR item each. The first item is a map with the `Header`. All others are
``[rows, cursor]``; a row is ``[key, [[actor, counter, time, write id, value, end], ...], context]``. An atomic key has
no context, and has its fencing token in that place, if any. Only with a token can a row lack versions.
The block whose cursor is null is the last one.

A cursor says where a scan continues. So an interrupted export is resumed behind its last whole block. A reader
that meets a corrupt block looks for the next `MARK`, and so loses only what is corrupt.

Does: write and read such files. May not: ask a node.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Any, BinaryIO, NamedTuple

from dynafast.client.results import Version
from dynafast.copies.blocks import MARK, read_block, write_block
from dynafast.copies.states import State, exported_state
from dynafast.errors import ExportFileError
from dynafast.protocol import ATOMIC_PREFIX, is_uint

MAGIC = b"dynafast export 1\n"
SEARCH_SIZE = 1 << 20
# Once an export has skipped unreadable keys, this takes the place of each cursor but the last. An export that is
# incomplete for another reason has it in one empty block.
AFTER_A_GAP = b"gap"
GAPS_TEXT = "the export was incomplete when it was written, as its command has reported: export again"
_is_hex = re.compile("([0-9a-f]{2})+").fullmatch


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
    """One key with its versions, the oldest first, the context that they had, and its fencing token."""

    key: bytes
    versions: tuple[Version, ...]
    context: bytes | None
    fence: int = 0

    def state(self) -> State:
        """Return the key's state."""
        return exported_state(self.key, self.versions)._replace(fence=self.fence)


class ArchiveWriter:
    """Writes an export to *file*, which must be open for writing in binary mode."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def begin(self, header: Header) -> None:
        """Write the beginning of a new file."""
        self._file.write(MAGIC)
        write_block(self._file, header._asdict())

    def write(self, page: Sequence[Row], cursor: bytes | None) -> None:
        """Write one page of a scan, and the cursor behind it. Flush it, so that an interruption loses nothing."""
        rows = [[row.key, row.versions, row.fence or row.context] for row in page]
        write_block(self._file, [rows, cursor])
        self._file.flush()


class ArchiveReader:
    """Reads an export from *file*, which must be open for reading in binary mode and allow to seek.

    Attributes:
        header: where the export comes from; None if the beginning is corrupt.
        cursor: the cursor behind the last block that was read; None before the first, and after the last one.
        complete: whether the last block was read.
        corrupt: how many corrupt places between whole blocks were skipped.
        has_gaps: whether the blocks read so far say that the export may lack keys or writes.

    Raises:
        ExportFileError: the file is no export.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.cursor: bytes | None = None
        self.complete = False
        self.corrupt = 0
        self.has_gaps = False
        if file.read(len(MAGIC)) != MAGIC:
            raise ExportFileError("the file is not a dynafast export")
        self.header: Header | None = None
        match read_block(file):
            case {"cluster": str(id), "prefix": bytes(prefix), "time_ms": int(time_ms)} if _is_hex(id):
                self.header = Header(id, prefix, time_ms)
            case _:
                file.seek(len(MAGIC))  # `pages` skips what is corrupt

    def pages(self) -> Iterator[list[Row]]:
        """Yield the rows of each block that is whole, and skip the others."""
        skipped = False
        while not self.complete:
            start = self._file.tell()
            item = _page(read_block(self._file))
            if item is None:
                if not self._find_mark(start):
                    return
                skipped = True
                continue
            self.corrupt += skipped
            skipped = False
            rows, self.cursor = item
            self.complete = self.cursor is None
            self.has_gaps |= self.cursor == AFTER_A_GAP
            yield rows

    def _find_mark(self, start: int) -> bool:
        """Go to the next `MARK` behind the corrupt place at *start*; return False if the file has none."""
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


def _page(item: object) -> tuple[list[Row], bytes | None] | None:
    """Return the rows and the cursor in a block's item; None if it is malformed."""
    match item:
        case [[*rows], None | bytes() as cursor]:
            try:
                return list(map(_row, rows)), cursor
            except TypeError, ValueError:
                pass
    return None


def _row(fields: Any) -> Row:
    key, listed, extra = fields
    versions = tuple([Version(*version) for version in listed])
    is_valid = type(key) is bytes and key and (extra is None or type(extra) is bytes or is_uint(extra))
    if not (versions or (is_valid and is_uint(extra) and key.startswith(ATOMIC_PREFIX))):
        raise ValueError("the row has neither a value nor a fencing token")
    if not is_valid or not all(
        type(one.value) is type(one.write_id) is bytes and is_uint(one.time) and is_uint(one.end) for one in versions
    ):
        raise ValueError("the row is malformed")
    return Row(key, versions, None, extra) if type(extra) is int else Row(key, versions, extra)
