"""The store on disk: RocksDB through rocksdict, with one column family for each `Family`.

A write reaches the system's page cache before the call returns. So a process that is killed loses nothing that was
accepted, and a power cut loses only what no `sync` has covered. All errors of rocksdict become errors of
`dynafast.errors` here.

After an input or output error, RocksDB (9.8) refuses all writes. It recovers by itself only from a full disk, and not
always. So if a store has refused all writes for `REOPEN_S`, this module closes the database and opens it again, once
there are enough room on the disk and free file descriptors. Accepted writes are in the logs, and so are not lost.
"""

import re
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from rocksdict import Rdict, WriteBatch

from dynafast._ext.checksum import SEAL_SIZE, put_sealed, seal, take_sealed, try_unseal, unseal
from dynafast._ext.lookup import Lookup
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError
from dynafast.storage.budget import Budget
from dynafast.storage.directory import can_open, opening_error, prepare
from dynafast.storage.failures import store_error
from dynafast.storage.flushing import Flusher, ThreadFlusher
from dynafast.storage.interface import ON_DISK, SCAN_SIZE, Batch, Family, Until
from dynafast.storage.opening import begin, finish
from dynafast.storage.throttle import Backlog, Throttle
from dynafast.storage.tuning import PARTITIONED_INDEXES, database_options, family_options, indexes_fit, write_options

if sys.platform == "linux":
    from dynafast._ext.wire.flusher import LogFlusher

_NO_SPACE = re.compile(r"No space left on device|Disk quota exceeded")
_PAUSES = ("is-write-stopped", "actual-delayed-write-rate")
_SIZES = ("total-sst-files-size", "total-blob-file-size", "cur-size-all-mem-tables")
_TIDIED = (Family.OBJECTS, Family.HINTS)  # the families with users' data
_NOTHING = Batch()  # an empty batch, to write only what is staged

REOPEN_S = 6.0  # longer than 5 s, since RocksDB itself looks that often whether a full disk has room again
REWRITE_RATE = 2 * 1024 * 1024  # bytes a second that `RocksStore.tidy` rewrites on average
BLOB_CUTOFF = "blob_garbage_collection_age_cutoff"  # the share of blob files, the oldest, that a compaction rewrites
TIDY_SHARE = 16  # of the 256 first bytes of all keys: what `RocksStore.tidy` compacts at once


