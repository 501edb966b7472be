"""The store on disk: RocksDB through rocksdict, with one column family for each `Family`.

A write reaches the system's page cache before the call returns. So a process that is killed loses nothing that was
accepted, and a power cut loses only what no `sync` has covered. All errors of rocksdict become errors of
`dynafast.errors` here.

After an input or output error, RocksDB (9.8) refuses all writes. It recovers by itself only from a full disk, and not
always. So if a store has refused all writes for `REOPEN_S`, this module closes the database and opens it again, once
there are enough room on the disk and free file descriptors. Accepted writes are in the logs, and so are not lost.
"""

import os
import re
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from rocksdict import DbClosedError, Rdict, WriteBatch

from dynafast._ext.checksum import SEAL_SIZE, put_sealed, seal, take_sealed, try_unseal, unseal
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError, StoreFormatError
from dynafast.storage.flushing import Flusher, ThreadFlusher
from dynafast.storage.interface import ON_DISK, SCAN_SIZE, Batch, Family, Place, Until
from dynafast.storage.logs import check_log
from dynafast.storage.opening import FORMAT, begin, finish
from dynafast.storage.tuning import database_options, family_options, write_options

if sys.platform == "linux":
    from dynafast._ext.wire.flusher import LogFlusher

_FAMILIES = {"default"} | {family.value for family in Family}  # RocksDB requires "default", which stays empty
_LOG_FILE = re.compile(r"MANIFEST-\d+|\d+\.log")
_DATA_FILE = re.compile(r"\d+\.(log|sst|blob)")
_OWN_FILE = re.compile(
    r"CURRENT|IDENTITY|LOCK|LOG|LOG\.old\.\d+|MANIFEST-\d+|OPTIONS-\d+(\.dbtmp)?|\d+\.(log|sst|blob|dbtmp)"
    r"|rocksdict-config\.json|lost\+found"  # the root folder of a disk has a "lost+found"
)
_LOCKED = re.compile(r"lock hold by current process|While lock file")
_IN_USE = "{} is open in another process: stop that one, or choose another folder"
_NO_SPACE = re.compile(r"No space left on device|Disk quota exceeded")
_PAUSES = ("rocksdb.is-write-stopped", "rocksdb.actual-delayed-write-rate")
_SIZES = ("rocksdb.total-sst-files-size", "rocksdb.total-blob-file-size", "rocksdb.cur-size-all-mem-tables")
_TIDIED = (Family.OBJECTS, Family.HINTS)  # the families with users' data
_NOTHING = Batch()  # an empty batch, to write only what is staged

REOPEN_S = 6.0  # longer than 5 s, since RocksDB itself looks that often whether a full disk has room again
REWRITE_RATE = 2 * 1024 * 1024  # bytes a second that `RocksStore.tidy` rewrites on average
BLOB_CUTOFF = "blob_garbage_collection_age_cutoff"  # the share of blob files, the oldest, that a compaction rewrites
TIDY_SHARE = 16  # of the 256 first bytes of all keys: what `RocksStore.tidy` compacts at once
_OPENING_BYTES = 16 * 1024 * 1024  # free on the disk, before the database is opened again
_OPENING_FILES = 32  # free file descriptors, the same


class RocksStore:
    """A `Store` in the folder *path*, which is made if it does not exist.

    Raises:
        StoreFormatError: the folder has other data, or that of another version, or another process uses it.
        CorruptRecordError: the files are damaged, and acknowledged writes may be lost.
        StoreError: the folder cannot be read or written.
    """

    def __init__(self, path: Path) -> None:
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
        _prepare_folder(self._path)
        try:
            self._database = Rdict(str(self._path), database_options(), family_options())
        except Exception as error:
            raise _opening_error(self._path, error) from error
        self._database.set_write_options(write_options())  # the column families inherit them
        self._families = {family: self._database.get_column_family(family.value) for family in Family}
        self._handles = {family: self._database.get_column_family_handle(family.value) for family in Family}
        self._objects = self._families[Family.OBJECTS]

    def _refused(self, error: Exception) -> StoreError:
        """Return the error to raise for a failed write. Open the database again if all writes fail for `REOPEN_S`."""
        refused = self._refusal(error)
        if type(refused) is not StoreError:  # the database is damaged, or busy for a while
            return refused
        now = time.monotonic()
        sequence, since = self._refusing
        if sequence != self.sequence:
            self._refusing = self.sequence, now
        elif now - since >= REOPEN_S:
            self._refusing = self.sequence, now
            if _can_open(self._path):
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
                raise _store_error(error) from error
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
            raise _store_error(error) from error
        return None if stored is None else unseal(key, stored)

    def glance(self, key: bytes) -> bytes | Place | None:
        """See `Store`.

        RocksDB calls this "key may exist". It looks only into its write buffers, its filters and the blocks in its
        cache, and returns the object if it is there. It never finds values that are in blob files.
        """
        if key in self.staged:
            return unseal(key, self.staged[key])
        try:
            # Ask without `fetch` first: with it, rocksdict 0.3.29 leaks 32 bytes for each key that does not exist.
            if not self._objects.key_may_exist(key):
                return None
            # With `fetch` the result is a pair.
            perhaps, stored = self._objects.key_may_exist(key, fetch=True)  # type: ignore[misc]
        except Exception as error:
            raise _store_error(error) from error
        if stored:  # no object is empty: RocksDB returns an empty value if the index of a table is not in its cache
            return unseal(key, stored)
        return ON_DISK if perhaps else None

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | StoreError | None]:
        """See `Store`. rocksdict releases the interpreter's lock for a list of keys, but not for a single key."""
        try:
            found: Any = self._objects.get(list(keys))
        except Exception as error:  # noqa: BLE001 - one of the keys failed: read each by itself to see which
            return [_store_error(error)] if len(keys) == 1 else [self.get_many([key])[0] for key in keys]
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
            raise _store_error(error) from error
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
        mapped = _store_error(error)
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
            raise _store_error(error) from error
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
            self._lost = _store_error(error)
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
            raise _store_error(error) from error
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
        try:
            return any(self._objects.property_int_value(name) for name in _PAUSES)
        except Exception as error:
            raise _store_error(error) from error

    def usage(self) -> tuple[int, int]:
        """See `Store`. All writes of a key are counted until a flush or a compaction has merged them."""
        try:
            keys = self._objects.property_int_value("rocksdb.estimate-num-keys") or 0
            size = sum(family.property_int_value(name) or 0 for family in self._families.values() for name in _SIZES)
        except Exception as error:
            raise _store_error(error) from error
        return keys, size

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
                raise _store_error(error) from error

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


