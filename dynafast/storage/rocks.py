"""The store on disk: RocksDB through rocksdict, with one column family for each `Family`.

A write reaches the system's page cache before the call returns. So a process that is killed loses nothing that was
accepted, and a power cut loses only what no `sync` has covered. All errors of rocksdict become errors of
`dynafast.errors` here.
"""

import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack, nullcontext, suppress
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

from dynafast._ext.checksum import unseal, unseal_all
from dynafast._ext.storage.lookup import Lookup
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError
from dynafast.storage.blobs import BlobCollector
from dynafast.storage.budget import Budget
from dynafast.storage.database import Database
from dynafast.storage.directory import opening_error
from dynafast.storage.erasure import Eraser
from dynafast.storage.failures import store_error
from dynafast.storage.freeing import FileFreer
from dynafast.storage.guard import RestartGuard
from dynafast.storage.headroom import COPIES, Headroom
from dynafast.storage.inodes import EXHAUSTED, SCARCE, count_inodes
from dynafast.storage.interface import Batch, Family, Space
from dynafast.storage.loan import CacheLoan
from dynafast.storage.opening import begin, finish
from dynafast.storage.reclaiming import Reclaimer
from dynafast.storage.reserve import PLENTY, RESERVE_MAX
from dynafast.storage.space import SpaceGauge
from dynafast.storage.syncer import Syncer, ThreadSyncer
from dynafast.storage.throttle import Backlog, Throttle

if sys.platform == "linux":
    from dynafast._ext.storage.syncer import StoreSyncer, WalSyncer

RESERVE_S = 0.25  # between two looks at the disk's free space
BACKLOG_BYTES = 64 * 1024  # of writes, after which the next tick looks at the backlog, however soon that is
START_BYTES = 256 * 1024  # what a node may write however short of space it is: enough to start and to serve reads

_PAUSES = ("is-write-stopped", "actual-delayed-write-rate")
_SIZES = ("total-sst-files-size", "total-blob-file-size", "cur-size-all-mem-tables")
_ERASED = (Family.OBJECTS, Family.HINTS)  # the families whose deletions start a pass of the eraser


