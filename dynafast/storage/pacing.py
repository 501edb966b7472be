"""Spreads compaction over time while a node serves requests, so that it does not take the disk and the cores in bursts.

Left alone, RocksDB does in ten seconds what it has minutes for, and replicas do so at the same moment, since they get
the same writes. So its threads that flush and compact may run for only a share of the time. The share follows the write
rate, and grows with the backlog; it is 1 before `dynafast.storage.throttle` slows any writer.

RocksDB's own means do not fit. Through rocksdict its rate limiter cannot be changed while the database is open, and the
self-tuning one speeds up for every long job, needed or not. A thread whose priority was lowered cannot get it back
without privileges, and starves.
"""

import math
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from dynafast.errors import StoreError
from dynafast.storage.budget import MIB
from dynafast.storage.rocks import RocksStore
from dynafast.storage.throttle import Backlog

if sys.platform == "linux":
    from dynafast._ext.storage.pacer import Pacer

SHARE_MIN = 1 / 8
FULL_RATE = 8 * MIB  # bytes per second of writes that earn compaction all of the time
# Where the share begins to grow with each measure of the backlog, and where it reaches 1.
LEVEL0_FILES = (0, 4)  # beyond the trigger
MEMTABLES = (1.25, 1.75)
DEBT_SHARES = (0.35, 0.7)  # of the debt at which writers are slowed
AVERAGE_S = 2.0  # over which the write rate is averaged
IDLE_S = 1.0  # a store without lookups and writes for this long is not paced


def share_for(backlog: Backlog, rate: float) -> float:
    """Return the share of the time that compaction needs, at a write *rate* in bytes per second."""
    measures = (
        (backlog.level0_files - backlog.level0_trigger, LEVEL0_FILES),
        (backlog.memtables, MEMTABLES),
        (backlog.debt / backlog.debt_limit, DEBT_SHARES),
    )
    urgency = max(0.0, *((value - low) / (high - low) for value, (low, high) in measures))
    return min(1.0, max(SHARE_MIN, rate / FULL_RATE) / math.pow(SHARE_MIN, min(urgency, 1.0)))


def background_threads() -> list[int]:
    """Return the native ids of RocksDB's threads that flush and compact. They start with the first database."""
    found = []
    for thread in Path("/proc/self/task").glob("*"):
        with suppress(OSError):  # it has ended
            if (thread / "comm").read_bytes().startswith((b"rocksdb:low", b"rocksdb:high")):
                found.append(int(thread.name))
    return found


def thread_pacer() -> Callable[[float], None]:
    """Return a function that gives each of those threads a share of the time, or does nothing if the system cannot."""
    if sys.platform == "linux":
        with suppress(OSError):
            return Pacer(background_threads()).allow
    return lambda _share: None


class Pacing:
    """Paces the flushes and compactions of *store*, by calling *allow* with the share of each thread."""

    def __init__(self, store: RocksStore, allow: Callable[[float], None]) -> None:
        self._store = store
        self._allow = allow
        self._rate = 0.0
        self._counts = store.accepted_bytes, store.lookups
        self._ticked = self._used = -math.inf

    def tick(self, now: float) -> None:
        """Adapt the share, given the time in seconds. Call this before each `RocksStore.tick`."""
        before, self._counts = self._counts, (self._store.accepted_bytes, self._store.lookups)
        self._rate *= math.exp((self._ticked - now) / AVERAGE_S)
        self._rate += (self._counts[0] - before[0]) / AVERAGE_S
        self._ticked = now
        if self._counts != before:
            self._used = now
        share = 1.0
        if now - self._used < IDLE_S and not (self._store.eraser.hurried or self._store.recovering):
            with suppress(StoreError):  # the database cannot be reopened
                share = self._thread_share()
        self._allow(share)

    def _thread_share(self) -> float:
        running = self._store.number("num-running-compactions") + self._store.number("num-running-flushes")
        share = share_for(self._store.backlog(), self._rate) if running else 1.0
        return share / running if share < 1 else 1.0
