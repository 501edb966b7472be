"""Backpressure: slows writers down as compaction falls behind, long before RocksDB would stall.

The backlog is expressed as a *pressure* from 0 to 1. Above 0 it sets a write rate, which falls geometrically from
`RATE_MAX` to `RATE_MIN`, so the rate settles at whatever flushes and compactions sustain. The sockets enforce it: after
a connection has written, it is not read until those bytes are paid for. No request is refused, and connections that
only read are not delayed.
"""

from collections.abc import Callable
from dataclasses import dataclass

from dynafast.storage.budget import LEVEL0_TRIGGER, MEMTABLES, MIB

RATE_MAX = 256 * MIB  # bytes per second
RATE_MIN = 1 * MIB
LEVEL0_FILES = (6, 22)  # beyond the trigger: where the pressure begins to rise, and where it reaches 1
DEBT_BYTES = 4096 * MIB  # it begins at this debt plus half of the store's size, and reaches 1 at twice that
DELAY_MIN_NS = 1_000_000  # shorter delays accumulate
DELAY_MAX_NS = 500_000_000  # well below the timeouts of requests and heartbeats


@dataclass(frozen=True, slots=True, kw_only=True)
class Backlog:
    """The work that RocksDB has yet to do.

    Attributes:
        level0_files: SST files in level 0.
        level0_trigger: their number at which RocksDB merges them.
        debt: the bytes that compactions must rewrite until every level is within its target size.
        size: the bytes of all SST files.
        memtables: the unflushed data, in full memtables.
    """

    level0_files: int
    level0_trigger: int = LEVEL0_TRIGGER
    debt: int
    size: int
    memtables: float

    @property
    def debt_limit(self) -> float:
        """The debt at which the pressure begins to rise."""
        return DEBT_BYTES + self.size / 2

    @property
    def pressure(self) -> float:
        """0 while RocksDB keeps up, and up to 1 as it falls behind."""
        low, high = LEVEL0_FILES
        level0 = (self.level0_files - self.level0_trigger - low) / (high - low)
        debt = self.debt / self.debt_limit - 1
        return min(1.0, max(0.0, level0, debt, self.memtables - (MEMTABLES - 1)))


class Throttle:
    """Tells how long a writer must wait.

    Args:
        written: returns the bytes that the store has accepted so far.

    Attributes:
        rate: the bytes per second that may be written; 0: unlimited.
        delayed_ns: the time during which writers were held back.
    """

    def __init__(self, written: Callable[[], int]) -> None:
        self.rate = 0
        self.delayed_ns = 0
        self._written = written
        self._charged = 0
        self._paid_ns = 0  # when all charged bytes are paid for

    def adjust(self, pressure: float) -> None:
        """Set the rate for *pressure*."""
        if not self.rate:
            self._charged = self._written()
        self.rate = round(RATE_MAX * (RATE_MIN / RATE_MAX) ** pressure) if pressure else 0

    def charge(self, now_ns: int) -> int:
        """Charge what was written since the last call. Return the time until which its writer waits; 0: it does not."""
        written = self._written()
        size, self._charged = written - self._charged, written
        if not size or not self.rate:
            return 0
        before = max(self._paid_ns, now_ns)
        self._paid_ns = min(before + size * 1_000_000_000 // self.rate, now_ns + DELAY_MAX_NS)
        if self._paid_ns - now_ns < DELAY_MIN_NS:
            return 0
        self.delayed_ns += max(0, self._paid_ns - before)
        return self._paid_ns
