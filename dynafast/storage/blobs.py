"""Blob garbage collection (GC) that follows the garbage. This module owns RocksDB's *cutoff*.

A compaction rewrites those blobs of its keys that lie in the oldest blob files, and the cutoff says in what share of
the files. With a fixed cutoff, it would rewrite old blobs even if none of them is garbage, so each write would cost
more as the store grows. Here the cutoff covers only as many of the oldest files as are worth rewriting, and fit on the
disk. The eraser takes precedence while it compacts.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from dynafast.storage.database import BlobFile, Database

GARBAGE_SHARE = 0.25  # files are worth rewriting if more than this share of them is garbage
SPACE_SHARE = 3  # the rewritten blobs take at most this part of the free space
TOLERANCE = 0.2  # a cutoff that is off by less than this share stays, since each change syncs an options file
LIST_EACH_S = 0.002  # between two listings of the blob files, for each of them


def worth_rewriting(files: Sequence[BlobFile], space: int) -> int:
    """Return how many of *files*, the oldest first, to rewrite into *space* bytes.

    Garbage counts for a file, and live bytes against it. So clean old files are included only if enough garbage lies
    behind them.
    """
    best_count = live = 0
    best_gain = gain = 0.0
    for count, file in enumerate(files, start=1):
        live += file.live
        if live > space:
            break
        gain += file.garbage - GARBAGE_SHARE * (file.live + file.garbage)
        if gain > best_gain:
            best_count, best_gain = count, gain
    return best_count


class BlobCollector:
    """Sets the cutoff of *database*.

    Attributes:
        pending: the bytes of the blobs that a compaction of all keys would rewrite.
    """

    def __init__(self, database: Database) -> None:
        self.pending = 0
        self._database = database
        self._next = 0.0

    def space(self) -> int:
        """Return how many bytes of blobs may be rewritten at once."""
        return self._database.reserve.free() // SPACE_SHARE

    def adjust(self, now: float) -> None:
        """Fit the cutoff to the garbage and the free space, unless the eraser is compacting. Raises StoreError."""
        database = self._database
        if now < self._next or not database.in_use.acquire(blocking=False):
            return
        try:
            has_garbage = database.number("live-blob-file-garbage-size") > 0
            files = database.blobs() if has_garbage else []
            self._next = now + LIST_EACH_S * len(files)
            wanted = worth_rewriting(files, self.space())
            count = int(database.blob_cutoff * len(files))
            if wanted == 0 or abs(count - wanted) > TOLERANCE * wanted:
                count = wanted
                database.set_blob_cutoff(_cutoff(count, files))
            running = self.pending if database.number("num-running-compactions") else 0  # they keep their cutoff
            self.pending = max(running, sum(file.live for file in files[:count]))
        finally:
            database.in_use.release()

    @contextmanager
    def forced(self, newest: int) -> Iterator[None]:
        """Have compactions rewrite the blob files up to the number *newest*. The caller holds `Database.in_use`."""
        files = self._database.blobs()
        swept = [file for file in files if file.number <= newest]
        self.pending = max(self.pending, sum(file.live for file in swept))
        self._database.set_blob_cutoff(_cutoff(len(swept), files))
        try:
            yield
        finally:
            self._next = 0.0
            self._database.set_blob_cutoff(0.0)


def _cutoff(count: int, files: Sequence[BlobFile]) -> float:
    """Return the cutoff that covers *count* of the *files*. RocksDB rounds down."""
    return min(1.0, (count + 0.5) / len(files)) if count else 0.0