class RocksStore:
    """A `Store` in the folder *path*, which is made if it does not exist.

    Attributes:
        budget: the memory that the store may use, and the share that it leaves to the record cache.
        throttle: slows writers down while compaction is behind. The owner must call `tick` for that.

    Raises:
        StoreFormatError: the folder has other data, or that of another version, or another process uses it.
        CorruptRecordError: the files are damaged, and acknowledged writes may be lost.
        StoreError: the folder cannot be read or written.
    """

    def __init__(self, path: Path, budget: Budget | None = None) -> None:
        self.budget = budget or Budget()
        self._is_open = False
        self._deletions = self._tidied = 0  # changes that deleted objects or hints, now and at the last `tidy`
        self._tidying = threading.Lock()
        self._closing = threading.Event()  # ends the pauses of `tidy`
        self._logs: LogFlusher | None = None  # syncs the logs on Linux; None on other systems
        self._lost: StoreError | None = None  # the error of a failed sync, for which no later sync can make up
        # `sequence` when writes began to be refused, and the time of that or of the last attempt to open again.
        self._refusing = (-1, 0.0)
        self._path = path
        self._accepted_bytes = self._synced_bytes = 0
        self.staged: dict[bytes, bytes] = {}
        self.sequence = 0
        self._full_at: int | None = None  # `sequence` when a write was last refused because the disk was full
        self._lookup = Lookup(self.staged, ON_DISK, store_error)
        self.glance = self._lookup.glance  # see `Store`; bound here so that no Python code runs for a lookup
        self.throttle = Throttle(lambda: self._accepted_bytes)
        self._stalls = 0  # writes that RocksDB refused because of its backlog
        self._ticked = -1  # `sequence` at the last `tick`
        self._open()
        self._is_open = True
        try:
            if sys.platform == "linux":
                self._logs = LogFlusher(path)
            self.boot, self.was_clean = begin(self)
            self._deletions += self.boot > 1  # something may have been deleted before
        except OSError as error:
            self.close(clean=False)
            raise StoreError(f"cannot watch {path}: {error.strerror}") from error
        except StoreError as error:
            self.close(clean=False)
            raise type(error)(f"{path}: {error}") from error
        self.sequence = 0

    def _open(self) -> None:
        prepare(self._path)
        try:
            self._database = Rdict(str(self._path), database_options(self.budget), family_options(self.budget))
        except Exception as error:
            raise opening_error(self._path, error) from error
        self._database.set_write_options(write_options())  # the column families inherit them
        self._families = {family: self._database.get_column_family(family.value) for family in Family}
        self._handles = {family: self._database.get_column_family_handle(family.value) for family in Family}
        self._objects = self._families[Family.OBJECTS]
        self._lookup.get, self._lookup.key_may_exist = self._objects.get, self._objects.key_may_exist
        self._partitioned = False  # whether new SST files get partitioned indexes and filters

    def _refused(self, error: Exception) -> StoreError:
        """Return the error to raise for a failed write. Open the database again if all writes fail for `REOPEN_S`."""
        refused = self._refusal(error)
        self._stalls += isinstance(refused, StoreBusyError)
        if type(refused) is not StoreError:  # the database is damaged, or busy for a while
            return refused
        now = time.monotonic()
        sequence, since = self._refusing
        if sequence != self.sequence:
            self._refusing = self.sequence, now
        elif now - since >= REOPEN_S:
            self._refusing = self.sequence, now
            if can_open(self._path):
                with suppress(StoreError):  # if this fails, a later write tries again
                    self._reopen()
        return refused

    def _reopen(self) -> None:
        """Close the database and open it again.

        Meanwhile reads in other threads fail. If such a read is under way, the database cannot be closed yet, and this
        method raises `StoreError`.
        """
        for part in (self._objects, *self._families.values(), self._database):  # other threads read from the first one
            try:
                part.close()
            except RuntimeError as error:
                raise store_error(error) from error
            except Exception:  # noqa: BLE001, S110 - RocksDB only repeats why it refuses writes
                pass
            self._handles.clear()
        self._open()

    @property
    def full(self) -> bool:
        """See `Store`."""
        return self._full_at == self.sequence

    @property
    def unsynced_bytes(self) -> int:
        """See `Store`."""
        return self._accepted_bytes - self._synced_bytes

    def get(self, key: bytes) -> bytes | None:
        """See `Store`."""
        if key in self.staged:
            return unseal(key, self.staged[key])
        try:
            stored = self._objects.get(key)
        except Exception as error:
            raise store_error(error) from error
        return None if stored is None else unseal(key, stored)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """See `Store`. rocksdict releases the interpreter's lock for a list of keys, but not for a single key."""
        try:
            found: Any = self._objects.get(list(keys))
        except Exception as error:  # noqa: BLE001 - one of the keys failed: read each by itself to see which
            return [store_error(error)] if len(keys) == 1 else [self.get_many([key])[0] for key in keys]
        return [None if stored is None else try_unseal(key, stored) for key, stored in zip(keys, found, strict=True)]

    def commit(self) -> None:
        """See `Store`."""
        if len(self.staged) == 1:  # a single write costs less than a batch with one write
            self._put_one(*self.staged.popitem())
        elif self.staged:
            try:
                self._submit(_NOTHING)
            finally:
                self.staged.clear()

    def put(self, key: bytes, value: bytes) -> int:
        """See `Store`."""
        if self.staged:
            return self._submit(Batch([(Family.OBJECTS, key, value)]))
        return self._put_one(key, seal(key, value))

    def _put_one(self, key: bytes, sealed: bytes) -> int:
        try:
            self._objects.put(key, sealed)
        except Exception as error:
            raise self._refused(error) from error
        self._accepted_bytes += len(key) + len(sealed) - SEAL_SIZE
        self.sequence += 1
        return self.sequence

    def read(self, family: Family, key: bytes) -> bytes | None:
        """See `Store`."""
        if family is Family.OBJECTS:
            return self.get(key)
        try:
            stored = self._families[family].get(key)
        except Exception as error:
            raise store_error(error) from error
        return None if stored is None else unseal(key, stored)

    def write(self, batch: Batch) -> int:
        """See `Store`."""
        if not batch.ops:
            self._check_open()
            return self.sequence
        return self._submit(batch)

    def _submit(self, batch: Batch) -> int:
        """Write the staged writes and *batch* as one change."""
        self._check_open()
        if not self._handles:
            raise self._refused(StoreError("the database could not be opened again after an error"))
        changes = WriteBatch(raw_mode=True)
        changes.set_default_column_family(self._handles[Family.OBJECTS])  # cheaper than to name it for each write
        size, deletes = put_sealed(changes.put, self.staged), False
        for family, key, change in batch.ops:
            size += len(key)
            if change is None:
                deletes = deletes or family in _TIDIED
                changes.delete(key, self._handles[family])
            elif isinstance(change, Until):
                deletes = deletes or family in _TIDIED
                changes.delete_range(key, change.end, self._handles[family])
            else:
                changes.put(key, seal(key, change), self._handles[family])
                size += len(change)
        try:
            self._database.write(changes)
        except Exception as error:
            raise self._refused(error) from error
        self.staged.clear()
        self._accepted_bytes += size
        self._deletions += deletes
        self.sequence += 1
        return self.sequence

    def _refusal(self, error: Exception) -> StoreError:
        """Return the error for a refused write, and record whether the disk is full."""
        mapped = store_error(error)
        no_space = _NO_SPACE.search(str(error))
        if no_space is None:
            return mapped
        self._full_at = self.sequence
        return type(mapped)(f"the disk is full: {no_space[0]}")

    def scan(
        self, family: Family, start: bytes, end: bytes | None, *, limit: int
    ) -> list[tuple[bytes, bytes | CorruptRecordError]]:
        """See `Store`."""
        if self.staged:
            self._submit(_NOTHING)
        try:
            # Do not use `items()`: it stops at a damaged block as if the range ended there. Here `status` raises.
            iterator = self._families[family].iter()
            try:
                iterator.seek(start)
                result = take_sealed(iterator, end, limit, SCAN_SIZE)
                iterator.status()
            finally:
                del iterator  # else the traceback of an error would keep it alive, and so keep the folder locked
        except Exception as error:
            raise store_error(error) from error
        return result

    def sync(self) -> int:
        """See `Store`."""
        sequence, accepted_bytes = self.sequence, self._accepted_bytes
        self._check_open()

        def sync() -> int:
            if self._logs is None:
                self._database.flush_wal(sync=True)
            else:
                self._logs.sync()
            return sequence

        return self._synced(sync, accepted_bytes)

    def flusher(self) -> Flusher:
        """Return a `Flusher` that syncs this store. Close it before the store."""
        return ThreadFlusher(self.sync) if self._logs is None else _StoreFlusher(self, self._logs)

    def _synced(self, sync: Callable[[], int], accepted_bytes: int) -> int:
        """Call *sync* and return its result, the sequence number up to which changes are durable.

        *accepted_bytes*: how many of the accepted bytes it covers at least.
        """
        if self._lost is not None:
            raise StoreError(f"an earlier sync failed: {self._lost}") from self._lost
        try:
            sequence = sync()
        except Exception as error:
            self._lost = store_error(error)
            raise self._lost from error
        self._synced_bytes = accepted_bytes
        return sequence

    def tidy(self, *, replaced: bool = False) -> None:
        """Bring what was deleted since the last call off the disk, also out of RocksDB's logs.

        RocksDB keeps the bytes of a deleted value until a compaction comes by, which may never happen if nobody writes.
        This method compacts everything, but in parts with pauses, so that requests hardly notice: on average, it
        rewrites no more than REWRITE_RATE bytes a second. So it blocks for long, and should run in a thread of its own
        while the owner uses the store.

        Args:
            replaced: whether values were replaced that must leave the disk too, even if nothing was deleted.

        Raises:
            StoreError: the disk is full or broken.
        """
        deletions = self._deletions
        if (deletions == self._tidied and not replaced) or not self._tidying.acquire(blocking=False):
            return
        try:
            for first in range(0, 256, TIDY_SHARE):
                for family in self._families.values():
                    family.flush(wait=True)  # after that, RocksDB deletes the logs
                self._compact(bytes([first]), bytes([first + TIDY_SHARE - 1]) + b"\xff" * 8)
                if self._closing.wait(self.usage()[1] * TIDY_SHARE / 256 / REWRITE_RATE):
                    return
            self._tidied = deletions
        except Exception as error:
            raise store_error(error) from error
        finally:
            self._tidying.release()

    def _compact(self, first: bytes, last: bytes) -> None:
        # Else blob files with live values keep the deleted ones until half of them is deleted. Both calls of
        # `set_options` hold the interpreter's lock for 5 ms, so there are few parts.
        self._objects.set_options({BLOB_CUTOFF: "1.0"})
        try:
            for family in _TIDIED:
                self._families[family].compact_range(first, last)
        finally:
            self._objects.set_options({BLOB_CUTOFF: "0.25"})  # RocksDB's default, which rewrites less

    @property
    def pauses(self) -> bool:
        """See `Store`."""
        return any(self._number(name) for name in _PAUSES)

    @property
    def throttled(self) -> bool:
        """See `Store`."""
        return self.throttle.rate > 0

    def tick(self) -> None:
        """Adapt the throttle to the backlog, and the index format to the store's size. Call this every 20 ms or so."""
        if self._ticked == self.sequence and not self.throttled:
            return
        self._ticked = self.sequence
        with suppress(StoreError):  # the database could not be reopened, which each write reports
            backlog = self._backlog()
            self.throttle.adjust(backlog.pressure)
            if not self._partitioned and not indexes_fit(self.budget, self._number("estimate-num-keys"), backlog.size):
                self._partitioned = True
                try:
                    self._objects.set_options(PARTITIONED_INDEXES)
                except Exception as error:
                    raise store_error(error) from error

    def _number(self, name: str, family: Family = Family.OBJECTS) -> int:
        """Return one of RocksDB's numeric properties."""
        try:
            return self._families[family].property_int_value(f"rocksdb.{name}") or 0
        except Exception as error:
            raise store_error(error) from error

    def _backlog(self) -> Backlog:
        return Backlog(
            level0_files=self._number("num-files-at-level0"),
            debt=self._number("estimate-pending-compaction-bytes"),
            size=self._number("live-sst-files-size"),
            memtables=self._number("cur-size-all-mem-tables") / self.budget.memtable,
        )

    def stats(self) -> dict[str, int]:
        """See `Store`."""
        backlog = self._backlog()
        return {
            "memory_budget": self.budget.total,
            "block_cache_bytes": self._number("block-cache-usage"),
            "memtable_bytes": sum(self._number("size-all-mem-tables", family) for family in Family),
            "lookups": self._lookup.lookups,
            "disk_lookups": self._lookup.waited + self._lookup.deferred,
            "level0_files": backlog.level0_files,
            "compaction_debt": backlog.debt,
            "write_limit": self.throttle.rate,
            "throttled_ms": self.throttle.delayed_ns // 1_000_000,
            "write_stalls": self._stalls,
        }

    def usage(self) -> tuple[int, int]:
        """See `Store`. All writes of a key are counted until a flush or a compaction has merged them."""
        return self._number("estimate-num-keys"), sum(
            self._number(name, family) for family in Family for name in _SIZES
        )

    def close(self, *, clean: bool = True) -> None:
        """See `Store`. Closing the store twice is no error."""
        if not self._is_open:
            return
        try:
            if clean:
                finish(self)
        finally:
            self._is_open = False
            self._closing.set()
            self._tidying.acquire()  # `tidy` ends soon
            self._handles.clear()  # RocksDB stays open as long as one of these handles exists
            try:
                with ExitStack() as closing:
                    closing.callback(self._database.close)  # runs last
                    for family in self._families.values():
                        closing.callback(family.close)
                    if self._logs is not None:
                        closing.callback(self._logs.close)
            except Exception as error:
                raise store_error(error) from error

    def _check_open(self) -> None:
        if not self._is_open:
            raise StoreError("the store is closed")


class _StoreFlusher:
    """A `Flusher` that syncs the logs of a `RocksStore` in a thread without Python."""

    def __init__(self, store: RocksStore, logs: "LogFlusher") -> None:
        self._store = store
        self._logs = logs
        self._accepted_bytes = 0
        self.done = logs.done

    def begin(self) -> None:
        """See `Flusher`."""
        self._accepted_bytes = self._store._accepted_bytes
        self.accepted()
        self._logs.begin()

    def accepted(self) -> None:
        """See `Flusher`."""
        self._logs.accepted(self._store.sequence)

    def end(self) -> int:
        """See `Flusher`."""
        return self._store._synced(self._logs.end, self._accepted_bytes)

    def close(self) -> None:
        """See `Flusher`."""
        self._logs.stop()
