"""The last state of each key in a full backup and its increments, in the order of the ring.

A full backup of format 2 begins with one sorted run, which is read where it is. All else is sorted first.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from itertools import islice

from dynafast._ext.states import StatePage
from dynafast.copies.backups.series import Backups
from dynafast.copies.pipeline import Meter
from dynafast.copies.sorting import Sorter, merged_runs


class Merged:
    """A backup as if it were full. See `merged`.

    Attributes:
        summary: that of its last increment.
        count: how many states its files have, superseded ones included.
    """

    def __init__(self, backups: Backups, number: int) -> None:
        self._backups, self._chain = backups, backups.chain(number)
        self.summary = self._chain[-1]
        self.count = sum(one.keys + one.deletions for one in self._chain)
        self._sorted_count = 0  # pages at the beginning of the full backup
        self._rest, self._increments = Sorter(), Sorter()

    def _read(self, meter: Meter, visit: Callable[[StatePage], object]) -> None:
        last: bytes | None = b""  # None: the first run has ended
        for summary in self._chain:
            for page in filter(None, self._backups.pages(summary.number)):
                if summary.parent is not None:
                    self._increments.add(page)
                elif last is not None and page.first > last:
                    last, self._sorted_count = page.last, self._sorted_count + 1
                else:
                    last = None
                    self._rest.add(page)
                visit(page)
                meter.add(len(page))

    def pages(self) -> Iterable[StatePage]:
        """Return ascending pages. The deletions in them are those of increments: a full backup deletes nothing."""
        first_run = islice(filter(None, self._backups.pages(self._chain[0].number)), self._sorted_count)
        full = map(_only_fences, merged_runs(first_run, *self._rest.runs()))
        return merged_runs(full, *self._increments.runs())

    def changes(self) -> Iterable[StatePage]:
        """Return ascending pages with the last state of each key that an increment has."""
        return merged_runs(*self._increments.runs())

    def close(self) -> None:
        """Delete the temporary files."""
        self._rest.close()
        self._increments.close()


def _only_fences(page: StatePage) -> StatePage:
    """Return a page whose deletions delete nothing."""
    return page.current(0) if page.deletions else page


@contextmanager
def merged(backups: Backups, number: int, meter: Meter, visit: Callable[[StatePage], object] = len) -> Iterator[Merged]:
    """Verify all that a backup needs, and then yield it. Raises BackupError if a file is missing or corrupt.

    *meter* counts the states that are verified, and *visit* is given each page, superseded ones included.
    """
    with closing(Merged(backups, number)) as backup:
        meter.total = backup.count
        backup._read(meter, visit)
        yield backup
