"""Splits delimited text into rows of cells, in the dialects that spreadsheets and databases write."""

import csv
import re
from collections.abc import Generator, Iterable, Iterator
from enum import StrEnum
from typing import Any, TextIO

from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.errors import BadRequestError

# A row may have so many characters, where each delimiter and each line counts `CELL_OVERHEAD` more.
ROW_MAX = 32 * 1024 * 1024
CELL_OVERHEAD = 16
# Excel has 16,384.
COLUMNS_MAX = 65_536

# While the parser runs, lone surrogates stand for what is escaped. No valid text contains them.
_BACKSLASH, _QUOTE, _DELIMITER, _RETURN, _NEWLINE, NULL = map(chr, range(0xD800, 0xD806))
_LETTERS = {"t": "\t", "n": "\n", "r": "\r", "b": "\b", "f": "\f", "v": "\v"}
# Between tabs or bars, writers quote a cell only if it has a quote, a delimiter, a line break or a comma.
_NEEDLESS_QUOTES = r'(?:^|{0})"[^"{0}\r\n,]*"(?:[{0}\r\n]|\Z)'
# A cell in quotes, which may continue in the next line.
_QUOTED_CELL = r'(?<![^{0}])"((?:[^"\\]|\\.)*+)("|\Z)'
_ESCAPES_EVERYWHERE = "For cqlsh, pass --dialect cqlsh, and for MySQL without ENCLOSED BY --dialect dump"


