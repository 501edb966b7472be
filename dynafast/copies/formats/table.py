"""Reads CSV and variants as spreadsheets and people write them. Each row becomes a JSON object of strings.

The key column is the anchor: the header is the first row that names it, and the delimiter is the one under which it
does. That is more reliable than `csv.Sniffer`, which guesses from character frequencies and fails on title rows.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from itertools import islice
from typing import NamedTuple

from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.records import NULL, Dialect, MalformedError, Records, RowTooLargeError
from dynafast.copies.formats.rows import TextRow, excerpt, find_name, fold, name_list, version_of
from dynafast.copies.formats.source import SourceFile
from dynafast.errors import BadRequestError

DELIMITERS = ",;\t|"
HEADER_ROWS_MAX = 100  # rows in which the header is looked for
TOTALS = frozenset({"total", "totals", "total:", "grand total", "sum"})

_BLANK = " \t\r\n\xa0" + NULL
_is_row_count = re.compile(r"\(\d+ rows?\)").fullmatch  # which psql prints below a table
_RULE = re.compile(r"^[-+|: \u2500-\u257f]*(-{3}|\u2500)[-+|: \u2500-\u257f]*\r?$", re.MULTILINE)
_DRAWN = (
    "this table is drawn for people, so its cells are padded. Save it as CSV, as with \\copy TABLE to FILE csv header"
    " in psql, or with sqlite3 -csv -header"
)
_as_json = json.JSONEncoder(ensure_ascii=False).encode  # `json.dumps` would make an encoder for each row


class Layout(NamedTuple):
    """What the user has said about a delimited file.

    Attributes:
        delimiters: the candidates, the most likely first.
        dialect: see `Records`.
        columns: their names, if the file has no header.
    """

    delimiters: str = DELIMITERS
    dialect: Dialect | None = None
    columns: tuple[str, ...] = ()


class _Header(NamedTuple):
    """The row that names the columns.

    Attributes:
        line: where it starts; 0: the user has named the columns.
        delimiter: what separates the cells.
        spaced: a space follows each delimiter, as in "id, name". In other files, spaces belong to the cells.
        cells: the names as they are written.
        key: the index of the key column.
        titles: the line and the number of filled cells of each row above the header that is not empty.
    """

    line: int
    delimiter: str
    spaced: bool
    cells: list[str]
    key: int
    titles: tuple[tuple[int, int], ...] = ()

    @property
    def place(self) -> str:
        """Where the names come from, for a message."""
        return f"line {self.line}" if self.line else "--columns"


class Table:
    """The rows of a delimited file.

    Read it twice. Only the first pass finds out whether a first column without a name is empty throughout, and whether
    the file writes empty text as ``""``. If so, its cells without anything are null.

    Args:
        source: the file.
        field: the name of the key column.
        layout: what else is known of the file.
        remedy: what to advise if no column has that name.
    """

    def __init__(
        self, source: SourceFile, field: str, layout: Layout, remedy: str = "name one of them with --key"
    ) -> None:
        self._source = source
        self._field = field
        self._layout = layout
        self._remedy = remedy
        # pandas and R write their index in a first column without a name.
        self._has_index = False
        self._has_nulls = False
        self._too_large: RowTooLargeError | None = None

    def rows(self, doubts: Doubts) -> Iterator[TextRow]:
        """Yield the data rows. Raises BadRequestError at the first one that is wrong or doubtful."""
        header = self._given_header() if self._layout.columns else self._find_header(doubts)
        if header is None:
            return
        _check_titles(header, doubts)
        names = _column_names(header)
        columns = [
            (index, name)
            for index, name in enumerate(names)
            if name or index == header.key or (index == 0 and self._has_index)
        ]
        unnamed = sorted(set(range(len(names))) - {index for index, _ in columns})
        row = None
        for line, cells in self._data(header, columns[-1][0] + 1, doubts):
            if row is None and self._field in cells and self._field not in names:
                cause = f"line {line}: this row names the key column too. If it is the header, remove {header.place}"
                doubts.check(Doubt.HEADERS, cause, "store it as data")
            if unnamed:
                self._check_unnamed(unnamed, cells, line, header)
            item = {
                name: None if index >= len(cells) or cells[index] == NULL else cells[index] for index, name in columns
            }
            row = TextRow(line, _key(cells, line, header, doubts), [version_of(_as_json(item).encode())])
            yield row
        if row is not None and fold(key := row.key.decode()) in TOTALS:
            cause = f"line {row.line}: this looks like a row of totals: remove it"
            doubts.check(Doubt.TOTALS, cause, f"store it under {excerpt(key)}")

    def _check_unnamed(self, unnamed: list[int], cells: list[str], line: int, header: _Header) -> None:
        """Refuse data in a column that has no name, unless it is the first one."""
        for index in unnamed:
            if index >= len(cells):
                break
            if not cells[index].strip(_BLANK):
                continue
            if index > 0:
                raise BadRequestError(
                    f"line {line}: column {index + 1} has data, but no name in {header.place}."
                    f" Name it, or put quotes around cells that contain {header.delimiter!r}"
                )
            self._has_index = True

    def _data(self, header: _Header, needed: int, doubts: Doubts) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows below the header that hold data. One with fewer than *needed* cells is short."""
        width, folded = len(header.cells), [fold(cell) for cell in header.cells]
        surplus: tuple[int, int] | None = None  # the line and width of the first row with extra cells
        all_padded = True  # every row ends with empty extra cells: trailing delimiters, and no cell has shifted
        records = Records(self._source, header.delimiter, self._layout.dialect, has_nulls=self._has_nulls)
        for line, cells in records.read(start=header.line or 1, spaced=header.spaced, doubts=doubts):
            if line == header.line or not "".join(cells).strip(_BLANK):
                continue
            if line == header.line + 1 and _RULE.fullmatch(header.delimiter.join(cells).replace(NULL, "")):
                raise BadRequestError(f"line {line}: {_DRAWN}")
            if len(cells) == 1 and _is_row_count(cells[0]):
                cause = f"line {line}: this is psql's count of rows: remove it, or save the table with \\copy as CSV"
                doubts.check(Doubt.TOTALS, cause, "store it as data")
            if width == 1 and cells == header.cells:
                doubts.check(Doubt.HEADERS, f"line {line}: this row repeats the header: remove it", "store it as data")
            elif width > 1 and _repeats_header(cells, folded):
                continue
            if len(cells) > width:
                surplus = surplus or (line, len(cells))
                if "".join(cells[width:]).strip(_BLANK) or len(cells) > surplus[1]:
                    raise _surplus_error(line, len(cells), header)
            else:
                all_padded = False
            if surplus is not None and not all_padded:
                raise _surplus_error(*surplus, header)
            if len(cells) < needed:
                if cells == ["```"]:
                    raise BadRequestError(f"line {line}: this is a Markdown code fence: remove the fences")
                cause = (
                    f"line {line}: the row that begins with {excerpt(cells[0])} has only {len(cells)} of {needed}"
                    " cells. The file may be truncated"
                )
                doubts.check(Doubt.SHORT_ROWS, cause, "store null for missing cells")
            yield line, cells
        self._has_nulls = records.quotes_empty_text and self._layout.dialect in (None, Dialect.STANDARD)

    def _given_header(self) -> _Header:
        """Return the user's columns, with the first delimiter that gives the first row as many cells."""
        names = list(self._layout.columns)
        if (key := find_name(names, self._field)) is None:
            raise BadRequestError(
                f"there is no field {self._field!r}. The columns are {name_list(names)}: {self._remedy}"
            )
        for delimiter in self._layout.delimiters:
            first = next((cells for _, cells in self._first_records(delimiter) if _filled(cells)), names)
            if len(first) == len(names):
                return _Header(0, delimiter, False, names, key)
        return _Header(0, self._layout.delimiters[0], False, names, key)

    def _find_header(self, doubts: Doubts) -> _Header | None:
        """Return the header; None if the file is blank."""
        delimiters = self._layout.delimiters
        found = [header for delimiter in delimiters for header in self._candidates(delimiter)]
        if found:  # a lone cell may be a title that happens to be the name of the key
            best = min(found, key=lambda header: (_filled(header.cells) == 1, header.line))
            return self._without_spaces(best, doubts) if best.spaced else best
        if self._too_large is not None:
            raise self._too_large
        filled = (row for delimiter in delimiters for row in self._first_records(delimiter) if _filled(row[1]))
        widest = max(filled, key=lambda row: (_filled(row[1]), -row[0]), default=None)
        if widest is None:
            for line, cells in self._records(delimiters[0]).read(doubts=doubts):
                if _filled(cells):
                    raise BadRequestError(f"line {line}: the header is too far down: remove the empty rows above it")
            return None
        line, cells = widest
        if any("\0" in cell for cell in cells):
            raise self._source.encoding_error(line)
        if _RULE.search(self._source.head()):
            raise BadRequestError(f"line {line}: there is no field {self._field!r}. It seems that {_DRAWN}")
        other = "make the header the first row" if len(cells) > 1 else "name the separator with --delimiter"
        raise BadRequestError(
            f"line {line}: there is no field {self._field!r}. The columns are {name_list(cells)}:"
            f" {self._remedy}, or {other}. If the file has no header, name its columns with --columns"
        )

    def _candidates(self, delimiter: str) -> Iterator[_Header]:
        """Yield the rows that name the key column and have nothing but titles above them."""
        titles: list[tuple[int, int]] = []
        above: list[int] = []  # the widths of the rows since the last empty one
        for line, cells in self._first_records(delimiter):
            filled = _filled(cells)
            if not filled:
                above.clear()
                continue
            spaced = any(cells[1:]) and all(cell.startswith(" ") for cell in cells[1:] if cell)
            spaced = spaced and not self._field.startswith(" ")
            key = find_name([cell.lstrip(" ").strip('"') for cell in cells] if spaced else cells, self._field)
            # Below rows of its own width, the name is data in another table. One such row may still be a title.
            wide = sum(width >= filled for width in above)
            if key is not None and (not wide or (wide == 1 and not any(cell.strip().isdigit() for cell in cells))):
                yield _Header(line, delimiter, spaced, cells, key, tuple(titles))
                if filled > 1:
                    return
            above.append(0 if cells[0].startswith(("#", "```", "sep=")) else filled)
            titles.append((line, above[-1]))

    def _without_spaces(self, header: _Header, doubts: Doubts) -> _Header:
        """Read a header like 'id, "last, first"' again: a quote counts only once the space before it is skipped."""
        with closing(self._records(header.delimiter).read(start=header.line, spaced=True, doubts=doubts)) as records:
            _, cells = next(records)
        key = find_name(cells, self._field)
        return header._replace(spaced=False) if key is None else header._replace(cells=cells, key=key)

    def _first_records(self, delimiter: str) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows among which the header may be, as far as *delimiter* makes sense of them."""
        with closing(self._records(delimiter).read(doubts=None)) as records:
            try:
                yield from islice(records, HEADER_ROWS_MAX)
            except RowTooLargeError as error:
                # The traceback would keep the row in memory.
                self._too_large = self._too_large or RowTooLargeError(str(error))
            except MalformedError:
                return

    def _records(self, delimiter: str) -> Records:
        return Records(self._source, delimiter, self._layout.dialect)


def _filled(cells: list[str]) -> int:
    return sum(bool(cell.strip(_BLANK)) for cell in cells)


def _check_titles(header: _Header, doubts: Doubts) -> None:
    """Mention the rows above the header. If several are as wide as the header, they may be another table."""
    if not header.titles:
        return
    first = header.titles[0][0]
    header_width = _filled(header.cells)
    if sum(width >= header_width for _, width in header.titles) > 1:
        cause = f"line {first}: the rows above the header in line {header.line} may be data: remove them"
        doubts.check(Doubt.HEADERS, cause, "skip them")
    doubts.mention(f"line {first}: skipped as a title, up to the header in line {header.line}")


def _column_names(header: _Header) -> list[str]:
    """Return the names without the spaces around them, unless only those tell two columns apart."""
    stripped = [cell.strip(_BLANK) for cell in header.cells]
    counts = Counter(stripped)
    names = [name if counts[name] == 1 or not name else cell for name, cell in zip(stripped, header.cells, strict=True)]
    for name, count in Counter(names).items():
        if name and count > 1:
            raise BadRequestError(
                f"{header.place}: there are several fields {excerpt(name)}: give them different names"
            )
    return names


def _repeats_header(cells: list[str], folded: list[str]) -> bool:
    return len(cells) == len(folded) and fold(cells[0]) == folded[0] and list(map(fold, cells)) == folded


def _surplus_error(line: int, count: int, header: _Header) -> BadRequestError:
    return BadRequestError(
        f"line {line}: the row has {count} cells, but the header has {len(header.cells)}."
        f" Put quotes around cells that contain {header.delimiter!r}, or name the extra columns in {header.place}"
    )


def _key(cells: list[str], line: int, header: _Header, doubts: Doubts) -> bytes:
    key = cells[header.key] if header.key < len(cells) else ""
    bare = key.strip(_BLANK)
    if not bare:
        raise BadRequestError(
            f"line {line}: the key column {excerpt(header.cells[header.key])} is empty: fill it in or remove the row"
        )
    if bare != key:
        cause = f"line {line}: the key {excerpt(key)} has spaces around it: remove them"
        doubts.check(Doubt.SPACES, cause, "keep them in the key")
    return key.encode()
