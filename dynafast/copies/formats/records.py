"""Splits delimited text into rows of cells, in the dialects that spreadsheets and databases write."""

import csv
import re
from collections.abc import Generator, Iterator
from enum import StrEnum
from typing import TextIO

from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.errors import BadRequestError

# A row may have so many characters, where each delimiter and each line counts `CELL_OVERHEAD` more.
ROW_MAX = 32 * 1024 * 1024
CELL_OVERHEAD = 16
# Excel has 16,384.
COLUMNS_MAX = 65_536

# While the parser runs, lone surrogates stand for what is escaped. No valid text contains them.
_BACKSLASH, _QUOTE, _DELIMITER, _RETURN, _NEWLINE, NULL = map(chr, range(0xD800, 0xD806))
_LETTERS = {"t": "\t", "n": "\n", "r": "\r", "0": "\0", "b": "\b", "f": "\f", "v": "\v"}
# Spreadsheets quote a cell between tabs only if it has a quote, a tab, a line break or a comma.
_has_needless_quotes = re.compile(r'(?:^|\t)"[^"\t\r\n,]*"(?:[\t\r\n]|\Z)').search


class Dialect(StrEnum):
    """How a file writes a cell that contains a delimiter, a quote or a line break."""

    # In quotes, with quotes doubled (RFC 4180).
    STANDARD = "standard"
    # In quotes or not, with a backslash before a quote, a backslash, a delimiter or a line break.
    BACKSLASH = "backslash"
    # The same, but a cell must have no backslash once it is read. `Records._refuse_changed` says why.
    CQLSH = "cqlsh"
    # Without quotes, with the same escapes and those of C, such as \t.
    DUMP = "dump"
    # Not at all: quotes and backslashes are text.
    PLAIN = "plain"


class MalformedError(BadRequestError):
    """The quotes of a row are wrong, if the file has the delimiter that it was read with."""


class RowTooLargeError(MalformedError):
    """A row exceeds a limit, if the file has the delimiter that it was read with."""


class _Escapes:
    """The escapes of `Dialect.BACKSLASH`, or with *letters* those of `Dialect.DUMP`."""

    def __init__(self, delimiter: str, *, letters: bool) -> None:
        masks = {"\\": _BACKSLASH, '"': _QUOTE, delimiter: _DELIMITER, "\r": _RETURN, "\n": _NEWLINE}
        self._meanings = {ord(mask): text for text, mask in masks.items()} | {ord(NULL): r"\N"}
        # An escaped backslash comes first, so that it escapes nothing itself.
        self._masks = {"\\": _BACKSLASH, "\r\n": _RETURN + _NEWLINE, "N": NULL} | masks
        if letters:
            self._masks |= {letter: masks.get(text, text) for letter, text in _LETTERS.items()}

    def mask(self, text: str) -> str:
        """Return a text in which one character stands for each escape. Other backslashes stay."""
        if "\\" in text:
            for escaped, mask in self._masks.items():
                text = text.replace("\\" + escaped, mask)
        return text

    def unmask(self, cell: str) -> str:
        """Return the text of a cell, or `NULL`."""
        return cell if cell == NULL or cell.isascii() else cell.translate(self._meanings)


