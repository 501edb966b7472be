"""The backups in a repository: numbered files, each full or an increment of the one before, and an index.

The index tells a missing first or last file from one that never existed.

A run reads only the summaries of the backups that it continues. So a command that fails to read the states of a backup
leaves a *marker* beside it, which later runs and listings see. A command that reads all its states removes the marker.
"""

import errno
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import BinaryIO, NamedTuple

from dynafast._ext.states import StatePage
from dynafast.copies.backups import files
from dynafast.copies.backups.files import INDEX, Summary, file_name, marker_name, number_of
from dynafast.copies.backups.repository import BackupError, Repository, UnusableError, WrongDirectoryError
from dynafast.copies.pipeline import Meter


class SeriesEntry(NamedTuple):
    """One backup of a listing, or the last of a run of missing ones.

    Attributes:
        summary: None if it cannot be read.
        size: bytes of its file.
        problem: why it cannot be restored.
    """

    number: int
    summary: Summary | None
    size: int
    problem: str | None


class Backups:
    """The backups in a repository. Use it only within `reading` or `writing`.

    Attributes:
        first, last: the numbers of the oldest and the newest backup; *last* is 0 if there is none.
        problem: why the index cannot be read. Then the range is that of the files.
    """

    def __init__(self, repository: Repository) -> None:
        self.repository, self.location = repository, repository.location
        self.first, self.last = 1, 0
        self.problem: str | None = None
        self._has_had_backups = False
        self._markers: set[str] = set()

    def path(self, number: int) -> str:
        """Return where a backup is, for messages."""
        return f"{self.location}/{file_name(number)}"

    def sizes(self) -> dict[int, int]:
        """Return the number and the size of each backup's file, in order."""
        sizes = self.repository.sizes()
        return {number: sizes[name] for name in sorted(sizes) if (number := number_of(name))}

    # ---- locks

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Keep a prune from replacing or deleting files. This needs no right to write."""
        with ExitStack() as lock:
            try:
                lock.enter_context(self.repository.reading())
                self._load()
            except OSError as error:
                raise BackupError(f"{self.location} cannot be read: {_cause(error)}") from error
            if not self.last:
                raise self._no_backups()
            yield

    @contextmanager
    def writing(self, *, create: bool) -> Iterator[None]:
        """Be the only writer. Without *create*, or once it has had backups, the repository must have some.

        So a schedule starts no new series in the empty mount point of a share that is away.
        """
        create = create and not self._has_had_backups
        try:
            if create:
                self.repository.create()
            self._check_is_ours(create=create)
        except OSError as error:
            kind = BackupError if self._has_had_backups else WrongDirectoryError
            raise kind(f"{self.location} cannot be used: {_cause(error)}") from error
        try:
            with self.repository.writing():
                self._load()
                if not (create or self.last):
                    raise self._no_backups()
                yield
        except BlockingIOError:
            raise BackupError(f"another backup or prune is writing to {self.location}: wait for it to end") from None
        except OSError as error:
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
            remedy = ". Free some space; a prune may need as much as one full backup" * is_full
            raise BackupError(
                f"{self.location} cannot be written: {_cause(error)}. The earlier backups are unharmed{remedy}"
            ) from error

    @contextmanager
    def without_readers(self) -> Iterator[None]:
        """Keep readers waiting. Raises BackupError if there is one."""
        with ExitStack() as lock:
            try:
                lock.enter_context(self.repository.without_readers())
            except BlockingIOError:
                raise BackupError(f"a restore or a verification is reading {self.location}: prune later") from None
            yield

    def _check_is_ours(self, *, create: bool) -> None:
        names = self.repository.sizes()
        if any(map(number_of, names)):
            return
        if not create:
            raise self._no_backups()
        if any(name != INDEX and not name.startswith(".") for name in names):
            raise WrongDirectoryError(f"{self.location} has other files, and no backup: name a new or empty directory")

    def _no_backups(self) -> BackupError:
        if self._has_had_backups:
            return BackupError(f"{self.location} no longer has its backups: mount it again, or restart to start over")
        return WrongDirectoryError(f"{self.location} has no backup: name a directory that dynafast backup has written")

    # ---- the index

    def _load(self) -> None:
        path, found = f"{self.location}/{INDEX}", None
        try:
            with self.repository.open(INDEX) as file:
                found = files.read_index(file, path)
        except ConnectionError:
            raise
        except OSError:
            pass
        numbers = self.sizes()
        self.first, self.last, self.problem = min(numbers, default=1), max(numbers, default=0), None
        if found is not None:
            self.first, self.last = found[0], max(found[1], self.last)  # a crash may precede its update
        elif numbers:
            self.problem = f"{path} is missing or corrupt, so the newest backups may be missing unnoticed"
        self._has_had_backups |= bool(numbers)
        self._markers = {name for name in self.repository.sizes() if name.endswith(files.MARKER)}

    def set_range(self, first: int, last: int) -> None:
        """Store the index."""
        with self.repository.replacing(INDEX) as file:
            files.write_index(file, first, last)
        self.first, self.last, self.problem = first, last, None
        self._has_had_backups |= bool(last)

    # ---- one backup

    @contextmanager
    def _opened(self, number: int) -> Iterator[BinaryIO]:
        try:
            with self.repository.open(file_name(number)) as file:
                yield file
        except FileNotFoundError as error:
            raise UnusableError(f"{self.path(number)} is missing") from error
        except OSError as error:
            kind = BackupError if isinstance(error, ConnectionError) else UnusableError
            raise kind(f"{self.path(number)} cannot be read: {_cause(error)}") from error

    def summary(self, number: int) -> Summary:
        """Return the summary of a backup, without checking its states. Raises BackupError."""
        with self._opened(number) as file:
            summary = files.Reader(file, self.path(number)).summary
        if summary.number != number:
            raise UnusableError(f"{self.path(number)} holds backup {summary.number}: it has been renamed")
        return summary

    def pages(self, number: int) -> Iterator[StatePage]:
        """Yield the states of a backup, and check them. Of two states of a key, the later counts. Raises BackupError.

        A full backup of format 2 begins with all existing keys in ascending pages.
        """
        try:
            with self._opened(number) as file:
                yield from files.Reader(file, self.path(number)).pages()
        except UnusableError as error:
            self._mark(number, error)
            raise
        self.unmark(number)

    def verify(self, number: int, meter: Meter) -> None:
        """Read all of a backup's file. Raises BackupError at the first sign that it is not as it was written."""
        for page in self.pages(number):
            meter.add(len(page))

    def delete(self, number: int) -> None:
        """Delete a backup's file and its marker."""
        self.unmark(number)
        self.repository.delete(file_name(number))

    # ---- markers

    def _mark(self, number: int, problem: UnusableError) -> None:
        """Leave a marker. If that fails, as it does without the right to write, raise *problem* with a remedy."""
        if (name := marker_name(number)) in self._markers:
            return
        try:
            with suppress(BlockingIOError), self.repository.replacing(name):  # another command may have been faster
                pass
        except OSError as error:
            raise UnusableError(
                f"{problem} (run dynafast backup with --full, since later runs cannot be told: {_cause(error)})"
            ) from error
        self._markers.add(name)

    def unmark(self, number: int) -> None:
        """Remove a backup's marker, if it has one and the repository may be written."""
        if (name := marker_name(number)) in self._markers:
            self._markers.remove(name)
            with suppress(OSError):
                self.repository.delete(name)

    def _check_unmarked(self, number: int) -> None:
        if marker_name(number) in self._markers:
            raise UnusableError(f"{self.path(number)} was corrupt or unreadable when it was last read")

    # ---- chains

    def chain(self, number: int) -> list[Summary]:
        """Return what it takes to restore a backup: a full one, then increments. Raises BackupError."""
        chain = [self.summary(number)]
        while chain[-1].parent is not None:
            chain.append(self.summary(chain[-1].number - 1))
            if problem := self._mismatch(chain[-2], chain[-1]):
                raise UnusableError(problem)
        return chain[::-1]

    def unmarked_chain(self, number: int) -> list[Summary]:
        """Do as `chain`, and also raise UnusableError if one of these backups has a marker."""
        chain = self.chain(number)
        for summary in chain:
            self._check_unmarked(summary.number)
        return chain

    def _mismatch(self, increment: Summary, before: Summary | None) -> str | None:
        if before is not None and before.id == increment.parent:
            return None
        return f"{self.path(increment.number - 1)} is not the backup that {file_name(increment.number)} continues"

    def entries(self, verified: Meter | None = None) -> list[SeriesEntry]:
        """List all backups. With *verified*, read their states too, and count them there."""
        entries: list[SeriesEntry] = []
        expected, sizes = self.first, self.sizes()
        for number in [*(number for number in sizes if self.first <= number <= self.last), self.last + 1]:
            if number == expected + 1:
                entries.append(SeriesEntry(expected, None, 0, f"{self.path(expected)} is missing"))
            elif number > expected:
                entries.append(SeriesEntry(number - 1, None, 0, f"backups {expected} to {number - 1} are missing"))
            if number <= self.last:
                entries.append(self._entry(number, sizes[number], entries[-1] if entries else None, verified))
            expected = number + 1
        return entries

    def _entry(self, number: int, size: int, before: SeriesEntry | None, verified: Meter | None) -> SeriesEntry:
        summary = None
        try:
            summary = self.summary(number)
            if verified is not None:
                self.verify(number, verified)
            self._check_unmarked(number)
        except (UnusableError, WrongDirectoryError) as error:
            return SeriesEntry(number, summary, size, str(error))
        if summary.parent is None:
            return SeriesEntry(number, summary, size, None)
        if before is None:
            return SeriesEntry(number, summary, size, f"{self.path(number - 1)} is missing")
        return SeriesEntry(number, summary, size, before.problem or self._mismatch(summary, before.summary))


def _cause(error: OSError) -> str:
    return error.strerror or str(error)