class Dialect(StrEnum):
    """How a file writes a cell that contains a delimiter, a quote or a line break."""

    # In quotes, with quotes doubled (RFC 4180).
    STANDARD = "standard"
    # The same, and a cell without even quotes is null.
    POSTGRES = "postgres"
    # In quotes, within which a backslash escapes. A cell without quotes is text, but null if it is empty or \N.
    BACKSLASH = "backslash"
    # In quotes or not, with a backslash before a quote, a backslash, a delimiter or a line break.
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
    """The escapes of a dialect. Those of `Dialect.DUMP` include the *letters* of C."""

    def __init__(self, delimiter: str, *, letters: bool) -> None:
        masks = {"\\": _BACKSLASH, '"': _QUOTE, delimiter: _DELIMITER, "\r": _RETURN, "\n": _NEWLINE}
        self._meanings = {ord(mask): text for text, mask in masks.items()} | {ord(NULL): r"\N"}
        # An escaped backslash comes first, so that it escapes nothing itself.
        self._masks = {"\\": _BACKSLASH, "\r\n": _RETURN + _NEWLINE, "N": NULL, "0": "\0"} | masks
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
        has_nulls: whether an empty cell without quotes is `NULL`, even if the dialect does not say so.

    Attributes:
        quotes_empty_text: whether a row that was read has an empty cell in quotes.
    """

    def __init__(self, source: SourceFile, delimiter: str, dialect: Dialect | None, *, has_nulls: bool = False) -> None:
        self._source = source
        self._delimiter = delimiter
        self._dialect = dialect
        self._is_escaped = dialect in (Dialect.BACKSLASH, Dialect.CQLSH, Dialect.DUMP)
        self._has_quotes = dialect not in (Dialect.DUMP, Dialect.PLAIN)
        self._empty = NULL if has_nulls or dialect in (Dialect.POSTGRES, Dialect.BACKSLASH) else ""
        self._escapes = _Escapes(delimiter, letters=dialect is Dialect.DUMP or (not dialect and delimiter == "\t"))
        edge = re.escape(delimiter)
        self._inner_quote = re.compile(rf'[^{edge} ]"[^{edge}\r\n]')
        self._needless_quotes = re.compile(_NEEDLESS_QUOTES.format(edge))
        self._quoted_cell = re.compile(_QUOTED_CELL.format(edge), re.DOTALL)
        self.quotes_empty_text = False

    def read(self, *, start: int = 1, spaced: bool = False, doubts: Doubts | None) -> Generator[tuple[int, list[str]]]:
        """Yield each row from the line *start* on, with the line in which it begins. Raises BadRequestError.

        Args:
            start: counted from 1.
            spaced: whether to skip the spaces behind a delimiter.
            doubts: None: no row is ambiguous, and a quote that is never closed swallows all rows behind it.
        """
        csv.field_size_limit(ROW_MAX)
        newline = self._row_end() if self._dialect is Dialect.DUMP else ""
        with self._source.text(newline=newline) as text:
            lines = _Lines(self._source, text, self._delimiter, start)
            reader = csv.reader(
                self._masked(lines, newline),
                delimiter=self._delimiter,
                quoting=csv.QUOTE_NOTNULL if self._has_quotes else csv.QUOTE_NONE,
                skipinitialspace=spaced,
                strict=doubts is not None,
            )
            try:
                for cells in reader:
                    if len(cells) > COLUMNS_MAX:
                        raise RowTooLargeError(
                            f"line {lines.begin}: the row has {len(cells):,} cells, and the limit is {COLUMNS_MAX:,}:"
                            " remove columns"
                        )
                    yield lines.begin, self._checked(lines, cells, doubts)
                    lines.begin_row()
            except csv.Error as error:
                raise self._malformed(lines, str(error).replace("\t", r"\t")) from None

    def _checked(self, lines: _Lines, cells: list[Any], doubts: Doubts | None) -> list[str]:
        """Return the texts of a row that the parser has read. It has None for an empty cell without quotes."""
        if not all(cells):
            self.quotes_empty_text |= self._has_quotes and len(cells) > 1 and "" in cells
            cells = [self._empty if cell is None else cell for cell in cells]
        if doubts is not None:
            if self._dialect is None:
                self._refuse_ambiguous(lines, cells)
            elif self._dialect is Dialect.CQLSH:
                _doubt_changed(lines, cells, doubts)
            elif self._dialect is Dialect.BACKSLASH:
                _refuse_bare_quote(lines, cells)
        if self._dialect is Dialect.BACKSLASH:
            cells = [NULL if cell == r"\N" else cell for cell in cells]
        return list(map(self._escapes.unmask, cells)) if self._is_escaped else cells

    def _row_end(self) -> str:
        """Return what ends the first row of a dump, and so each one. MySQL leaves any other line break unescaped."""
        with self._source.text(newline="\n") as text:
            for line in _Lines(self._source, text, self._delimiter, 1):
                if (masked := self._escapes.mask(line)).endswith("\n"):
                    return "\r\n" if masked.endswith("\r\n") else "\n"
        return "\n"

    def _masked(self, lines: _Lines, newline: str) -> Iterable[str]:
        if self._dialect is Dialect.BACKSLASH:
            return self._masked_in_quotes(lines)
        return self._masked_throughout(lines, newline) if self._is_escaped else lines

    def _masked_throughout(self, lines: _Lines, newline: str) -> Iterator[str]:
        """Yield the lines with their escapes masked. One whose line break is escaped is joined with the next."""
        parts = []
        for line in lines:
            masked = self._escapes.mask(line)
            continues = line.endswith(("\r", "\n")) and masked.endswith((_RETURN, _NEWLINE))
            if newline:
                masked = masked.removesuffix(newline).replace("\r", _RETURN).replace("\n", _NEWLINE)
            parts.append(masked)
            if not continues:
                yield "".join(parts)
                parts.clear()
        if parts:
            yield "".join(parts)

    def _masked_in_quotes(self, lines: _Lines) -> Iterator[str]:
        """Yield the lines with the escapes of their quoted cells masked."""
        is_open = False

        def masked(cell: re.Match[str]) -> str:
            nonlocal is_open
            is_open = not cell[2]
            return f'"{self._escapes.mask(cell[1])}{cell[2]}'

        for line in lines:
            # A quote in front of the line stands for that of the cell which it continues.
            opening = '"' if is_open else ""
            yield self._quoted_cell.sub(masked, opening + line).removeprefix(opening)

    def _refuse_ambiguous(self, lines: _Lines, cells: list[str]) -> None:
        written = "".join(lines.row)
        if "\\" in written and (r"\N" in cells or self._may_be_escaped(written)):
            raise BadRequestError(
                f"line {lines.begin}: a backslash in this row may be an escape, or text. {self._escapes_advice()}."
                " If backslashes are text, pass --dialect standard"
            )
        if self._delimiter in "\t|" and '"' in written:
            takes_in_rows = any(self._delimiter in cell.partition("\n")[2] for cell in cells)
            if takes_in_rows or (not lines.begins_with_quotes and self._needless_quotes.search(written)):
                raise BadRequestError(
                    f"line {lines.begin}: a cell starts with a quote, which may enclose it, or be text."
                    " If quotes enclose cells, pass --dialect standard. If they are text, pass --dialect plain"
                )

    def _may_be_escaped(self, row: str) -> bool:
        r"""Whether a program that escapes could have written a row. It would have doubled the backslash of C:\data.

        Spark does that only within quotes.
        """
        masked = self._escapes.mask(row)
        if self._delimiter != "\t" and '""' in row and self._inner_quote.search(masked):
            return False
        quoted = "".join(text for text, _ in self._quoted_cell.findall(row))
        return "\\" not in masked or ("\\" in quoted and "\\" not in self._escapes.mask(quoted))

    def _escapes_advice(self) -> str:
        if self._delimiter == "\t":
            return "For the text format of PostgreSQL or MySQL, pass --dialect dump, and for Spark --dialect backslash"
        return f"For Spark, or MySQL with ENCLOSED BY, pass --dialect backslash. {_ESCAPES_EVERYWHERE}"

    def _malformed(self, lines: _Lines, problem: str) -> MalformedError:
        text = (
            f"in the row that begins in line {lines.begin}: {problem}. A cell that starts with a quote must end with"
            ' one, and quotes inside it must be doubled ("")'
        )
        if not self._is_escaped and any("\\" in line for line in lines.row):
            return MalformedError(f"{text}. {self._escapes_advice()}")
        return MalformedError(f"{text}. If all quotes are text, pass --dialect plain")


def _refuse_bare_quote(lines: _Lines, cells: list[str]) -> None:
    """Refuse a quote that is neither escaped nor around a cell. Neither Spark nor MySQL writes that."""
    if any('"' in cell for cell in cells):
        raise BadRequestError(
            f"line {lines.begin}: a cell has a quote, but is not in quotes or does not escape it."
            f" {_ESCAPES_EVERYWHERE}. If quotes are doubled, pass --dialect standard"
        )


def _doubt_changed(lines: _Lines, cells: list[str], doubts: Doubts) -> None:
    r"""Doubt a row whose text cqlsh may have changed.

    It doubles each backslash, and spells a line break as \n. Its CSV writer may then escape those backslashes again,
    depending on the version of Python. So \\n in a file is a line break, or a backslash and a letter.
    """
    if any(mark in cell for cell in cells for mark in ("\\", "\0", _BACKSLASH, NULL)):
        cause = (
            f"line {lines.begin}: the text has a backslash or a control character, which versions of cqlsh write"
            " differently. Export the table with another program"
        )
        doubts.check(Doubt.DIFFERENCES, cause, "store the text as cqlsh has spelled it")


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
