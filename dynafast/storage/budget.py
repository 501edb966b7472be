"""Divides a node's memory budget among the record cache, the block cache and the memtables.

Each part is a limit: memory is taken only as data needs it.
"""

import ctypes
import sys
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from dynafast.limits import MEMORY_DEFAULT_MIB, MEMORY_MIN_MIB

MIB = 1024 * 1024
MEMTABLES = 3  # one takes writes, one is being flushed, and one absorbs bursts while writers are throttled
MEMTABLE_MAX = 64 * MIB  # larger ones slow down inserts and recovery
PROCESS_BYTES = 100 * MIB  # what a node needs outside the budget: code, connections, requests in flight

_M_ARENA_MAX = -8  # a parameter of glibc's mallopt


@dataclass(frozen=True, slots=True)
class Budget:
    """A memory budget, in bytes.

    Attributes:
        total: the whole budget.
        record_cache: its share for the record cache. RocksDB gets the rest.
    """

    total: int = MEMORY_DEFAULT_MIB * MIB
    record_cache: int = MEMORY_DEFAULT_MIB * MIB // 2

    @property
    def memtable(self) -> int:
        """The size of one memtable of records."""
        return min(MEMTABLE_MAX, (self.total - self.record_cache) // 6)

    @property
    def small_memtable(self) -> int:
        """The size of one memtable of each other column family."""
        return min(4 * MIB, self.memtable // 2)

    @property
    def block_cache(self) -> int:
        """The size of the block cache, which also holds the indexes and filters of SST files."""
        return self.total - self.record_cache - MEMTABLES * (self.memtable + self.small_memtable)


def plan(memory_mib: int | None, cache_mib: int | None, *, limit: int | None, workers: int = 1) -> Budget:
    """Return the budget for the settings ``memory`` and ``cache``, each None if it was not given.

    Args:
        memory_mib: the whole budget.
        cache_mib: the record cache. Without *memory_mib*, it comes on top of RocksDB's default share.
        limit: the bytes that all workers may use together, or None. A quarter is left to the page cache.
        workers: the number of nodes that share *limit*.
    """
    if memory_mib is not None:
        return Budget(memory_mib * MIB, memory_mib * MIB // 2 if cache_mib is None else cache_mib * MIB)
    total = MEMORY_DEFAULT_MIB
    if limit is not None:
        total = max(MEMORY_MIN_MIB, min(total, (limit * 3 // 4 // workers - PROCESS_BYTES) // MIB))
    cache = total // 2 if cache_mib is None else cache_mib
    return Budget((total - total // 2 + cache) * MIB, cache * MIB)


def share_heap() -> None:
    """Make all threads allocate from one heap. Call this before they start.

    glibc gives each thread an arena of its own. The block cache is filled by the event loop at some times and by reader
    threads at others, so each of their arenas would grow to its full size.
    """
    if sys.platform == "linux":
        with suppress(AttributeError):  # another C library
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def cgroup_limit(root: Path = Path("/")) -> int | None:
    """Return the tightest memory limit of this process's cgroup (v1 or v2) and its ancestors; None if there is none."""
    limits = []
    for path in _limit_files(root):
        with suppress(OSError, ValueError):  # the controller is not enabled there, or the limit is "max"
            limits.append(int(path.read_text()))
    return min(limits, default=None)


def _limit_files(root: Path) -> Iterator[Path]:
    try:
        lines = (root / "proc/self/cgroup").read_text().splitlines()
    except OSError:
        return
    for line in lines:
        _, controllers, group = line.split(":", 2)
        if not controllers:
            mount, names = "sys/fs/cgroup", ["memory.max", "memory.high"]
        elif "memory" in controllers.split(","):
            mount, names = "sys/fs/cgroup/memory", ["memory.limit_in_bytes"]
        else:
            continue
        own = Path(group.lstrip("/"))
        for directory in (own, *own.parents):  # a container sees its own cgroup at the mount point
            yield from (root / mount / directory / name for name in names)
