"""Stops writes while the disk still has the space that flushes and compactions need.

RocksDB must not be the one to find the disk full. After that error it starts a compaction only if twice its input is
free, while further writes make the next merge of level 0 ever larger.
"""

import sys

from dynafast.storage.budget import MIB
from dynafast.storage.database import Database
from dynafast.storage.interface import Family
from dynafast.storage.reserve import PLENTY
from dynafast.storage.tuning import BLOB_CUTOFF

COPIES = 3  # of a byte that was just written: in the WAL, in level 0, and in the output of the next merge
_SLACK = 1 * MIB  # for the manifest, the options files and RocksDB's text log


class Headroom:
    """The free space that *database* needs for the data that it has accepted."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._listed = (0, 0)  # the bytes of all SST files when they were last listed, and what compactions needed then

    def needed(self) -> int:
        """Return the bytes that flushes and compactions may take at once. Raises StoreError."""
        database = self._database
        size = database.number("live-sst-files-size")
        if size and size != self._listed[0]:
            base = database.number("base-level")
            merge = sum(table.size for table in database.tables(Family.OBJECTS) if table.level <= base)
            tables = min(size, merge + database.budget.compaction)  # the merge of level 0, and one compaction beside it
            self._listed = size, tables + self._old_blobs() * tables // size
        unflushed = sum(database.number("cur-size-all-mem-tables", family) for family in Family)
        return self._listed[1] + (COPIES - 1) * unflushed + _SLACK

    def allowance(self) -> int:
        """Return how many more bytes may be written before the next call; 0: none. Raises StoreError."""
        reserve = self._database.reserve
        if reserve.short:
            return 0
        if self._database.budget.disk is None:
            return sys.maxsize
        free = reserve.free()
        bound = PLENTY // 2 + self._old_blobs()  # spares the listing of all files
        return max(0, free - (bound if free > 2 * bound else self.needed())) // COPIES

    def _old_blobs(self) -> int:
        """Return the bytes of the blobs that a compaction of all keys would rewrite."""
        return int(self._database.number("live-blob-file-size") * BLOB_CUTOFF)
