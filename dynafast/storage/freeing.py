"""Frees the files that RocksDB has deleted a little at a time. Linux only.

A file system frees all blocks of a file when its last reference goes, and every fsync on the disk waits meanwhile.
rocksdict does not expose RocksDB's own pacing of deletions. So a thread keeps a reference to each data file, and
truncates the file step by step after RocksDB has deleted it. If the process ends, the kernel frees the rest.

A file is truncated only if nobody can read it any more: it has no name, and no process has it open. Any other file is
just released, so a hard link or a running ``cp`` loses nothing.

A write lease tells whether a file is open, but only on a local file system that stores the file itself. It misses a
reader in the upper directory of an overlay, behind a FUSE daemon, or on another machine.
"""

import fcntl
import os
import signal
import threading
import time
from collections import deque
from contextlib import suppress
from pathlib import Path

from dynafast.storage.budget import MIB
from dynafast.storage.descriptors import for_freeing
from dynafast.storage.locking import sync_directory
from dynafast.system.threads import try_thread

STEP_BYTES = MIB
STEP_S = 0.02
BACKLOG_STEPS = 256  # each step frees at least this part of the backlog, so that freeing keeps up with any write rate
SCAN_S = 0.5
MTIME_STEP_S = 2.0  # changes of a directory within this time may get the same timestamp
TRIES_MAX = 4  # scans for which a deleted file may stay open elsewhere; the fsync thread closes a WAL within a second
LEASES_SEE_ALL = frozenset({"bcachefs", "btrfs", "ext2", "ext3", "ext4", "f2fs", "tmpfs", "xfs", "zfs"})


class FileFreer:
    """Holds the data files in *directory*. No method raises for a failure of the disk: the file is then freed at once.

    Attributes:
        hurried: whether space is needed, so that deleted files are freed at once. WALs are held even then, or the
            fsync thread would be the one to free them.
    """

    def __init__(self, directory: Path) -> None:
        self.hurried = False
        self._directory = directory
        self._held: dict[str, int] = {}  # name -> an O_PATH descriptor, which does not count as an open file
        self._tries: dict[str, int] = {}  # for the deleted files that are still open elsewhere
        self._deleted: deque[int] = deque()  # descriptors for writing
        self._scanned: tuple[float, bool, int] | None = None  # the `_state` at the last complete scan
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def start(self) -> None:
        """Start the thread, unless it has been started. Until the system grants one, files are freed at once."""
        if self._thread is None:
            self._thread = try_thread(self._run, "free")

    def close(self) -> None:
        """End the thread, and free all deleted files at once."""
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()
        for name in list(self._held):
            self._release(name)
        while self._deleted:
            _close(self._deleted.pop())

    def _run(self) -> None:
        while not self._stopping.wait(STEP_S if self._deleted else SCAN_S):
            self.scan()
            for _ in range(round(SCAN_S / STEP_S)):
                if not self.step() or self._stopping.wait(STEP_S):
                    break

    def scan(self) -> None:
        """Hold the new data files, and queue the deleted ones. The newest come first, since they go soonest."""
        hurried = self.hurried
        state = self._state(hurried=hurried)
        if state is not None and state == self._scanned:
            return
        suffixes = (".log",) if hurried else (".log", ".sst", ".blob")
        try:
            names = {name for name in os.listdir(self._directory) if name.endswith(suffixes)}
        except OSError:
            names, state = set(), None
        for name in self._held.keys() - names:
            self._take_deleted(name)
        limit = max(0, for_freeing() - len(self._deleted) - len(self._tries))
        wanted = set(sorted(names, key=lambda name: (len(name), name), reverse=True)[:limit])
        for name in (self._held.keys() & names) - wanted:
            self._release(name)
        for name in wanted - self._held.keys():
            with suppress(OSError):
                self._held[name] = os.open(self._directory / name, os.O_PATH | os.O_NOFOLLOW)
        self._scanned = state if self._held.keys() == wanted and not self._deleted else None

    def _state(self, *, hurried: bool) -> tuple[float, bool, int] | None:
        """Return what the result of a scan depends on; None if the directory's timestamp could hide a change."""
        try:
            changed = self._directory.stat().st_mtime
        except OSError:
            return None
        return (changed, hurried, for_freeing()) if time.time() - changed > MTIME_STEP_S else None

    def step(self) -> bool:
        """Free the next part of the deleted files. Return whether any are left."""
        try:
            sizes = [os.fstat(file).st_size for file in self._deleted]
            budget = sum(sizes) if self.hurried else max(STEP_BYTES, sum(sizes) // BACKLOG_STEPS)
            for size in sizes:
                if size > budget:
                    os.ftruncate(self._deleted[0], size - budget)
                    break
                budget -= size
                _close(self._deleted.popleft())
        except OSError:
            _close(self._deleted.popleft())
        return bool(self._deleted)

    def _take_deleted(self, name: str) -> None:
        try:
            status = os.fstat(self._held[name])
            is_worthwhile = status.st_nlink == 0 and status.st_size > STEP_BYTES and not self.hurried
            if is_worthwhile and file_system(self._held[name]) in LEASES_SEE_ALL:
                sync_directory(self._directory)  # or a power cut could bring the name back, with half of the file
                self._deleted.append(_open_alone(self._held[name]))
        except BlockingIOError:
            self._tries[name] = self._tries.get(name, 0) + 1
            if self._tries[name] < TRIES_MAX:
                return
        except OSError:  # for example, the file system has no leases
            pass
        self._release(name)

    def _release(self, name: str) -> None:
        self._tries.pop(name, None)
        _close(self._held.pop(name))


def file_system(descriptor: int) -> str | None:
    """Return the type of the file system of an open file; None if it is no longer mounted. Raises OSError."""
    described = Path(f"/proc/self/fdinfo/{descriptor}").read_bytes().splitlines()
    mounts = [line.split()[1] for line in described if line.startswith(b"mnt_id:")]
    for line in Path("/proc/self/mountinfo").read_bytes().split(b"\n"):
        if line.partition(b" ")[0] in mounts:
            return line.partition(b" - ")[2].partition(b" ")[0].decode(errors="replace")  # paths have no plain spaces
    return None


def _open_alone(held: int) -> int:
    """Open a held file for writing. Raises BlockingIOError if it is open anywhere else, which a write lease tells."""
    file = os.open(f"/proc/self/fd/{held}", os.O_WRONLY)
    try:
        fcntl.fcntl(file, fcntl.F_SETSIG, signal.SIGURG)  # SIGIO, the default for a broken lease, would end the process
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_UNLCK)
    except OSError:
        _close(file)
        raise
    return file


def _close(descriptor: int) -> None:
    with suppress(OSError):
        os.close(descriptor)
