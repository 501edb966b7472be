"""Erases deleted data from the disk, by forced compaction within a budget.

RocksDB keeps the bytes of a deleted or overwritten value until a compaction happens to rewrite its file. So after a
deletion the eraser makes a pass over all column families, a key range at a time. Each step waits until the budget has
saved up the bytes that it will write: a small store is clean within minutes, and a large one is not rewritten over and
over. RocksDB's periodic compaction is the upper bound, also across restarts. A pass on request ignores the budget.

A step needs free space for its output. A blob file has values of all key ranges, and is deleted only after a sweep over
all of them. So if the disk cannot take a copy of all blobs, a pass makes several sweeps, each for the oldest files.

A step that rewrites blobs changes their cutoff twice, and the whole node stands still for three fsyncs each time. So it
is postponed while the disk is slow, unless it was requested.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple

from rocksdict import BottommostLevelCompaction, CompactOptions

from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.blobs import BlobCollector
from dynafast.storage.database import Database
from dynafast.storage.interface import Family
from dynafast.storage.reserve import RESERVE_MAX
from dynafast.text.wording import size_text

BASE_RATE = 50_000  # bytes per second that forced compaction may write,
WRITE_SHARE = 0.1  # plus this share of what the store accepts meanwhile
STEP_BYTES = 256 * 1024 * 1024  # of the last level
FULL_S = 30.0  # a step of a requested pass waits this long at most for free space
ATTEMPTS_MAX = 4  # of such a step on a nearly full disk, where RocksDB's own compactions compete for the space,
RETRY_S = 1.0  # with this pause after each
PLAN_S = 10.0  # between two estimates of the next step
SLOW_SYNC_S = 0.08  # with slower fsyncs, a change of the cutoff would hold requests up for a quarter of a second
POSTPONE_S = 600.0  # how long a step waits at most for faster ones
PERIOD_S = 7 * 86_400  # RocksDB rewrites files that are older
FIRST_REMINDER_S, REMINDER_S = 600.0, 86_400.0  # an idle RocksDB looks for such files only when its options are set


class _Step(NamedTuple):
    """The next range of a pass: its last key (None: to the end), the bytes it holds, and the bytes it will write."""

    last: bytes | None
    size: int
    cost: int


@dataclass(slots=True)
class _Pass:
    """A pass over all column families.

    Attributes:
        deletions: the store's count when it began.
        newest_blobs: the number of the newest blob file when the current family's first sweep began; None before that.
        swept_blobs: the current sweep rewrites the blob files up to this number.
        since: when its next step began to wait for free space.
        failures: how often that step has failed.
        postponed_at: when that step was first postponed for a slow disk.
    """

    deletions: int
    requested: bool
    families: list[Family] = field(default_factory=lambda: list(Family))  # those left, the current one first
    cursor: bytes = b""
    newest_blobs: int | None = None
    swept_blobs: int = 0
    since: float | None = None
    failures: int = 0
    postponed_at: float | None = None
    done: int = 0
    total: int = 0
    error: str | None = None


class Eraser:
    """Plans and runs forced compactions.

    Args:
        database: what to compact.
        blobs: its blob GC.
        written: returns the bytes that the store has accepted so far.

    Attributes:
        deletions: the owner increases this whenever something has to leave the disk.
    """

    def __init__(self, database: Database, blobs: BlobCollector, written: Callable[[], int]) -> None:
        self.deletions = 0
        self._database = database
        self._blobs = blobs
        self._written = written
        self._erased = 0  # `deletions` at the beginning of the last complete pass
        self._pass: _Pass | None = None
        self._requested: _Pass | None = None
        self._credit = 0.0
        self._planned: tuple[float, int] | None = None  # the time of the last estimate, and `written` then
        self._remind_at: float | None = None
        self._remind = self._period_set = False

    def request(self) -> None:
        """Do as `hurry`, and report that pass in `progress`."""
        self.hurry()
        self._requested = self._pass

    def hurry(self) -> None:
        """Begin a pass that ignores the budget, in place of the current one."""
        total = sum(self._size(family) for family in Family)
        self._pass = _Pass(self.deletions, requested=True, total=total)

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
        if self._database.is_halted:
            return False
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
            since = self._pass.since = now if self._pass.since is None else self._pass.since
            is_pausing = self._pass.failures > 0 and now < since + RETRY_S
            return now >= since + FULL_S or not (is_pausing or self._awaits_space(self._pass))
        since, written = self._planned = self._planned or (now, self._written())
        if now - since < PLAN_S:
            return False
        self._planned = now, self._written()
        self._credit += (now - since) * BASE_RATE + (self._planned[1] - written) * WRITE_SHARE
        if self._database.corrupt_files or self._database.full:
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
                    current.failures, current.since = current.failures + 1, None
                    if current.failures < ATTEMPTS_MAX and self._may_lack_space(failure):
                        return
                    current.error = str(failure)
                    self._end(current)
                raise failure from error

    def _may_lack_space(self, failure: StoreError) -> bool:
        is_corrupt = isinstance(failure, CorruptRecordError) or bool(self._database.corrupt_files)
        return not is_corrupt and self._database.reserve.free() < RESERVE_MAX

    def _awaits_space(self, current: _Pass) -> bool:
        """Whether the store has yet to recover from a full disk, or RocksDB's own compactions need the free space."""
        database = self._database
        if database.full and database.background_error():
            return True
        free = database.reserve.free()
        busy = database.number("num-running-compactions") or database.number("compaction-pending")
        return bool(busy) and free < RESERVE_MAX and free < 2 * self._next_step(current).cost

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
        last, size, size_max = None, 0, min(STEP_BYTES, self._database.reserve.free() // 8)
        for table in bottom:
            if table.last >= current.cursor:
                size += table.size
                if size >= size_max and table is not bottom[-1]:
                    last = table.last
                    break
        size = self._size(family) * size // sum(table.size for table in bottom)
        fresh = self._database.number("cur-size-all-mem-tables", family)
        return _Step(last, size, size + fresh + sum(table.size for table in tables if table.level <= levels[0]))

    def _advance(self, current: _Pass) -> None:
        if self._database.corrupt_files:
            raise StoreError(f"{self._database.corrupt_files[0].name} is corrupt: see the warnings of dynafast status")
        # A step that waits already would only write more small files.
        if current.postponed_at is not None and self._postpone(current):
            return
        self._flush()
        if self._database.blob_files(current.families[0]) and self._postpone(current):
            return
        current.postponed_at = None
        if not current.cursor:
            self._begin_sweep(current)
        step = self._next_step(current)
        self._compact(current.families[0], current.cursor, step.last, current.swept_blobs)
        current.done, current.since, current.failures = current.done + step.size, None, 0
        if step.last is not None:
            current.cursor = step.last + b"\0"
            return
        current.cursor = b""
        if current.swept_blobs < (current.newest_blobs or 0):
            return
        current.newest_blobs, current.swept_blobs = None, 0
        del current.families[0]
        if not current.families:
            self._erased = current.deletions
            self._end(current)

    def _postpone(self, current: _Pass) -> bool:
        """Put the next step off if the disk is slow, and return whether it was."""
        if current.requested or self._planned is None:
            return False
        now, _ = self._planned
        since = now if current.postponed_at is None else current.postponed_at
        if now - since >= POSTPONE_S or self._database.time_sync() <= SLOW_SYNC_S:
            return False
        current.postponed_at = since
        self._credit += self._next_step(current).cost
        return True

    def _begin_sweep(self, current: _Pass) -> None:
        """Choose the blob files to rewrite: as many as the disk has space for, and at least one more."""
        blobs = self._database.blob_files(current.families[0])
        if current.newest_blobs is None:
            current.newest_blobs = max(blobs, default=0)
        left = [number for number in blobs if current.swept_blobs < number <= current.newest_blobs]
        space = self._blobs.space()
        count = max(1, sum(total <= space for total in accumulate(blobs[number] for number in left)))
        current.swept_blobs = left[count - 1] if count < len(left) else current.newest_blobs

    def _flush(self) -> None:
        for family in Family:
            self._database.family(family).flush(wait=True)  # after the last one, RocksDB deletes the WAL

    def _compact(self, family: Family, first: bytes, last: bytes | None, newest_blobs: int) -> None:
        """Rewrite every file with keys from *first* to *last*, and their blobs in files up to *newest_blobs*."""
        database, handle = self._database, self._database.family(family)
        # These must disappear. A file that only spans the range may have no key in it, and then RocksDB skips it.
        old = {
            table
            for table in database.tables(family)
            if any(first <= key and (last is None or key <= last) for key in (table.first, table.last))
        }
        options = CompactOptions()
        options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        with self._blobs.forced(newest_blobs):  # else blob files keep deleted values until there are enough of them
            while True:
                handle.compact_range(first or None, last, options)  # swallows errors
                names = {table.name for table in database.tables(family)}
                left = {table for table in old if table.name in names}
                if not left or left == old:
                    break
                # Where files that it has just written lie between old ones, RocksDB may stop before the range ends.
                old, first = left, max(first, min(table.first for table in left))
        if left:
            raise database.background_error() or StoreError(
                f"RocksDB has not compacted {min(left).name}, with {size_text(database.reserve.free())} free on the "
                "disk: free more space, or see the file LOG in the data directory"
            )

    def _set_period(self) -> None:
        if self._period_set:  # at first the memtables are only minutes old, and a flush may set off a large compaction
            self._flush()
        self._period_set = True
        for family in Family:
            period = str(PERIOD_S)
            self._database.family(family).set_options({"ttl": period, "periodic_compaction_seconds": period})