class RocksStore(Database):
    """A `Store` in the folder *path*, which is made if it does not exist.

    Attributes:
        eraser: erases deleted data from the disk, if the owner runs it.
        throttle: slows writers down while compaction is behind. The owner must call `tick` for that.

    Raises:
        StoreFormatError: the folder has other data, or that of another version, or another process uses it.
        CorruptRecordError: the files are damaged, and acknowledged writes may be lost.
        StoreError: the folder cannot be read or written.
    """

    def __init__(self, path: Path, budget: Budget | None = None) -> None:
        super().__init__(path, budget or Budget())
        self._logs: WalSyncer | None = None  # syncs the logs on Linux; None on other systems
        # See `Store`. These are bound here, so that no Python code runs for a read.
        self.peek = self._lookup.peek
        self.scan = self._scanner.scan
        self.scan_matching = self._scanner.scan_matching
        self.occupied = self._scanner.occupied
        self.throttle = Throttle(lambda: self.accepted_bytes)
        self._blobs = BlobCollector(self)
        self.eraser = Eraser(self, self._blobs, lambda: self.accepted_bytes)
        self._ticked = -1, 0, -1.0  # `sequence`, `accepted_bytes` and `_watched` at the last look at the backlog
        self._headroom = Headroom(self, self._blobs)
        self._reclaimer = Reclaimer(self, self._headroom, self.eraser, lambda: self.accepted_bytes)
        self._gauge = SpaceGauge(
            path, self, self._headroom, self.eraser, stored=lambda: self.usage()[1], written=lambda: self.accepted_bytes
        )
        self._loan = CacheLoan(self.budget)
        self._freer = FileFreer(path)
        self._guard = RestartGuard(path, self)
        self._inodes = count_inodes(path)
        self._watched = 0.0  # when `_watch_space` last looked
        self._cramped = False  # whether that check has failed since `_watch_space` last looked
        self._granted = START_BYTES  # `accepted_bytes` up to which writes are taken even then
        self._is_open = True
        try:
            if sys.platform == "linux":
                self._logs = self._guard.logs = WalSyncer(path)
            self.boot, self.was_clean = begin(self)
            self.eraser.deletions += self.boot > 1  # something may have been deleted before
        except OSError as error:
            self.close(clean=False)
            raise StoreError(f"cannot watch {path}: {error.strerror}") from error
        except CorruptRecordError as error:
            self.close(clean=False)
            raise opening_error(path, error) from error
        except StoreError as error:
            self.close(clean=False)
            raise type(error)(f"{path}: {error}") from error
        finally:
            self.reserve.restore(leave=START_BYTES)  # RocksDB preallocates nothing, and the node's start must write
        self.sequence = 0

    @property
    def lookups(self) -> int:
        """How many keys `peek` has looked up in RocksDB."""
        return self._lookup.lookups

    @property
    def lookup(self) -> Lookup:
        """Decides which reads `peek` leaves to threads, and tells them how slow the disk is."""
        return self._lookup

    def get(self, key: bytes) -> bytes | None:
        """See `Store`."""
        return self._lookup.fetch(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """See `Store`. rocksdict releases the interpreter's lock for a list of keys, but not for a single key."""
        try:
            with self._readers:
                found: Any = self._objects.get(list(keys))
        except StoreBusyError as error:
            return [error] * len(keys)
        except Exception as error:  # noqa: BLE001 - one of the keys failed: read each by itself to see which
            return [self.failure(error)] if len(keys) == 1 else [self.get_many([key])[0] for key in keys]
        return unseal_all(keys, found)

    def put(self, key: bytes, value: bytes) -> int:
        """See `Store`."""
        return self._submit(partial(self._add, Batch([(Family.OBJECTS, key, value)])))

    def read(self, family: Family, key: bytes) -> bytes | None:
        """See `Store`."""
        if family is Family.OBJECTS:
            return self.get(key)
        try:
            stored = self._families[family].get(key)
        except Exception as error:
            raise self.failure(error) from error
        return None if stored is None else unseal(key, stored)

    def write(self, batch: Batch) -> int:
        """See `Store`."""
        if not batch.ops and not (self.journal and self.journal.entry()):
            self._check_open()
            return self.sequence
        frees_space = batch.frees_space and not self.staged
        sequence = self._submit(partial(self._add, batch), frees_space=frees_space, can_wait=batch.can_wait)
        self._gauge.accepted(batch)
        self.eraser.deletions += any(
            family in _ERASED and not isinstance(change, bytes) for family, _, change in batch.ops
        )
        return sequence

    def _admit(self, *, frees_space: bool, can_wait: bool) -> bool:
        """See `Committer`."""
        if not self._handles:
            self._check_open()
            raise self._refused(StoreError(self._refusal))  # why it could not be reopened
        if self._guard.obstacle is not None and not self._is_findable():
            raise StoreError(self._guard.obstacle)
        is_full = not self._has_space()
        if is_full and not (frees_space and self._reclaimer.admits_deletions(can_wait=can_wait)):
            raise self._withheld()
        return is_full

    def _is_findable(self) -> bool:
        """Return whether a restart would find all writes. If not, refuse further ones."""
        obstacle = self._guard.check()
        if obstacle is not None and self.is_open:
            self._allowed = 0
            self._withheld(obstacle)
        return obstacle is None

    def _check_closing(self) -> None:
        """See `Database`."""
        self._guard.check_closing()

    def _has_space(self) -> bool:
        """Allow as many more bytes as the disk has room for. Return whether the write that is being submitted fits."""
        allowance = 0 if self._cramped else self._headroom.allowance()
        self._allowed, self._cramped = self.accepted_bytes + allowance, not allowance
        if not self._cramped:
            return True
        return self.accepted_bytes + sum(len(sealed) for _, sealed in self.staged.items()) <= self._granted

    @property
    def is_slow(self) -> bool:
        """See `Store`."""
        return self._lookup.is_slow

    @property
    def scan_limit(self) -> int:
        """See `Store`."""
        return self._scanner.waits.scan_limit

    # See `Store`. With these getters, a range read runs no Python code.
    ranges_paused = property(attrgetter("_scanner.ranges_paused"))
    ranges_resume_soon = property(attrgetter("_scanner.ranges_resume_soon"))

    def sync(self) -> int:
        """See `Store`."""
        sequence, accepted_bytes = self.sequence, self.accepted_bytes
        self._check_open()
        self._finish_sync(self._sync_in_rocksdb if self._logs is None else self._sync_logs, accepted_bytes)
        return sequence

    def _sync_logs(self) -> None:
        assert self._logs is not None
        self._logs.sync()
        if self._logs.in_doubt and not self._is_findable():
            raise StoreError(self._guard.obstacle)

    def _sync_in_rocksdb(self) -> None:
        try:
            self._database.flush_wal(sync=True)
        except Exception as error:
            raise store_error(error) from error

    def syncer(self) -> Syncer:
        """Return a `Syncer` that syncs this store. Close it before the store."""
        return ThreadSyncer(self.sync) if self._logs is None else StoreSyncer(self, self._logs)

    def compact(self) -> None:
        """See `Store`."""
        self.reserve.release()
        self._granted = self.accepted_bytes + min(self.reserve.free(), RESERVE_MAX) // (COPIES + 1)  # for deletions
        self.eraser.request()

    def compaction(self) -> dict[str, object]:
        """See `Store`."""
        return self.eraser.progress()

    @property
    def pauses(self) -> bool:
        """See `Store`."""
        return any(self.number(name) for name in _PAUSES)

    @property
    def throttled(self) -> bool:
        """See `Store`."""
        return self.throttle.rate > 0

    def tick(self) -> None:
        """Recover from errors, keep up the reserve, and adapt the throttle. Call this at each tick of the node."""
        with suppress(StoreError):  # the database is in use, or cannot be reopened, which each write reports
            if self._guard.is_due:
                self._is_findable()
                self._inodes = count_inodes(self._path)
            self._recover()
            if self._guard.obstacle is not None:
                return  # the rest may write to the directory
            self._watch_space()
            if self._backlog_is_due():
                self._ticked = self.sequence, self.accepted_bytes, self._watched
                backlog = self.backlog()
                self.throttle.adjust(backlog.pressure)
                keys = self.number("estimate-num-keys")
                self._fit_indexes(keys, backlog.size)
                self._loan.note_store(keys, backlog.size)

    def record_cache_capacity(self, used: int) -> int:
        """Return how many bytes the record cache may have, if it has *used* now. Call this after each `tick`."""
        return self._loan.adjust(self._blocks, used)

    def _backlog_is_due(self) -> bool:
        """Whether to ask RocksDB for its backlog. That is slow, and a few writes cannot change it much."""
        sequence, accepted_bytes, watched = self._ticked
        if self.throttled or self.accepted_bytes - accepted_bytes >= BACKLOG_BYTES:
            return True
        return sequence != self.sequence and watched != self._watched

    def _watch_space(self) -> None:
        """Keep up the reserve, and have the next write check the free space, which other programs change too."""
        if (now := time.monotonic()) - self._watched >= RESERVE_S:
            self._watched, self._allowed, self._cramped = now, 0, False
            with suppress(StoreError):  # a full disk may refuse the options file
                self._blobs.adjust(now)
            self._reclaimer.tick(now)
            self._gauge.tick()
            self._freer.hurried = self.eraser.hurried or self.reserve.free() <= PLENTY
            if sys.platform == "linux":
                self._freer.start()
            if not (self.eraser.hurried or self.reserve.borrowed):
                self.reserve.grow(lambda: self.usage()[1], self._headroom.needed)

    def backlog(self) -> Backlog:
        """Return the work that RocksDB has yet to do for the records. Raises StoreError."""
        return Backlog(
            level0_files=self.number("num-files-at-level0"),
            level0_trigger=self.budget.level0_trigger,
            debt=self.number("estimate-pending-compaction-bytes"),
            size=self.number("live-sst-files-size"),
            memtables=self.number("cur-size-all-mem-tables") / self.budget.memtable,
        )

    def stats(self) -> dict[str, int]:
        """See `Store`."""
        backlog = self.backlog()
        return {
            "memory_budget": self.budget.total,
            "block_cache_bytes": self.number("block-cache-usage"),
            "memtable_bytes": sum(self.number("size-all-mem-tables", family) for family in Family),
            "lookups": self.lookups,
            "disk_lookups": self._lookup.waited + self._lookup.deferred,
            "level0_files": backlog.level0_files,
            "compaction_debt": backlog.debt,
            "write_limit": self.throttle.rate,
            "throttled_ms": self.throttle.delayed_ns // 1_000_000,
            "write_stalls": self._stalls,
            "wal_rescues": self._guard.rescues,
            "inodes": self._inodes.total,
            "free_inodes": self._inodes.free,
        }

    def warnings(self) -> list[str]:
        """See `Store`."""
        few_inodes = self._inodes.are_scarce and self.refusal != EXHAUSTED
        return self._guard.warnings() + [SCARCE] * few_inodes

    def usage(self) -> tuple[int, int]:
        """See `Store`. All writes of a key are counted until a flush or a compaction has merged them."""
        return self.number("estimate-num-keys"), sum(self.number(name, family) for family in Family for name in _SIZES)

    def space(self) -> Space | None:
        """See `Store`."""
        return self._gauge.space()

    def allow_last_writes(self) -> None:
        """Take the few small writes of a stopping node, even if the disk counts as full."""
        self._granted = self.accepted_bytes + START_BYTES

    def close(self, *, clean: bool = True) -> None:
        """See `Store`. Closing the store twice is no error."""
        if not self._is_open:
            return
        try:
            with suppress(StoreError):  # this saves the writes of a lost WAL, and notices a moved directory
                self._check_closing()
            if clean:
                self.allow_last_writes()
                finish(self)
        finally:
            self._is_open = False
            self._sectors.close()
            try:
                with ExitStack() as closing:
                    closing.callback(self.lock.release)  # runs last
                    closing.callback(self._freer.close)
                    closing.callback(self._close_when_idle)
                    if self._logs is not None:
                        closing.callback(self._logs.close)
            except Exception as error:
                raise store_error(error) from error

    def _close_when_idle(self) -> None:
        """Close the database. A forced compaction is aborted: everything is in the WAL, so nothing is lost."""
        if not self._handles:  # a reopening has failed
            return
        if self.is_halted:  # closing deletes every file at the path that this database does not know
            self._abandon()
            return
        aborted = self.in_use.locked()
        if aborted:
            self._database.cancel_all_background(False)
        is_known = aborted or self._guard.obstacle is not None  # RocksDB reports both as errors of the closing
        with self.in_use, suppress(Exception) if is_known else nullcontext():
            self._close()

    def _check_open(self) -> None:
        if not self._is_open:
            raise StoreError("the store is closed")
