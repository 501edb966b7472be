"""What all text formats share: the rows that they yield, their limits, and the check of a whole file."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

from dynafast._ext.keys import split_item
from dynafast.client.results import Version
from dynafast.copies.states import State, exported_state
from dynafast.errors import BadRequestError, DynafastError
from dynafast.limits import KEY_MAX, VALUE_MAX

WARNINGS_MAX = 10  # shown of each kind; the rest are counted
EXCERPT_MAX = 60  # characters of the user's text in a message
NAMES_MAX = 20  # columns or fields in a message


class TextRow(NamedTuple):
    """One key of a text file.

    Attributes:
        line: where the row starts, counted from 1.
        key: the key.
        versions: its values, the oldest first.
        own: whether the row was exported from the cluster that it is imported into.
        fence: the fencing token of an atomic key.
    """

    line: int
    key: bytes
    versions: Sequence[Version]
    own: bool = False
    fence: int = 0

    def state(self) -> State:
        """Return the key's state."""
        state = exported_state(self.key, self.versions) if self.versions else State(self.key, ())
        return state._replace(fence=self.fence) if self.fence else state


class Warnings:
    """Collects the warnings about a file, in bounded memory."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._shown: list[tuple[int, str]] = []

    def add(self, kind: str, line: int, text: str) -> None:
        """Record a warning. *kind* names all warnings of its sort in the plural, such as "short rows"."""
        self._counts[kind] += 1
        if self._counts[kind] <= WARNINGS_MAX:
            self._shown.append((line, text))

    def __iter__(self) -> Iterator[str]:
        for line, text in sorted(self._shown):
            yield f"line {line}: {text}"
        for kind, count in self._counts.items():
            if count > WARNINGS_MAX:
                yield f"{count:,} {kind} in all; the first {WARNINGS_MAX} are shown"


def excerpt(text: str) -> str:
    """Return the start of the user's text in quotes, with control characters escaped."""
    return repr(text[:EXCERPT_MAX]) + ("..." if len(text) > EXCERPT_MAX else "")


def name_list(names: Sequence[str]) -> str:
    """Return the names of columns or fields for a message."""
    return ", ".join(map(excerpt, names[:NAMES_MAX])) + (", ..." if len(names) > NAMES_MAX else "")


def fold(name: str) -> str:
    """Return the name of a column or field as it is compared if there is no exact match."""
    return " ".join(name.replace("\ufeff", "").casefold().split())


def find_name(names: Sequence[str], wanted: str) -> int | None:
    """Return the index of *wanted* in *names*: the exact match, else the only one that differs in case or spaces."""
    if wanted in names:
        return names.index(wanted)
    folded = fold(wanted)
    similar = [index for index, name in enumerate(names) if fold(name) == folded]
    return similar[0] if len({names[index] for index in similar}) == 1 else None


def version_of(value: bytes, expiry: int = 0) -> Version:
    """Return a value to be written, which expires at the timestamp *expiry*; 0: never."""
    return Version(0, 0, 0, b"", value, expiry)


def check(rows: Iterable[TextRow], warnings: Warnings, show: Callable[[int], object]) -> int:
    """Read all of *rows* without writing any, warn about duplicate keys, and return how many rows there are.

    The keys go to a temporary SQLite database, which sorts them on disk, so memory does not grow with the file. *show*
    is called now and then with the number of rows so far.

    Raises:
        BadRequestError: a row cannot be imported. The message names the line, the cause and the remedy.
    """
    import sqlite3  # here: a Python that was built without it still runs every other command

    def keys() -> Iterator[tuple[bytes, int]]:
        for count, row in enumerate(rows, 1):
            _check_limits(row)
            if count % 10_000 == 0:
                show(count)
            yield row.key, row.line

    try:
        with closing(sqlite3.connect("")) as database:
            database.execute("CREATE TABLE keys (key BLOB, line INTEGER)")
            count = database.executemany("INSERT INTO keys VALUES (?, ?)", keys()).rowcount
            database.execute("CREATE INDEX by_key ON keys (key)")
            for key, line, first in database.execute(_DUPLICATES):
                parts = split_item(key) or [key]
                shown = " with item ".join(excerpt(part.decode(errors="backslashreplace")) for part in parts)
                warnings.add("duplicate keys", line, f"duplicate key {shown}, first in line {first}; the last row wins")
    except sqlite3.OperationalError as error:
        raise DynafastError(f"the keys cannot be checked ({error}): point TMPDIR to a disk with free space") from error
    return count


_DUPLICATES = """
SELECT later.key, later.line, first.line
FROM (SELECT key, min(rowid) AS position FROM keys GROUP BY key HAVING count(*) > 1) AS repeated
JOIN keys AS first ON first.rowid = repeated.position
JOIN keys AS later ON later.key = repeated.key AND later.rowid > repeated.position
ORDER BY later.rowid
"""


def _check_limits(row: TextRow) -> None:
    if not 0 < len(row.key) <= KEY_MAX:
        raise BadRequestError(
            f"line {row.line}: the key has {len(row.key):,} bytes, and must have 1 to {KEY_MAX:,}: choose another key"
        )
    for version in row.versions:
        if len(version.value) > VALUE_MAX:
            raise BadRequestError(
                f"line {row.line}: the value has {len(version.value):,} bytes, and the limit is {VALUE_MAX:,}:"
                " split it or remove the row"
            )
