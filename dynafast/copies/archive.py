"""Reads the file that ``dynafast export`` writes, which is a full backup that can be continued and salvaged.

It has the pages and the summary of a backup (`backups.files`) behind `MAGIC`. In addition, a preliminary summary
stands at the beginning and behind each page, with the cursor from which an interrupted export continues. A reader that
meets a corrupt block looks for the next `MARK`, and so loses only what is corrupt.

Format 1, which releases before 0.7.0 wrote, begins with a map of ``cluster``, ``prefix`` and ``time_ms``. Its other
blocks are ``[rows, cursor]``, and the last cursor is null. A row is ``[key, versions, context or fencing token]``.

May not: ask a node, or trust a file.
"""

from collections.abc import Iterator
from typing import Any, BinaryIO

from dynafast._ext.states import StatePage
from dynafast.client.calls.restore import exported_state
from dynafast.client.results import Version
from dynafast.copies.backups.files import OFFSET, Summary, summary_in
from dynafast.copies.blocks import MARK, read_block
from dynafast.errors import ExportFileError

FAMILY = b"dynafast export "
MAGIC = FAMILY + b"2\n"
SEARCH_SIZE = 1 << 20
GAPS_TEXT = "the export was incomplete when it was written, as its command has reported: export again"
_MAGIC_1 = FAMILY + b"1\n"
_GAP_1 = b"gap"  # the cursor by which format 1 says that it is incomplete


class ArchiveReader:
    """Reads an export from *file*, which must be open for reading in binary mode and allow to seek.

    Attributes:
        header: the first summary, which says where the export comes from; None if the beginning is corrupt.
        summary: the last one that was read; None in format 1.
        complete: whether the end was read.
        corrupt: how many corrupt places between whole blocks were skipped.
        has_gaps: whether the blocks read so far say that the export may lack keys or writes.

    Raises:
        ExportFileError: the file is no export, or has a later format.
    """

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.complete = False
        self.corrupt = 0
        self.has_gaps = False
        if (magic := file.read(len(MAGIC))) not in (MAGIC, _MAGIC_1):
            cause = "needs a later release of dynafast" if magic.startswith(FAMILY) else "is not a dynafast export"
            raise ExportFileError(f"the file {cause}")
        block = read_block(file)
        if magic == _MAGIC_1 and isinstance(block, dict):
            block |= {"number": 0, "id": b"", "keys": 0, "deletions": 0}
        self.header = summary_in(block)
        self.summary = self.header if magic == MAGIC else None
        if self.header is None:
            file.seek(len(MAGIC))  # `pages` skips what is corrupt

    def pages(self) -> Iterator[StatePage]:
        """Yield the states of each block that is whole, and skip the others. A summary yields an empty page."""
        is_skipping = False
        count = 0
        while not self.complete:
            start = self._file.tell()
            if (page := self._take(read_block(self._file))) is not None:
                self.corrupt += is_skipping
                count += len(page)
                yield page
            elif not self._find_mark(start):
                return
            is_skipping = page is None

        # Whole blocks may have been cut out.
        if self.summary is not None and count != self.summary.keys + self.summary.deletions:
            self.corrupt = max(1, self.corrupt)

    def _take(self, block: Any) -> StatePage | None:
        """Note what a block says of the export, and return its states; None if it is malformed."""
        match summary_in(block) or block:
            case StatePage() as page:
                return page
            case Summary() as summary if not summary.number or len(self._file.read(OFFSET.size)) == OFFSET.size:
                self.summary = summary
                self.complete = summary.number > 0
                self.has_gaps |= summary.pending_hints
                return StatePage()
            case [[*rows], None | bytes() as cursor] if (states := _page_of_rows(rows)) is not None:
                self.complete = cursor is None
                self.has_gaps |= cursor == _GAP_1
                return states
        return None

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


def _page_of_rows(rows: list[Any]) -> StatePage | None:
    """Return the states in a block of format 1; None if it is malformed. Only with a fence can a row lack versions."""
    try:
        states = [
            exported_state(key, [Version(*version) for version in versions], extra if type(extra) is int else 0)
            for key, versions, extra in rows
        ]
        return StatePage.of(states).current(0) if all(state.versions or state.fence for state in states) else None
    except AttributeError, OverflowError, TypeError, ValueError:
        return None
