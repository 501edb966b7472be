"""Reads CSV and variants as spreadsheets and people write them. Each row becomes a JSON object of strings.

The key column is the anchor: the header is the first row that names it, and the delimiter is the one under which it
does. That is more reliable than `csv.Sniffer`, which guesses from character frequencies and fails on title rows.
"""

import csv
import json
from collections import Counter
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from itertools import islice
from typing import NamedTuple

from dynafast.copies.formats.rows import TextRow, Warnings, excerpt, find_name, fold, name_list, version_of
from dynafast.copies.formats.source import INVALID, SourceFile
from dynafast.errors import BadRequestError
from dynafast.limits import VALUE_MAX

DELIMITERS = ",;\t|"
HEADER_ROWS_MAX = 100  # rows in which the header is looked for
ROW_MAX = 2 * VALUE_MAX  # characters; allows for doubled quotes
TOTALS = frozenset({"total", "totals", "total:", "grand total", "sum"})

_BLANK = " \t\r\n\xa0\ufeff\x1a"  # also a byte order mark of a concatenated file, and the end-of-file mark of DOS
_as_json = json.JSONEncoder(ensure_ascii=False).encode  # `json.dumps` would make an encoder for each row


class _MalformedError(BadRequestError):
    """The quotes of a row are wrong, if the file has the delimiter that it was read with."""


class _Header(NamedTuple):
    """The row that names the columns.

    Attributes:
        line: where it starts.
        delimiter: what separates the cells.
        spaced: a space follows each delimiter, as in "id, name". In other files, spaces belong to the cells.
        cells: the names as they are written.
        key: the index of the key column.
        title: the line of the first title above the header, if any.
    """

    line: int
    delimiter: str
    spaced: bool
    cells: list[str]
    key: int
    title: int | None


