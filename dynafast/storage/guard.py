"""Keeps a store from acknowledging what a restart would not find.

An fsync succeeds even if its file has lost its name. So after a sync that has raised a doubt (see ``syncer.pyx``), and
once a second, the guard checks two things:

1. *The path still leads to the directory that was opened, and that has its manifest.* Otherwise the store refuses
   writes, and its syncs do not end, until that holds again. RocksDB creates and deletes files by their paths. So if the
   path leads to another directory, such as a copy, RocksDB is halted, or it would corrupt both.
2. *Every lost WAL is one that RocksDB no longer needs.* Otherwise somebody else has deleted it, and its writes are only
   in memory. The guard then flushes all memtables, which also starts a new WAL. Until that succeeds, the store refuses
   writes as above, and is not reopened.
"""

import os
import sys
import time
from contextlib import suppress
from pathlib import Path

from dynafast.errors import StoreError
from dynafast.storage.database import Database
from dynafast.storage.directory import can_open
from dynafast.storage.locking import sync_directory

if sys.platform == "linux":
    from dynafast._ext.storage.syncer import WalSyncer

CHECK_S = 1.0  # between two checks without a doubt, and between two attempts to flush
REMEMBER_S = 3600.0  # for how long a lost WAL is reported
_OLDEST_LOG = "min-log-number-to-keep"  # RocksDB's property: it deletes only the WALs below this number

MOVED = "the data directory was moved or replaced while the node was running. Put it back, or restart the node on it"
UNREACHABLE = "the data directory was moved, deleted or unmounted ({}). Put it back, or restart the node on it"
INCOMPLETE = "a restart could not open the data directory: its {} file is missing. Put it back, or replace the node"
REOPENING = "the data directory is back, and the store is being reopened"
UNSAVED = "a write-ahead log was deleted, and its writes are only in memory. Do not stop the node: {}"
NO_ROOM = "to save them, it needs free space, inodes and file descriptors"
RESCUED = (
    "another program deleted or truncated the write-ahead log {:06}.log, and this node has saved its writes from "
    "memory. Exclude the data directory from whatever cleans up or rotates *.log files"
)


class RestartGuard:
    """Checks that a restart on *path* would find all that *database* has written.

    Attributes:
        logs: syncs the WALs, and raises the doubts. The owner sets it on Linux.
        obstacle: why it would not, as of the last `check`; None if it would.
        rescues: how often the writes of a lost WAL were saved.
    """

    def __init__(self, path: Path, database: Database) -> None:
        self.logs: WalSyncer | None = None
        self.obstacle: str | None = None
        self.rescues = 0
        self._path, self._database = path, database
        self._manifest = "CURRENT"  # the name that CURRENT held when it was last read
        self._lost = 0  # the highest number of a lost WAL that RocksDB may still need; 0: none
        self._failure = (0.0, "")  # when to try the flush again, and why it has failed
        self._rescued = (0.0, 0)  # until when to report the last lost WAL, and its number
        self._check_at = 0.0

    def warnings(self) -> list[str]:
        """Return a warning if a WAL was lost lately."""
        until, number = self._rescued
        return [RESCUED.format(number)] if number and time.monotonic() < until else []

    @property
    def is_due(self) -> bool:
        """Whether it is time for a `check`."""
        return time.monotonic() >= self._check_at or (self.logs is not None and self.logs.in_doubt)

    def check(self) -> str | None:
        """Save the writes of lost WALs, and return the `obstacle`. Syncs are suspended while there is one."""
        self._check_at = time.monotonic() + CHECK_S
        if self.logs is not None:
            self._lost = max(self._lost, self.logs.take_doubt())
        self.obstacle = self._misplaced() or self._incomplete() or self._halted() or self._rescue()
        if self.logs is not None and self.obstacle is None:
            self.logs.resume()
        elif self.logs is not None:
            self.logs.suspend()
        return self.obstacle

    def check_closing(self) -> None:
        """Raise StoreError if closing the database would lose writes, or would change another directory."""
        if self.logs is not None:
            self.logs.look()
        obstacle = self.check()
        if self._misplaced() or (self._database.is_open and self._needs_lost_log()):
            raise StoreError(obstacle)

    def _misplaced(self) -> str | None:
        try:
            if self._database.lock.is_on(self._path):
                return None
        except OSError as error:
            return UNREACHABLE.format(error.strerror)
        self._database.halt()
        return MOVED

    def _incomplete(self) -> str | None:
        if not os.path.exists(self._path / "CURRENT"):
            return INCOMPLETE.format("CURRENT")
        for _ in range(2):  # RocksDB may replace the manifest between these two steps
            if self._manifest != "CURRENT" and os.path.exists(self._path / self._manifest):
                return None
            with suppress(OSError):  # a disk that cannot be read is no evidence of a missing file
                self._manifest = (self._path / "CURRENT").read_text(errors="replace").strip()
        return None if os.path.exists(self._path / self._manifest) else INCOMPLETE.format("MANIFEST")

    def _halted(self) -> str | None:
        if not self._database.is_halted:
            return None
        if self._needs_lost_log():
            return UNSAVED.format("export its data first")
        self._database.reopen_soon()
        return REOPENING

    def _needs_lost_log(self) -> bool:
        """Return whether a lost WAL may have writes that no SST file has."""
        if self._lost and self._database.is_open and self._lost < self._database.number(_OLDEST_LOG):
            self._lost = 0
        return self._lost > 0

    def _rescue(self) -> str | None:
        if not self._needs_lost_log():
            return None
        if not self._database.is_open:  # nothing is in memory, and the next opening decides which WALs it needs
            return self._database.refusal or REOPENING
        retry_at, failure = self._failure
        if time.monotonic() < retry_at:
            return UNSAVED.format(failure)
        try:
            self._flush()
        except (OSError, StoreError) as error:
            self._failure = time.monotonic() + CHECK_S, str(error)
            return UNSAVED.format(error)
        self._rescued, self._lost = (time.monotonic() + REMEMBER_S, self._lost), 0
        self.rescues += 1
        return None

    def _flush(self) -> None:
        """Flush, and delete the old WALs at once: a truncated one would keep the store from opening after a crash."""
        if not can_open(self._path, self._database.budget):  # after a failed flush, RocksDB may never try again
            raise StoreError(NO_ROOM)
        self._database.flush_all()
        needed = self._database.number(_OLDEST_LOG)
        for log in self._path.glob("*.log"):
            if log.stem.isdecimal() and int(log.stem) < needed:
                log.unlink(missing_ok=True)
        sync_directory(self._path)
