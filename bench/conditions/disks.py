"""Makes the reads of a cluster independent of what the system caches: evicts the page cache, or delays each read.

The delay models a cloud's block storage, which takes the same time for a read however many run at once.
"""

import argparse
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

from bench.load import LoadError
from dynafast.testing import Cluster
from dynafast.testing.disk import DelayedReads

EVICT_S = 0.5


class Reads(NamedTuple):
    """The delayed reads of all nodes, those of their event loops, and how many a node had in flight on average."""

    total: int
    in_loop: int
    depth: float


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options that `running` takes, and ``--memory``."""
    group = parser.add_argument_group("the disk of a new cluster")
    group.add_argument("--memory", type=int, metavar="MIB", help="the memory budget of each node")
    group.add_argument("--evict", action="store_true", help=f"evict data files from the page cache every {EVICT_S} s")
    group.add_argument("--read-delay", type=float, default=0, metavar="MS", help="delay each read")


class Disks:
    """The disks of a cluster. They behave as usual outside of `cold`, so that filling them is quick."""

    def __init__(self, cluster: Cluster, *, evict: bool, delay_ms: float) -> None:
        self._directory = cluster.folder
        self._delayed = cluster.nodes if delay_ms else []
        self._evict = evict
        self._delay_s = delay_ms / 1000
        self._before = self._counts()

    @contextmanager
    def cold(self) -> Iterator[None]:
        """Evict and delay during a ``with`` statement."""
        stop = threading.Event()
        evicting = threading.Thread(target=self._evict_until, args=[stop])
        self._before = self._counts()
        for node in self._delayed:
            node.slow_disk(0, read_s=self._delay_s)
        evicting.start()
        try:
            yield
        finally:
            stop.set()
            evicting.join()
            for node in self._delayed:
                node.heal_disk()

    def reads(self) -> Reads:
        """Return the reads that the last `cold` has delayed."""
        total, in_loop, depths = (now - before for now, before in zip(self._counts(), self._before, strict=True))
        return Reads(total, in_loop, depths / max(total, 1))

    def _counts(self) -> list[int]:
        each = [node._disk.reads() for node in self._delayed if node._disk is not None]
        return [sum(column) for column in zip(DelayedReads(0, 0, 0), *each, strict=True)]

    def _evict_until(self, stop: threading.Event) -> None:
        while self._evict and not stop.is_set():
            for path in [*self._directory.rglob("*.sst"), *self._directory.rglob("*.blob")]:
                with suppress(FileNotFoundError), path.open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            stop.wait(EVICT_S)


@contextmanager
def running(cluster: Cluster, *, evict: bool = False, delay_ms: float = 0) -> Iterator[Disks]:
    """Run *cluster* during a ``with`` statement, and yield its disks. Raises LoadError."""
    if not 0 <= delay_ms <= 1000:
        raise LoadError(f"--read-delay must be in 0..1000 ms, got {delay_ms:g}")
    cluster._has_slow_disks = bool(delay_ms)
    with cluster:
        yield Disks(cluster, evict=evict, delay_ms=delay_ms)