class Table:
    """The rows of a delimited file.

    Read it twice: only the first pass finds out whether a column without a name is empty throughout.

    Args:
        source: the file.
        field: the name of the key column.
        delimiters: the candidates, the most likely first.
        remedy: what to advise if no column has that name.
    """

    def __init__(
        self, source: SourceFile, field: str, delimiters: str = DELIMITERS, remedy: str = "name one of them with --key"
    ) -> None:
        self._source, self._field, self._delimiters, self._remedy = source, field, delimiters, remedy
        self._unnamed: int | None = None  # the column that has data but no name, like the index that pandas writes

    def rows(self, warnings: Warnings) -> Iterator[TextRow]:
        """Yield the data rows. Raises BadRequestError at the first one that is wrong."""
        header = self._find_header()
        if header is None:
            return
        if header.title is not None:
            warnings.add("titles", header.title, f"skipped as a title, up to the header in line {header.line}")
        names = _column_names(header)
        unnamed = [index for index, name in enumerate(names) if not name.strip(_BLANK) and index != header.key]
        columns = [(index, name) for index, name in enumerate(names) if index not in unnamed or index == self._unnamed]
        row = None
        for line, cells in self._data(header, columns[-1][0] + 1, warnings):
            if row is None and self._field in cells and self._field not in names:
                doubt = f"this row names the key column too. If it is the header, remove line {header.line}"
                warnings.add("second headers", line, doubt)
            for index in unnamed:
                if index != self._unnamed and index < len(cells) and cells[index].strip(_BLANK):
                    self._keep_unnamed(index, line, header, warnings)
            item = {name: cells[index] if index < len(cells) else None for index, name in columns}
            row = TextRow(line, _key(cells, line, header, warnings), [version_of(_as_json(item).encode())])
            yield row
        if row is not None and fold(key := row.key.decode()) in TOTALS:
            warnings.add("totals", row.line, f"this looks like a row of totals, and is stored under {excerpt(key)}")

    def _keep_unnamed(self, index: int, line: int, header: _Header, warnings: Warnings) -> None:
        problem = f"column {index + 1} has data, but no name in line {header.line}"
        if self._unnamed is not None:
            raise BadRequestError(f"line {line}: {problem}, like column {self._unnamed + 1}: name them")
        self._unnamed = index
        warnings.add("unnamed columns", line, f"{problem}; it is stored under an empty name")

    def _data(self, header: _Header, needed: int, warnings: Warnings) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows below the header that hold data. One with fewer than *needed* cells is short."""
        width, folded = len(header.cells), [fold(cell) for cell in header.cells]
        surplus: tuple[int, int] | None = None  # the line and width of the first row with extra cells
        all_padded = True  # every row ends with empty extra cells: trailing delimiters, and no cell has shifted
        for line, cells in self._records(header.delimiter, start=header.line, spaced=header.spaced):
            if line == header.line or not "".join(cells).strip(_BLANK):
                continue
            if _repeats_header(cells, header, folded):
                warnings.add("repeated headers", line, "skipped, because it repeats the header")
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
                warnings.add("short rows", line, f"short row, {len(cells)} of {needed} cells; the others are null")
            if header.delimiter == "\t" and any("\t" in cell.partition("\n")[2] for cell in cells):
                warnings.add("merged rows", line, "a cell starts with a quote, so the next lines are part of it")
            yield line, cells

    def _find_header(self) -> _Header | None:
        """Return the header; None if the file is blank."""
        found = [header for delimiter in self._delimiters for header in self._candidates(delimiter)]
        if found:  # a lone cell may be a title that happens to be the name of the key
            best = min(found, key=lambda header: (_filled(header.cells) == 1, header.line))
            return self._without_spaces(best) if best.spaced else best
        filled = (row for delimiter in self._delimiters for row in self._first_records(delimiter) if _filled(row[1]))
        widest = max(filled, key=lambda row: (_filled(row[1]), -row[0]), default=None)
        if widest is None:
            for line, cells in self._records(self._delimiters[0]):
                if _filled(cells):
                    raise BadRequestError(f"line {line}: the header is too far down: remove the empty rows above it")
            return None
        line, cells = widest
        other = "make the header the first row" if len(cells) > 1 else "name the separator with --delimiter"
        raise BadRequestError(
            f"line {line}: there is no field {self._field!r}. The columns are {name_list(cells)}:"
            f" {self._remedy}, or {other}"
        )

    def _candidates(self, delimiter: str) -> Iterator[_Header]:
        """Yield the rows that name the key column and have nothing but titles above them."""
        title = None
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
                yield _Header(line, delimiter, spaced, cells, key, title)
                if filled > 1:
                    return
            title = title or line
            above.append(0 if cells[0].startswith(("#", "```", "sep=")) else filled)

    def _without_spaces(self, header: _Header) -> _Header:
        """Read a header like 'id, "last, first"' again: a quote counts only once the space before it is skipped."""
        with closing(self._records(header.delimiter, start=header.line, spaced=True)) as records:
            _, cells = next(records)
        key = find_name(cells, self._field)
        return header._replace(spaced=False) if key is None else header._replace(cells=cells, key=key)

    def _first_records(self, delimiter: str) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows among which the header may be, as far as *delimiter* makes sense of them."""
        with closing(self._records(delimiter, strict=False)) as records, suppress(_MalformedError):
            yield from islice(records, HEADER_ROWS_MAX)

    def _records(
        self, delimiter: str, *, start: int = 1, spaced: bool = False, strict: bool = True
    ) -> Generator[tuple[int, list[str]], None, None]:
        """Yield each row from the line *start* on, with the line in which it begins.

        Without *strict*, a quote that is never closed swallows all rows behind it.
        """
        csv.field_size_limit(ROW_MAX)
        number, begin, size = 0, start, 0

        def lines() -> Iterator[str]:
            nonlocal number, size
            while line := text.readline(ROW_MAX + 1):
                number += 1
                if INVALID in line:
                    raise self._source.encoding_error(number)
                if number >= start:
                    size += len(line)
                    if size > ROW_MAX:
                        raise csv.Error(f"it has more than {ROW_MAX:,} characters")
                    yield line.removeprefix("\ufeff") if number == begin else line

        with self._source.text(newline="") as text:
            try:
                for cells in csv.reader(lines(), delimiter=delimiter, skipinitialspace=spaced, strict=strict):
                    yield begin, cells
                    begin, size = number + 1, 0
            except csv.Error as error:
                problem = str(error).replace("\t", r"\t")
                raise _MalformedError(
                    f"in the row that begins in line {begin}: {problem}. A cell that starts with a quote must end with"
                    ' one, and quotes inside it must be doubled ("")'
                ) from None


def _filled(cells: list[str]) -> int:
    return sum(bool(cell.strip(_BLANK)) for cell in cells)


def _column_names(header: _Header) -> list[str]:
    """Return the names without the spaces around them, unless only those tell two columns apart."""
    stripped = [cell.strip(_BLANK) for cell in header.cells]
    counts = Counter(stripped)
    names = [name if counts[name] == 1 or not name else cell for name, cell in zip(stripped, header.cells, strict=True)]
    for name, count in Counter(names).items():
        if name and count > 1:
            raise BadRequestError(
                f"line {header.line}: there are several fields {excerpt(name)}: give them different names"
            )
    return names


def _repeats_header(cells: list[str], header: _Header, folded: list[str]) -> bool:
    if len(folded) == 1:  # a single cell in another case is more likely a key
        return cells == header.cells
    return len(cells) == len(folded) and fold(cells[0]) == folded[0] and list(map(fold, cells)) == folded


def _surplus_error(line: int, count: int, header: _Header) -> BadRequestError:
    return BadRequestError(
        f"line {line}: the row has {count} cells, but the header has {len(header.cells)}."
        f" Put quotes around cells that contain {header.delimiter!r}, or name the extra columns in line {header.line}"
    )


def _key(cells: list[str], line: int, header: _Header, warnings: Warnings) -> bytes:
    key = cells[header.key] if header.key < len(cells) else ""
    bare = key.strip(_BLANK)
    if not bare:
        raise BadRequestError(
            f"line {line}: the key column {excerpt(header.cells[header.key])} is empty: fill it in or remove the row"
        )
    if bare != key:
        warnings.add("keys with spaces", line, f"the spaces around {excerpt(key)} are part of the key")
    return key.encode()