class Records:
    """The rows of a file under one delimiter.

    Args:
        source: the file.
        delimiter: what separates the cells.
        dialect: None: the standard one, but a row is refused if it may well be in another.
    """

    def __init__(self, source: SourceFile, delimiter: str, dialect: Dialect | None) -> None:
        self._source = source
        self._delimiter = delimiter
        self._dialect = dialect
        self._is_escaped = dialect in (Dialect.BACKSLASH, Dialect.CQLSH, Dialect.DUMP)
        self._escapes = _Escapes(delimiter, letters=dialect is Dialect.DUMP or (not dialect and delimiter == "\t"))
        edge = re.escape(delimiter)
        self._inner_quote = re.compile(rf'[^{edge} ]"[^{edge}\r\n]')

    def read(self, *, start: int = 1, spaced: bool = False, strict: bool = True) -> Generator[tuple[int, list[str]]]:
        """Yield each row from the line *start* on, with the line in which it begins. Raises BadRequestError.

        Args:
            start: counted from 1.
            spaced: whether to skip the spaces behind a delimiter.
            strict: if false, a quote that is never closed swallows all rows behind it, and no row is ambiguous.
        """
        csv.field_size_limit(ROW_MAX)
        with self._source.text(newline="") as text:
            lines = _Lines(self._source, text, self._delimiter, start)
            reader = csv.reader(
                self._masked(lines) if self._is_escaped else lines,
                delimiter=self._delimiter,
                quoting=csv.QUOTE_NONE if self._dialect in (Dialect.DUMP, Dialect.PLAIN) else csv.QUOTE_MINIMAL,
                skipinitialspace=spaced,
                strict=strict,
            )
            try:
                for cells in reader:
                    if len(cells) > COLUMNS_MAX:
                        raise RowTooLargeError(
                            f"line {lines.begin}: the row has {len(cells):,} cells, and the limit is {COLUMNS_MAX:,}:"
                            " remove columns"
                        )
                    if strict and self._dialect is None:
                        self._refuse_ambiguous(lines, cells)
                    if strict and self._dialect is Dialect.CQLSH:
                        self._refuse_changed(lines, cells)
                    yield lines.begin, list(map(self._escapes.unmask, cells)) if self._is_escaped else cells
                    lines.begin_row()
            except csv.Error as error:
                raise self._malformed(lines, str(error).replace("\t", r"\t")) from None

    def _masked(self, lines: _Lines) -> Iterator[str]:
        """Yield the lines with their escapes masked. One whose line break is escaped is joined with the next."""
        parts = []
        for line in lines:
            parts.append(self._escapes.mask(line))
            if not parts[-1].endswith((_RETURN, _NEWLINE)):
                yield "".join(parts)
                parts.clear()
        if parts:
            yield "".join(parts)

    def _refuse_ambiguous(self, lines: _Lines, cells: list[str]) -> None:
        written = "".join(lines.row)
        if "\\" in written and (r"\N" in cells or self._may_be_escaped(written)):
            raise BadRequestError(
                f"line {lines.begin}: a backslash in this row may be an escape, or text. {self._escapes_advice()}."
                " If backslashes are text, pass --dialect standard"
            )
        if self._delimiter == "\t" and '"' in written:
            takes_in_rows = any("\t" in cell.partition("\n")[2] for cell in cells)
            if takes_in_rows or (not lines.begins_with_quotes and _has_needless_quotes(written)):
                raise BadRequestError(
                    f"line {lines.begin}: a cell starts with a quote, which may enclose it, or be text."
                    " If quotes enclose cells, pass --dialect standard. If they are text, pass --dialect plain"
                )

    def _refuse_changed(self, lines: _Lines, cells: list[str]) -> None:
        r"""Refuse a row whose text cqlsh may have changed.

        It doubles each backslash, and spells a line break as \n. Its CSV writer may then escape those backslashes
        again, depending on the version of Python. So \\n in a file is a line break, or a backslash and a letter.
        """
        if any(mark in cell for cell in cells for mark in ("\\", _BACKSLASH, NULL)):
            raise BadRequestError(
                f"line {lines.begin}: the text has a backslash or a control character, which versions of cqlsh write"
                " differently. Export the table with another program. To store the text as cqlsh has spelled it,"
                " pass --dialect backslash"
            )

    def _may_be_escaped(self, row: str) -> bool:
        r"""Whether a program that escapes could have written a row. It would have doubled the backslash of C:\data."""
        masked = self._escapes.mask(row)
        doubles_quotes = self._delimiter != "\t" and '""' in row and self._inner_quote.search(masked)
        return "\\" not in masked and not doubles_quotes

    def _escapes_advice(self) -> str:
        if self._delimiter == "\t":
            return "For the text format of PostgreSQL or MySQL, pass --dialect dump"
        return (
            "For Spark or MySQL, which escape with backslashes, pass --dialect backslash, and for cqlsh --dialect cqlsh"
        )

    def _malformed(self, lines: _Lines, problem: str) -> MalformedError:
        text = (
            f"in the row that begins in line {lines.begin}: {problem}. A cell that starts with a quote must end with"
            ' one, and quotes inside it must be doubled ("")'
        )
        if not self._is_escaped and any("\\" in line for line in lines.row):
            return MalformedError(f"{text}. {self._escapes_advice()}")
        return MalformedError(f"{text}. If all quotes are text, pass --dialect plain")


class _Lines:
    """The lines of a text from the line *start* on. It stops the parser once a row is too large.

    Attributes:
        begin: the number of the current row's first line.
        row: its lines so far.
        begins_with_quotes: whether the first row has a quote, as in a file that quotes all text.
    """

    def __init__(self, source: SourceFile, text: TextIO, delimiter: str, start: int) -> None:
        self._source = source
        self._text = text
        self._delimiter = delimiter
        self._size = 0
        self._start = start
        self.begin = start
        self.row: list[str] = []
        self.begins_with_quotes = False

    def begin_row(self) -> None:
        self.begin += len(self.row)
        self.row.clear()
        self._size = 0

    def __iter__(self) -> Iterator[str]:
        number = 0
        while line := self._text.readline(ROW_MAX + 1):
            number += 1
            if INVALID in line:
                raise self._source.encoding_error(number)
            if number < self._start:
                continue
            if number == self._start:
                self.begins_with_quotes = '"' in line
            self._size += len(line) + CELL_OVERHEAD * (1 + line.count(self._delimiter))
            if self._size > ROW_MAX:
                raise RowTooLargeError(
                    f"the row that begins in line {self.begin} is too large. The limit is {ROW_MAX:,} characters, where"
                    f" each delimiter and each line counts {CELL_OVERHEAD} more. Split it, or close an open quote"
                )
            # Files that were joined have a byte order mark before each header.
            self.row.append(line if self.row else line.removeprefix("\ufeff"))
            yield self.row[-1]
