"""Blob garbage collection (GC) that follows the garbage. This module owns RocksDB's *cutoff*.

A compaction rewrites those blobs of its keys that lie in the oldest blob files, and the cutoff says in what share of
the files. RocksDB has no other way to choose them, so garbage can be reached only by rewriting all older files.

The cutoff is usually 0, and values that never change cost no further writes. Once there is much garbage, a *collection*
sets it to a *window* of files that fits on the disk, and has RocksDB compact for their sake. Rewritten blobs go to new
files, so the window moves on by itself, through any amount of live data. The collection ends when it has passed the
garbage.

Each change of the cutoff syncs three files while it holds the GIL. A collection needs two changes, and more only if its
window stops fitting. The eraser takes precedence while it compacts.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import accumulate

from dynafast.storage.budget import MIB
from dynafast.storage.database import BlobFile, Database

GARBAGE_SHARE = 1 / 4  # a collection begins when this share of the store is garbage,
GARBAGE_MIN = 256 * MIB  # and at least so many bytes
CRAMPED_SHARE = 1 / 16  # this share is enough if the garbage exceeds half of the free space
SPACE_SHARE = 3  # the rewritten blobs take at most this part of the free space
WINDOWS = 8  # a window has at most this part of the live blobs, since RocksDB may rewrite one more before it is stopped
LIST_EACH_S = 0.002  # between two listings of the blob files, for each of them


def garbage_limit(stored: int, free: int) -> float:
    """Return the bytes of garbage above which a collection begins, in a store of *stored* bytes."""
    return min(max(GARBAGE_SHARE * stored, GARBAGE_MIN), max(CRAMPED_SHARE * stored, free / 2))


def worth_rewriting(files: Sequence[BlobFile]) -> int:
    """Return how many of *files*, the oldest first, a collection rewrites. They hold at least half of the garbage.

    It spares the newest files, as far as their share of garbage is less than half of the average.
    """
    share = sum(file.garbage for file in files) / sum(file.live + file.garbage for file in files) / 2
    gains = list(accumulate(file.garbage - share * (file.live + file.garbage) for file in files))
    return gains.index(max(gains)) + 1


class BlobCollector:
    """Sets the cutoff of *database*.

    Attributes:
        pending: the bytes of the blobs that a compaction of all keys would rewrite.
    """

    def __init__(self, database: Database) -> None:
        self.pending = 0
        self._database = database
        self._next = 0.0
        self._last = 0  # the number of the last file that the current collection must rewrite; 0: there is none

    def space(self) -> int:
        """Return how many bytes of blobs may be rewritten at once."""
        return self._database.reserve.free() // SPACE_SHARE

    def adjust(self, now: float) -> None:
        """Begin, continue or end a collection, unless the eraser is compacting. Raises StoreError."""
        database = self._database
        if now < self._next or not database.in_use.acquire(blocking=False):
            return
        try:
            is_wanted = not database.corrupt_files and (self._last > 0 or self._has_much_garbage())
            files = database.blobs() if is_wanted else []
            self._next = now + LIST_EACH_S * len(files)
            window = self._collect(files)
            running = self.pending if database.number("num-running-compactions") else 0  # they keep their cutoff
            self.pending = max(running, _live(window))
        finally:
            database.in_use.release()

    def _has_much_garbage(self) -> bool:
        number = self._database.number
        garbage = number("live-blob-file-garbage-size")
        if not garbage:
            return False
        stored = number("live-blob-file-size") + number("live-sst-files-size")
        return garbage > garbage_limit(stored, self._database.reserve.free())

    def _collect(self, files: Sequence[BlobFile]) -> Sequence[BlobFile]:
        """Keep the cutoff right for a collection among *files*, and return its window. Without files, end it."""
        database = self._database
        if files and not self._last:
            self._last = files[worth_rewriting(files) - 1].number
        left = [file for file in files if file.number <= self._last]
        if not left:
            self._last = 0
        count = int(database.blob_cutoff * len(files))
        if not left or not count or _live(files[:count]) > 2 * self.space():  # its own output takes free space too
            count = min(self._window_count(files), len(left)) if left else 0
            database.set_blob_cutoff(_cutoff(count, files), compact=count > 0)
        return files[:count]

    def _window_count(self, files: Sequence[BlobFile]) -> int:
        """Return a number of files that fits on the disk wherever the window is; 0: not even the oldest file fits."""
        if files[0].live > self.space():
            return 0
        tables = self._database.number("live-sst-files-size")  # are rewritten for each window, so it should be as large
        size = min(self.space(), max(_live(files) // WINDOWS, tables))
        largest_first = sorted((file.live for file in files), reverse=True)
        return max(1, sum(total <= size for total in accumulate(largest_first)))

    @contextmanager
    def forced(self, newest: int) -> Iterator[None]:
        """Have compactions rewrite the blob files up to the number *newest*. The caller holds `Database.in_use`."""
        files = self._database.blobs()
        swept = [file for file in files if file.number <= newest]
        self.pending = max(self.pending, _live(swept))
        self._database.set_blob_cutoff(_cutoff(len(swept), files))
        try:
            yield
        finally:
            self._next = 0.0
            self._database.set_blob_cutoff(0.0)


def _live(files: Sequence[BlobFile]) -> int:
    return sum(file.live for file in files)


def _cutoff(count: int, files: Sequence[BlobFile]) -> float:
    """Return the cutoff that covers *count* of the *files*. RocksDB rounds down."""
    return min(1.0, (count + 0.5) / len(files)) if count else 0.0
