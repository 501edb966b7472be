"""Lets the record cache borrow memory from the block cache, while the store is small.

A hit in the record cache spares the whole lookup, and a hit in the block cache only a part of it. So memory serves the
record cache better, as long as a large share of all records fits there. The block cache lends only what the record
cache fills, so ranges and scans keep their blocks on a node that does little else. A large store needs the whole block
cache for its indexes, and gets the loan back.
"""

from rocksdict import Cache

from dynafast.storage.budget import MIB, Budget
from dynafast.storage.tuning import indexes_fit

SMALL_FACTOR = 2  # a store is small while its SST files are at most this many times the memory budget
LEAD = 8 * MIB  # the record cache may grow by this much before the next tick
REPAID_MAX = MIB  # at one tick, since the record cache must drop that many records at once


class CacheLoan:
    """The loan of one store."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._lendable = 0 if budget.is_cache_fixed else budget.block_cache // 2
        self._is_small = True
        self._asked = 0  # of the block cache
        self._lent = 0

    def note_store(self, keys: int, size: int) -> None:
        """Tell how many *keys* the store has, and the *size* of its SST files."""
        kept = self._budget.block_cache - self._lendable
        self._is_small = size <= SMALL_FACTOR * self._budget.total and indexes_fit(kept, keys, size)

    def adjust(self, blocks: Cache, used: int) -> int:
        """Resize the block cache for a record cache of *used* bytes, and return the capacity of the record cache."""
        budget = self._budget
        wanted = min(self._lendable, max(0, used + LEAD - budget.record_cache)) if self._is_small else 0
        if wanted or self._asked:
            self._asked = max(wanted, self._lent - REPAID_MAX)
            blocks.set_capacity(budget.block_cache - self._asked)
            # RocksDB frees blocks only while it loads others, and what it has not freed cannot be lent yet.
            freed = budget.block_cache - blocks.get_usage()
            self._lent = min(self._asked, max(self._lent, freed))
        return budget.record_cache + self._lent