def _store_error(error: Exception) -> StoreError:
    """Return the `StoreError` for an error of rocksdict. Raise *error* itself if it is none of those: it is a bug.

    rocksdict raises plain `Exception` objects with RocksDB's text, so the text decides.
    """
    if isinstance(error, StoreError):
        return error
    if isinstance(error, DbClosedError):
        return StoreError("the store is closed")
    if type(error) is RuntimeError and "borrowed" in str(error):
        return StoreError("the store is in use by another thread, and cannot be closed")
    if type(error) is not Exception:
        raise error
    text = str(error)
    if text.startswith("Result incomplete"):
        return StoreBusyError(f"the store asks for a pause: {text}")
    if text.startswith("Corruption"):
        return CorruptRecordError(text)
    return StoreError(text)


def _can_open(path: Path) -> bool:
    """Return whether a database could be opened now: there is room on the disk, and file descriptors are free."""
    with ExitStack() as held:
        try:
            file = held.enter_context(tempfile.TemporaryFile(dir=path))
            for _ in range(_OPENING_FILES):
                held.callback(os.close, os.dup(file.fileno()))
            for _ in range(_OPENING_BYTES // SCAN_SIZE):
                file.write(bytes(SCAN_SIZE))
            file.flush()
        except OSError:
            return False
    return True


def _opening_error(path: Path, error: Exception) -> StoreError:
    mapped = _store_error(error)
    if _LOCKED.search(str(error)):
        return StoreFormatError(_IN_USE.format(path))
    if isinstance(mapped, CorruptRecordError):
        return CorruptRecordError(
            f"{path} is damaged and may lack acknowledged writes, so it is not opened ({error}): "
            "move it away and let the node join again with an empty folder"
        )
    return type(mapped)(f"cannot open {path}: {error}")


def _prepare_folder(path: Path) -> None:
    """Make the folder if it does not exist. Refuse a folder with anything but a dynafast store, and do not change it.

    A store that is not complete, because a crash interrupted its first opening, is accepted.
    """
    try:
        try:
            _make_folder(path)
        except FileNotFoundError as error:  # no folder can be made there, as in /proc
            raise StoreError(f"cannot make {path}: choose another folder") from error
        sizes = {entry.name: entry.stat(follow_symlinks=False).st_size for entry in os.scandir(path)}
    except (FileExistsError, NotADirectoryError) as error:
        raise StoreFormatError(f"{path} is not a folder: choose another") from error
    except FileNotFoundError as error:  # a file vanished after it was listed, so another process works here
        raise StoreFormatError(_IN_USE.format(path)) from error
    except OSError as error:
        raise StoreError(f"cannot use {path}: {error.strerror}") from error
    foreign = sorted(name for name in sizes if not _OWN_FILE.fullmatch(name))
    has_data = any(size and _DATA_FILE.fullmatch(name) for name, size in sizes.items())
    if "CURRENT" not in sizes:
        if foreign:
            raise StoreFormatError(f"{path} holds {foreign[0]}, so it is no store: choose an empty or new folder")
        if has_data:  # RocksDB would take this for a new database, and delete the files
            raise StoreFormatError(f"{path} holds data but lacks its file CURRENT: put it back, or choose another")
        return
    try:
        for name in sizes:
            if _LOG_FILE.fullmatch(name):
                check_log(path / name)
        families = set(Rdict.list_cf(str(path)))
    except FileNotFoundError as error:
        raise StoreFormatError(_IN_USE.format(path)) from error
    except OSError as error:
        raise StoreError(f"cannot read {path}: {error.strerror}") from error
    except Exception as error:
        raise _opening_error(path, error) from error
    if families != _FAMILIES and (has_data or not families < _FAMILIES):
        raise StoreFormatError(
            f"{path} has the column families {', '.join(sorted(families))}, format version {FORMAT} has "
            f"{', '.join(sorted(_FAMILIES))}: it belongs to another program or format, or its manifest is damaged; "
            "choose another folder"
        )


def _make_folder(path: Path) -> None:
    """Make the folder *path* and all missing folders above it, and sync their names to disk."""
    if path.exists():
        return
    _make_folder(path.parent)
    path.mkdir(exist_ok=True)
    descriptor = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
