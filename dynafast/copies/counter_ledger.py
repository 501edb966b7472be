"""Notes what an import has done with each counter. The notes are on disk, so memory does not grow with the file."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from dynafast.errors import DynafastError


class Counts(NamedTuple):
    """One window of a counter.

    Attributes:
        id: that of the window.
        saved: its count in the file.
        live: its count in the cluster, if the import has left it alone; None: the import writes it.
    """

    id: bytes
    saved: int
    live: int | None = None


class CounterLedger:
    """A temporary SQLite database, which is created for the first counter. Close it afterwards."""

    def __init__(self) -> None:
        self._database: Any = None

    def get(self, id: bytes) -> Counts | None:
        """Return the note on a window, if there is one."""
        with self._opened() as database:
            row = database.execute("SELECT * FROM counts WHERE id = ?", [id]).fetchone()
        return None if row is None else _counts(*row)

    def put(self, counts: Counts) -> None:
        """Add a note, or replace that on the same window."""
        # A sum may exceed SQLite's integers.
        live = None if counts.live is None else str(counts.live)
        with self._opened() as database:
            database.execute("REPLACE INTO counts VALUES (?, ?, ?)", [counts.id, str(counts.saved), live])

    def __iter__(self) -> Iterator[Counts]:
        if self._database is not None:
            with self._opened() as database:
                for row in database.execute("SELECT * FROM counts ORDER BY rowid"):
                    yield _counts(*row)

    def close(self) -> None:
        """Delete the database."""
        if self._database is not None:
            self._database.close()

    @contextmanager
    def _opened(self) -> Iterator[Any]:
        import sqlite3  # here: a Python that was built without it still imports files without counters

        try:
            if self._database is None:
                self._database = sqlite3.connect("")
                self._database.execute("CREATE TABLE counts (id BLOB PRIMARY KEY, saved TEXT, live TEXT)")
            yield self._database
        except sqlite3.OperationalError as error:
            message = f"the counters cannot be checked ({error}): point TMPDIR to a disk with free space"
            raise DynafastError(message) from error


def _counts(id: bytes, saved: str, live: str | None) -> Counts:
    return Counts(id, int(saved), None if live is None else int(live))
