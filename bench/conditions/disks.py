"""Makes the reads of a cluster independent of what the system caches: evicts the page cache, or delays each read.

The delay models a cloud's block storage, which takes the same time for a read however many run at once.
"""

import argparse
import os
import struct
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from bench.load import LoadError
from bench.machine import compile_c
from dynafast.testing import Cluster

EVICT_S = 0.5
_SHARED = struct.Struct("4q")  # as in delayed_reads.c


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
    group.add_argument("--read-delay", type=float, default=0, metavar="MS", help="delay each read; needs a C compiler")


class Disks:
    """The disks of a cluster. They behave as usual outside of `cold`, so that filling them is quick."""

    def __init__(self, directory: Path, shared: Path, *, evict: bool, delay_ms: float) -> None:
        self._directory = directory
        self._shared = shared
        self._evict = evict
        self._delay_ns = round(delay_ms * 1e6)

    @contextmanager
    def cold(self) -> Iterator[None]:
        """Evict and delay during a ``with`` statement."""
        stop = threading.Event()
        evicting = threading.Thread(target=self._evict_until, args=[stop])
        self._write(_SHARED.pack(self._delay_ns, 0, 0, 0))
        evicting.start()
        try:
            yield
        finally:
            stop.set()
            evicting.join()
            self._write(struct.pack("q", 0))  # the counts stay

    def reads(self) -> Reads:
        """Return the reads that the last `cold` has delayed."""
        _, total, in_loop, depths = _SHARED.unpack(self._shared.read_bytes())
        return Reads(total, in_loop, depths / max(total, 1))

    def _write(self, data: bytes) -> None:
        with self._shared.open("r+b") as file:  # nodes have mapped the file, so it must not be truncated
            file.write(data)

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
    with tempfile.TemporaryDirectory() as top:
        shared, library = Path(top, "shared"), Path(top, "delayed_reads.so")
        shared.write_bytes(bytes(_SHARED.size))
        if delay_ms:
            compile_c(Path(__file__).with_name("delayed_reads.c"), library, "-shared", "-fPIC")
            preloaded = f"{os.environ.get('LD_PRELOAD', '')} {library}"
            cluster.command = ("env", f"LD_PRELOAD={preloaded}", f"DELAYED_READS={shared}", *cluster.command)
        with cluster:
            yield Disks(cluster.folder, shared, evict=evict, delay_ms=delay_ms)
