"""What all text formats share: the rows that they yield, their limits, and the check of a whole file."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from typing import NamedTuple

import xxhash

from dynafast._ext.keys import split_item
from dynafast.client.calls.restore import exported_state
from dynafast.client.results import Version
from dynafast.copies.formats.doubts import Doubt, Doubts
from dynafast.copies.formats.source import SourceFile
from dynafast.copies.states import State
from dynafast.errors import BadRequestError, DynafastError
from dynafast.protocol.limits import KEY_MAX, VALUE_MAX

EXCERPT_MAX = 60  # characters of the user's text in a message
NAMES_MAX = 20  # columns or fields in a message
FOLDED_MAX = 1000  # characters of a name that is compared without its case and spaces


class TextRow(NamedTuple):
    """One key of a text file.

    Attributes:
        line: where the row starts, counted from 1.
        key: the key.
        versions: its values, the oldest first.
        origin: the id of the cluster that has exported the row; None: it is the user's own.
        fence: the fencing token of an atomic key.
    """

    line: int
    key: bytes
    versions: Sequence[Version]
    origin: str | None = None
    fence: int = 0

    def state(self) -> State:
        """Return the key's state."""
        return exported_state(self.key, self.versions, self.fence)


def excerpt(text: str) -> str:
    """Return the start of the user's text in quotes, with control characters escaped."""
    return repr(text[:EXCERPT_MAX]) + ("..." if len(text) > EXCERPT_MAX else "")


def name_list(names: Sequence[str]) -> str:
    """Return the names of columns or fields for a message."""
    return ", ".join(map(excerpt, names[:NAMES_MAX])) + (", ..." if len(names) > NAMES_MAX else "")


def fold(name: str) -> str:
    """Return the name of a column or field as it is compared if there is no exact match."""
    return name if len(name) > FOLDED_MAX else " ".join(name.casefold().split())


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


def check_not_blank(source: SourceFile, doubts: Doubts) -> None:
    """Doubt a file that lacks even a header or an empty list."""
    if source.is_blank():
        cause = "the file is empty, so the command that was to write it may have failed"
        doubts.check(Doubt.EMPTY, cause, "import nothing")


def check(rows: Iterable[TextRow], doubts: Doubts, show: Callable[[int], object]) -> int:
    """Read all of *rows* without writing any, and return how many there are.

    To find rows that give one key different values, the keys go to a temporary SQLite database. That sorts them on
    disk, so memory does not grow with the file. *show* is called now and then with the number of rows so far.

    Raises:
        BadRequestError: a row cannot be imported, or is doubtful. The message names the line, the cause and the remedy.
    """
    import sqlite3  # here: a Python that was built without it still runs every other command

    def keys() -> Iterator[tuple[bytes, int, bytes]]:
        for count, row in enumerate(rows, 1):
            _check_limits(row)
            if count % 10_000 == 0:
                show(count)
            yield row.key, row.line, _digest(row)

    if Doubt.DUPLICATES in doubts.accepted:
        return sum(1 for _ in keys())
    try:
        with closing(sqlite3.connect("")) as database:
            database.execute("CREATE TABLE keys (key BLOB, line INTEGER, digest BLOB)")
            count = database.executemany("INSERT INTO keys VALUES (?, ?, ?)", keys()).rowcount
            database.execute("CREATE INDEX by_key ON keys (key)")
            duplicate = database.execute(_FIRST_DUPLICATE).fetchone()
    except sqlite3.OperationalError as error:
        raise DynafastError(f"the keys cannot be checked ({error}): point TMPDIR to a disk with free space") from error
    if duplicate is not None:
        key, line, first = duplicate
        shown = " with item ".join(excerpt(part.decode(errors="backslashreplace")) for part in split_item(key) or [key])
        cause = f"line {line}: duplicate key {shown}, which has another value in line {first}: remove one of the rows"
        doubts.check(Doubt.DUPLICATES, cause, "let the last row of each key win")
    return count


_FIRST_DUPLICATE = """
SELECT later.key, later.line, first.line
FROM (SELECT key, min(rowid) AS position FROM keys GROUP BY key HAVING count(*) > 1) AS repeated
JOIN keys AS first ON first.rowid = repeated.position
JOIN keys AS later ON later.key = repeated.key AND later.digest != first.digest
ORDER BY later.rowid LIMIT 1
"""


def _digest(row: TextRow) -> bytes:
    digest = xxhash.xxh3_64(seed=row.fence)
    for version in row.versions:
        digest.update(b"%d %d " % (version.end, len(version.value)))
        digest.update(version.value)
    return digest.digest()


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
