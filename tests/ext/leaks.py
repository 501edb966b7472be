"""Assertions that an operation, done many times, leaves nothing behind."""

import ctypes
import gc
import os
import sys
from collections.abc import Callable
from pathlib import Path

from tests.core.harness import Cluster
from tests.core.stories import run_ms

OPERATIONS = 1_000_000
WARM_UP = 60_000
GROWTH_MAX_BYTES = 3 * 1024 * 1024  # the smallest leak, 16 bytes in a quarter of the operations, is more
GROWTH_MAX_BLOCKS = 500  # caches of the interpreter itself

# A cluster's operations are slow. With fewer of them, only an exact count of the heap finds as small a leak.
CLUSTER_OPERATIONS = int(os.environ.get("LEAK_OPERATIONS", "200000"))
HEAP_GROWTH_MAX_BYTES = GROWTH_MAX_BYTES * CLUSTER_OPERATIONS // OPERATIONS


def resident_bytes() -> int:
    """Return the memory of this process that is in RAM now: its peak would hide a leak below it."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


class _Heap(ctypes.Structure):
    """glibc's ``struct mallinfo2``."""

    _NAMES = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"
    _fields_ = [(name, ctypes.c_size_t) for name in _NAMES.split()]


def heap_bytes() -> int:
    """Return how much memory `malloc` has handed out. Unlike resident memory, this is exact."""
    mallinfo2 = ctypes.CDLL(None).mallinfo2
    mallinfo2.restype = _Heap
    heap = mallinfo2()
    return heap.uordblks + heap.hblkhd


def _collect() -> None:
    gc.collect()
    sys._clear_internal_caches()  # that of types keeps up to 4,096 names alive


def assert_no_leak(turn: Callable[[int], object], *, per_turn: int) -> None:
    """Call *turn* with 0, 1, 2, ... until `OPERATIONS` are done, *per_turn* each; memory must not grow."""
    _assert_steady(turn, per_turn, OPERATIONS, lambda: None)


def assert_cluster_leaks_nothing(
    cluster: Cluster, turn: Callable[[int], object], *, per_turn: int, settle_ms: int
) -> None:
    """Do as `assert_no_leak`. Before memory is counted, the nodes get *settle_ms* to delete what they still must."""

    def settle() -> None:
        run_ms(cluster, settle_ms)
        # Slow logs are bounded, but take long to fill.
        for member in cluster.members:
            member.node.coordinator.slow_log.entries.clear()

    assert _assert_steady(turn, per_turn, CLUSTER_OPERATIONS, settle) < HEAP_GROWTH_MAX_BYTES


def _assert_steady(turn: Callable[[int], object], per_turn: int, operations: int, settle: Callable[[], None]) -> int:
    """Check blocks of the interpreter's allocator and resident memory, and return the growth of the heap.

    A leak of C memory does not show in the blocks. With the allocator switched off (a sanitizer run) there are no
    blocks to count, and other measures say nothing, since the sanitizer keeps what was freed for a while.
    """
    for i in range(WARM_UP // per_turn):
        turn(i)
    settle()
    _collect()
    heap = heap_bytes()
    blocks, resident = sys.getallocatedblocks(), resident_bytes()
    for i in range(operations // per_turn):
        turn(i)
    settle()
    _collect()
    assert sys.getallocatedblocks() - blocks < GROWTH_MAX_BLOCKS, sys.getallocatedblocks() - blocks
    if not blocks:
        return 0
    assert resident_bytes() - resident < GROWTH_MAX_BYTES
    return heap_bytes() - heap
