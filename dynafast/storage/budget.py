"""Divides a node's memory budget among the record cache, the block cache and the memtables.

Each part is a limit: memory is taken only as data needs it.
"""

import ctypes
import mmap
import shutil
import sys
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from random import random

from dynafast.protocol.limits import MEMORY_DEFAULT_MIB, MEMORY_MIN_MIB

MIB = 1024 * 1024
MEMTABLES = 3  # one takes writes, one is being flushed, and one absorbs bursts while writers are throttled
MEMTABLE_MAX = 64 * MIB  # larger ones slow down inserts and recovery
STAGGER = 0.2  # the largest part by which a node's memtables are smaller than its budget allows
PROCESS_BYTES = 100 * MIB  # what a node needs outside the budget: code, connections, requests in flight
LEVEL0_TRIGGER = 4  # files at which RocksDB merges level 0 by default
LEVEL0_MAX = 384 * MIB  # a merge of more might not fit into the reserve
LARGE_DISK = 32 * 1024 * MIB

_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD, _M_MMAP_MAX, _M_ARENA_MAX = -1, -3, -4, -8  # parameters of glibc's mallopt
_MADV_HUGEPAGE = 14  # not every build of Python has it in `mmap`
_SMALL_PAGES = 8 * MIB  # the first bytes of the extension keep small pages, so that an idle node takes no huge one
_MMAP_MAX = 65536  # glibc's default
_MMAP_THRESHOLD = 4 * MIB  # a larger block that finds no space in the heap gets a mapping, which `free` returns


@dataclass(frozen=True, slots=True)
class Budget:
    """A memory budget, in bytes.

    Attributes:
        total: the whole budget.
        record_cache: its share for the record cache. RocksDB gets the rest, and may lend some of it.
        disk: the store's share of the size of its disk, or None. On a small disk, memtables and files are smaller, so
            that a flush or a compaction fits into the reserve (`dynafast.storage.reserve`).
        memtable_scale: see `staggered`.
        is_cache_fixed: whether the record cache must not borrow more (`dynafast.storage.loan`).
    """

    total: int = MEMORY_DEFAULT_MIB * MIB
    record_cache: int = MEMORY_DEFAULT_MIB * MIB // 2
    disk: int | None = None
    memtable_scale: float = 1.0
    is_cache_fixed: bool = False

    def staggered(self) -> Budget:
        """Return this budget with memtables that are smaller by a random part. The block cache gets the rest.

        Replicas get the same writes, so with equal memtables they would flush and compact in step. A quorum hides one
        busy replica, but not all of them.
        """
        return replace(self, memtable_scale=1 - STAGGER * random())  # noqa: S311 - no secret

    def within_disk(self, size: int, part: int, least: int = MIB) -> int:
        """Return *size*, or that *part* of the disk if it is less, but not below *least*."""
        return size if self.disk is None else min(size, max(least, self.disk // part))

    @property
    def memtable(self) -> int:
        """The size of one memtable of records."""
        size = self.within_disk(min(MEMTABLE_MAX, (self.total - self.record_cache) // 6), 256, MIB // 2)
        return int(size * self.memtable_scale)

    @property
    def small_memtable(self) -> int:
        """The size of one memtable of each other column family."""
        return min(4 * MIB, self.memtable // 2)

    @property
    def compaction(self) -> int:
        """The limit for the input of a compaction. One can take twice as much, which must fit into the reserve."""
        return self.within_disk(1600 * MIB, 64)  # RocksDB's default, on a large disk

    @property
    def level0_trigger(self) -> int:
        """The number of files at which level 0 is merged.

        Each merge rewrites the whole level below, so twice the files nearly halve that work. A lookup checks a filter
        for each file, which costs much less.
        """
        if self.disk is None or self.disk < LARGE_DISK:
            return LEVEL0_TRIGGER
        return min(2 * LEVEL0_TRIGGER, LEVEL0_MAX // self.memtable)

    @property
    def block_cache(self) -> int:
        """The size of the block cache, which also holds the indexes and filters of SST files."""
        return self.total - self.record_cache - MEMTABLES * (self.memtable + self.small_memtable)


def plan(
    memory_mib: int | None, cache_mib: int | None, *, limit: int | None, disk: int | None = None, workers: int = 1
) -> Budget:
    """Return the budget for the settings ``memory`` and ``cache``, each None if it was not given.

    Args:
        memory_mib: the whole budget.
        cache_mib: the record cache. Without *memory_mib*, it comes on top of RocksDB's default share.
        limit: the bytes that all workers may use together, or None. A quarter is left to the page cache.
        disk: the size of the disk, or None.
        workers: the number of nodes that share *limit* and *disk*.
    """
    disk = disk and disk // workers
    is_fixed = cache_mib is not None
    if memory_mib is not None:
        cache_bytes = memory_mib * MIB // 2 if cache_mib is None else cache_mib * MIB
        return Budget(memory_mib * MIB, cache_bytes, disk, is_cache_fixed=is_fixed)
    total = MEMORY_DEFAULT_MIB
    if limit is not None:
        total = max(MEMORY_MIN_MIB, min(total, (limit * 3 // 4 // workers - PROCESS_BYTES) // MIB))
    cache = total // 2 if cache_mib is None else cache_mib
    return Budget((total - total // 2 + cache) * MIB, cache * MIB, disk, is_cache_fixed=is_fixed)


def disk_size(path: Path) -> int | None:
    """Return the size of the disk on which *path* is, or will be created; None if the system does not tell."""
    for directory in (path, *path.absolute().parents):
        with suppress(OSError):
            return shutil.disk_usage(directory).total or None
    return None


def share_heap() -> None:
    """Make all threads allocate from one heap. Call this before they start.

    glibc gives each thread an arena of its own. The block cache is filled by the event loop at some times and by reader
    threads at others, so each of their arenas would grow to its full size.
    """
    if sys.platform == "linux":
        with suppress(AttributeError):  # another C library
            ctypes.CDLL(None).mallopt(_M_ARENA_MAX, 1)


def use_huge_pages(size: int) -> None:
    """Extend the heap by *size* bytes of transparent huge pages. They take memory only once they are used.

    The caches and memtables are read at random, so with small pages most accesses miss the TLB. glibc asks for huge
    pages only if an environment variable says so when the process starts.
    """
    if sys.platform != "linux":
        return
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "mallopt") or not libc.mallopt(_M_MMAP_MAX, 0):  # another allocator
        return
    libc.mallopt(_M_TRIM_THRESHOLD, -1)  # or `free` would shrink the heap again
    libc.malloc.restype = ctypes.c_void_p
    if start := libc.malloc(ctypes.c_size_t(size)):
        first_page = ctypes.c_void_p(start - start % mmap.PAGESIZE + _SMALL_PAGES)
        libc.madvise(first_page, ctypes.c_size_t(max(0, size - _SMALL_PAGES)), _MADV_HUGEPAGE)
        libc.free(ctypes.c_void_p(start))
    libc.mallopt(_M_MMAP_MAX, _MMAP_MAX)
    libc.mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD)
