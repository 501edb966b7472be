"""Stops writes while the disk still has the space that flushes and compactions need.

RocksDB must not be the one to find the disk full. After that error it starts a compaction only if twice its input is
free, while further writes make the next merge of level 0 ever larger.
"""

import sys

from dynafast.storage.blobs import BlobCollector
from dynafast.storage.budget import MIB
from dynafast.storage.database import Database
from dynafast.storage.interface import Family
from dynafast.storage.reserve import RESERVE_MAX
from dynafast.storage.tuning import COMPACTIONS_MAX

COPIES = 3  # of a byte that was just written: in the WAL, in level 0, and in the output of the next merge
_BOUND = COMPACTIONS_MAX * RESERVE_MAX  # of what is needed without blobs: the largest compaction fits into the reserve
_SLACK = 1 * MIB  # for the manifest, the options files and RocksDB's text log


class Headroom:
    """The free space that *database* needs for the data that it has accepted."""

    def __init__(self, database: Database, blobs: BlobCollector) -> None:
        self._database = database
        self._blobs = blobs
        # For each family, the bytes of its SST files when they were last listed, and of the merge of level 0 then.
        self._listed = dict.fromkeys(Family, (0, 0))

    def needed(self) -> int:
        """Return the bytes that flushes and compactions may take at once. Raises StoreError.

        Every column family may have to merge its level 0, while other compactions work on the deeper levels.
        """
        database = self._database
        merges = deeper = blobs = unflushed = 0
        for family in Family:
            size, merge = self._list(family)
            merges += merge
            deeper += size - merge
            unflushed += database.number("cur-size-all-mem-tables", family)
            if family is Family.OBJECTS and size:
                blobs = self._blobs.pending * self._compacted_at_once(merge, size - merge) // size
        return self._compacted_at_once(merges, deeper) + blobs + (COPIES - 1) * unflushed + _SLACK

    def _compacted_at_once(self, merges: int, deeper: int) -> int:
        """Return the largest input of parallel compactions, given the bytes of level 0 merges and of deeper levels."""
        each = self._database.budget.compaction
        with_merges = merges + min(deeper, (COMPACTIONS_MAX - 1) * each)
        return max(with_merges, min(deeper, COMPACTIONS_MAX * each))

    def estimate(self, free: int) -> int:
        """Return `needed`, or a bound that spares the listing of all files if *free* bytes are twice as many."""
        bound = _BOUND + self._blobs.pending
        return bound if free > 2 * bound else self.needed()

    def _list(self, family: Family) -> tuple[int, int]:
        size = self._database.number("live-sst-files-size", family)
        if size != self._listed[family][0]:
            base = self._database.number("base-level", family)
            merge = sum(table.size for table in self._database.tables(family) if table.level <= base)
            self._listed[family] = size, min(size, merge)
        return self._listed[family]

    def allowance(self) -> int:
        """Return how many more bytes may be written before the next call; 0: none. Raises StoreError."""
        reserve = self._database.reserve
        if reserve.short:
            return 0
        if self._database.budget.disk is None:
            return sys.maxsize
        free = reserve.free()
        return max(0, free - self.estimate(free)) // COPIES
