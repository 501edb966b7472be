"""Erases deleted data from the disk, by forced compaction within a budget.

RocksDB keeps the bytes of a deleted or overwritten value until a compaction happens to rewrite its file. So after a
deletion the eraser makes a pass over all column families, a key range at a time. Each step waits until the budget has
saved up the bytes that it will write: a small store is clean within minutes, and a large one is not rewritten over and
over. RocksDB's periodic compaction is the upper bound, also across restarts. A pass on request ignores the budget.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from rocksdict import BottommostLevelCompaction, CompactOptions

from dynafast.errors import StoreError
from dynafast.storage.database import Database
from dynafast.storage.interface import Family

BASE_RATE = 50_000  # bytes per second that forced compaction may write,
WRITE_SHARE = 0.1  # plus this share of what the store accepts meanwhile
STEP_BYTES = 256 * 1024 * 1024  # of the last level
PLAN_S = 10.0  # between two estimates of the next step
PERIOD_S = 7 * 86_400  # RocksDB rewrites files that are older
FIRST_REMINDER_S, REMINDER_S = 600.0, 86_400.0  # an idle RocksDB looks for such files only when its options are set

_BLOB_CUTOFF = "blob_garbage_collection_age_cutoff"  # the share of blob files, the oldest, that a compaction rewrites


class _Step(NamedTuple):
    """The next range of a pass: its last key (None: to the end), the bytes it holds, and the bytes it will write."""

    last: bytes | None
    size: int
    cost: int


@dataclass(slots=True)
class _Pass:
    """A pass over all column families. ``deletions`` is the store's count when it began."""

    deletions: int
    requested: bool
    families: list[Family] = field(default_factory=lambda: list(Family))  # those left, the current one first
    cursor: bytes = b""
    done: int = 0
    total: int = 0
    error: str | None = None


class Eraser:
    """Plans and runs forced compactions.

    Args:
        database: what to compact.
        written: returns the bytes that the store has accepted so far.

    Attributes:
        deletions: the owner increases this whenever something has to leave the disk.
    """

    def __init__(self, database: Database, written: Callable[[], int]) -> None:
        self.deletions = 0
        self._database = database
        self._written = written
        self._erased = 0  # `deletions` at the beginning of the last complete pass
        self._pass: _Pass | None = None
        self._requested: _Pass | None = None
        self._credit = 0.0
        self._planned: tuple[float, int] | None = None  # the time of the last estimate, and `written` then
        self._remind_at: float | None = None
        self._remind = self._period_set = False

    def request(self) -> None:
        """Begin a pass that ignores the budget, in place of the current one."""
        total = sum(self._size(family) for family in Family)
        self._pass = self._requested = _Pass(self.deletions, requested=True, total=total)

    @property
    def hurried(self) -> bool:
        """Whether a requested pass is running."""
        return self._pass is not None and self._pass.requested

    def progress(self) -> dict[str, object]:
        """Return the state of the last requested pass, as `Store.compaction` describes it."""
        last = self._requested
        if last is None:
            return {"state": "idle", "done": 0, "total": 0, "error": None}
        state = "failed" if last.error else "running" if last.families else "done"
        done = min(last.done, last.total) if last.families else last.total
        return {"state": state, "done": done, "total": last.total, "error": last.error}

    def due(self, now: float) -> bool:
        """Return whether `work` has something to do at *now*, in seconds. Raises StoreError."""
        if self._remind_at is None:
            self._remind_at = now + FIRST_REMINDER_S
        if now >= self._remind_at:
            self._remind_at, self._remind = now + REMINDER_S, True
            return True
        if self._pass is None:
            if self.deletions == self._erased:
                return False
            self._pass, self._credit, self._planned = _Pass(self.deletions, requested=False), 0.0, None
        if self._pass.requested:
            return True
        since, written = self._planned = self._planned or (now, self._written())
        if now - since < PLAN_S:
            return False
        self._planned = now, self._written()
        self._credit += (now - since) * BASE_RATE + (self._planned[1] - written) * WRITE_SHARE
        if self._database.corrupt_files:
            return False
        cost = self._next_step(self._pass).cost
        if self._credit < cost:
            return False
        self._credit -= cost
        return True

    def work(self) -> None:
        """Do what is `due`. This blocks, so call it in a thread. Raises StoreError."""
        current, remind, self._remind = self._pass, self._remind, False
        with self._database.in_use:
            try:
                if remind:
                    self._set_period()
                elif current is not None:
                    self._advance(current)
            except Exception as error:
                failure = self._database.failure(error)
                if current is not None and current.requested and not remind:
                    current.error = str(failure)
                    self._end(current)
                raise failure from error

    def _end(self, current: _Pass) -> None:
        if self._pass is current:
            self._pass = None

    def _size(self, family: Family) -> int:
        names = ("live-sst-files-size", "live-blob-file-size", "cur-size-all-mem-tables")
        return sum(self._database.number(name, family) for name in names)

    def _next_step(self, current: _Pass) -> _Step:
        family = current.families[0]
        tables = self._database.tables(family)
        levels = sorted({table.level for table in tables} - {0})
        if len(levels) < 2:  # merging level 0 rewrites everything anyway
            return _Step(None, self._size(family), self._size(family))
        bottom = [table for table in tables if table.level == levels[-1]]
        last, size = None, 0
        for table in bottom:
            if table.last >= current.cursor:
                size += table.size
                if size >= STEP_BYTES and table is not bottom[-1]:
                    last = table.last
                    break
        size = self._size(family) * size // sum(table.size for table in bottom)
        fresh = self._database.number("cur-size-all-mem-tables", family)
        return _Step(last, size, size + fresh + sum(table.size for table in tables if table.level <= levels[0]))

    def _advance(self, current: _Pass) -> None:
        if self._database.corrupt_files:
            raise StoreError(f"{self._database.corrupt_files[0].name} is corrupt: see the warnings of dynafast status")
        self._flush()
        step = self._next_step(current)
        self._compact(current.families[0], current.cursor, step.last)
        current.done += step.size
        if step.last is not None:
            current.cursor = step.last + b"\0"
            return
        current.cursor = b""
        del current.families[0]
        if not current.families:
            self._erased = current.deletions
            self._end(current)

    def _flush(self) -> None:
        for family in Family:
            self._database.family(family).flush(wait=True)  # after the last one, RocksDB deletes the WAL

    def _compact(self, family: Family, first: bytes, last: bytes | None) -> None:
        """Rewrite every file with keys from *first* to *last*, and the blobs that these refer to."""
        database, handle = self._database, self._database.family(family)
        old = {t.name for t in database.tables(family) if t.last >= first and (last is None or t.first <= last)}
        options = CompactOptions()
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        options.set_exclusive_manual_compaction(False)
        has_blobs = database.number("num-blob-files", family)
        if has_blobs:  # else blob files with live values keep the deleted ones until half of them is garbage
            handle.set_options({_BLOB_CUTOFF: "1.0"})
        try:
            handle.compact_range(first or None, last, options)
        finally:
            if has_blobs:
                handle.set_options({_BLOB_CUTOFF: "0.25"})  # RocksDB's default
        if left := old & {table.name for table in database.tables(family)}:  # `compact_range` swallows errors
            raise database.background_error() or StoreError(f"RocksDB has not compacted {min(left)}: see its file LOG")

    def _set_period(self) -> None:
        if self._period_set:  # at first the memtables are only minutes old, and a flush may set off a large compaction
            self._flush()
        self._period_set = True
        for family in Family:
            period = str(PERIOD_S)
            self._database.family(family).set_options({"ttl": period, "periodic_compaction_seconds": period})
