"""The RocksDB instance beneath a store: opens it, and brings it back after errors.

After an I/O error, RocksDB (9.8) refuses all writes. It recovers by itself only from a full disk, and not always. So
once all writes have been refused for `REOPEN_S`, the database is reopened, provided that there is free space and file
descriptors are available. Accepted writes are in the WAL, and so are not lost.

RocksDB also refuses all writes once a compaction has met a corrupt block. So as soon as a read or a compaction names a
corrupt SST file, the database is reopened with compaction suspended for that column family, until the owner has the
file discarded. After a corrupt blob file only blob garbage collection is suspended: compaction reads no blobs then.
A file counts as corrupt too for as long as it has a bad sector (`dynafast.storage.sectors`).

If reopening fails, the database stays closed and refuses writes until a later attempt succeeds. None can if RocksDB
finds a file corrupt while it opens, as it does a truncated one: that error is `fatal`.
"""

import os
import re
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

from rocksdict import Rdict, WriteBatch

from dynafast._ext.storage.lookup import Lookup
from dynafast._ext.storage.scanning import Scanner
from dynafast._ext.storage.submit import Committer
from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError
from dynafast.storage.budget import Budget
from dynafast.storage.directory import can_open, check_present, opening_error, prepare
from dynafast.storage.failures import store_error
from dynafast.storage.inodes import EXHAUSTED, count_inodes
from dynafast.storage.interface import ON_DISK, CorruptFile, Family
from dynafast.storage.locking import DirectoryLock
from dynafast.storage.manifest import remove_table
from dynafast.storage.readers import ReadGate
from dynafast.storage.reserve import Reserve
from dynafast.storage.sectors import BadSectors
from dynafast.storage.tuning import (
    PARTITIONED_INDEXES,
    block_cache,
    database_options,
    family_options,
    indexes_fit,
    write_options,
)
from dynafast.system.threads import can_start_thread

REOPEN_S = 6.0  # longer than 5 s, since RocksDB itself looks that often whether a full disk has room again
PROBE_S = 1.0  # between two looks at RocksDB's count of background errors

_NO_SPACE = re.compile(r"No space left on device|Disk quota exceeded")
_NEEDED = "the disk is full: No space left on device, except what compaction and restarts need"
_NO_KEY = b"store.absent"  # in the family META, where it never has an entry
_TABLE_NAME = re.compile(r"\b\d{6,}\.sst\b")
_LISTED_TABLE = re.compile(r"^ (\d+):\d+\[", re.MULTILINE)  # in the property "sstables"
_LISTED_BLOBS = re.compile(
    r"^blob_file_number: (\d+) .*total_blob_bytes: (\d+) .*garbage_blob_bytes: (\d+)", re.MULTILINE
)
_BLOBS = CorruptFile("a blob file", None, b"", b"")  # RocksDB does not say which


class Table(NamedTuple):
    """An SST file, with its first and last key."""

    name: str
    level: int
    size: int
    first: bytes
    last: bytes


class BlobFile(NamedTuple):
    """A blob file, with the bytes that compactions have found to be garbage, and the others."""

    number: int
    live: int
    garbage: int


class Database(Committer):
    """The open column families of the RocksDB database in *path*.

    Attributes:
        corrupt_files: see `Store`.
        budget: the memory that the store may use, and the share that it leaves to the record cache.
        blob_cutoff: see `dynafast.storage.blobs`.
        in_use: held by a thread that compacts; the database is neither closed nor reopened meanwhile.
        fatal: why the database has closed permanently, or None.
        is_halted: whether `halt` was called since the database was last opened.
        lock: keeps other processes out of the directory.
        reserve: the disk space that is set aside. Each opening borrows it; after the first, the owner restores it.
    """

    def __init__(self, path: Path, budget: Budget) -> None:
        self.budget = budget
        self.corrupt_files: list[CorruptFile] = []
        self.in_use = threading.Lock()
        self.fatal: CorruptRecordError | None = None
        self.reserve = Reserve(path, budget.disk)
        self._path = path
        self._lookup = Lookup(self.staged, ON_DISK, self.failure)
        self._scanner = Scanner(self.staged, partial(self._submit, None), self._lookup, self.failure)
        self._suspects: set[str] = set()  # files that errors have named; any thread adds to it
        self._cleared: set[str] = set()  # files whose sector no longer counts as bad; any thread adds to it
        self._sectors = BadSectors(path, self._suspects.add, self._cleared.add)
        self._readers = ReadGate()
        self._discarded: set[str] = set()  # corrupt files to remove at the next reopening
        self._reopen_at: float | None = None  # when a tick is to reopen the database
        self._probed = (0.0, 0)  # when the background errors were last counted, and their number
        self._stalls = 0  # writes that RocksDB refused because of its backlog
        # `sequence` when writes began to be refused, and the time of that or of the last attempt to open again.
        self._refusing = (-1, 0.0)
        self._refusal = ""
        self.lock = DirectoryLock(path)
        try:
            self._open()
        except BaseException:
            self._sectors.close()
            self.reserve.restore()
            self.lock.release()
            raise

    def _open(self) -> None:
        prepare(self._path)
        self.reserve.lend()
        self._blocks = block_cache(self.budget)
        options = family_options(self.budget, self._blocks)
        for file in self.corrupt_files:
            if file.family is None:
                options[Family.OBJECTS].set_enable_blob_gc(False)
            else:
                options[file.family].set_disable_auto_compactions(True)
        try:
            self._database = Rdict(str(self._path), database_options(self.budget), options)
        except Exception as error:
            raise opening_error(self._path, self._translate(error)) from error
        self._database.set_write_options(write_options())  # the column families inherit them
        self._families = {family: self._database.get_column_family(family.value) for family in Family}
        self._handles = {family: self._database.get_column_family_handle(family.value) for family in Family}
        self._objects = self._families[Family.OBJECTS]
        self._lookup.get, self._lookup.key_may_exist = self._objects.get, self._objects.key_may_exist
        self._scanner.families = self._families
        self.is_halted = False
        self.blob_cutoff, self._compacts_blobs = 0.0, False
        self._partitioned = False  # whether new SST files get partitioned indexes and filters
        self._probed = (0.0, 0)

    def _close(self) -> None:
        self._handles.clear()  # RocksDB stays open as long as one of these handles exists
        with ExitStack() as closing:
            closing.callback(self._database.close)  # runs last
            for family in self._families.values():
                closing.callback(family.close)

    @property
    def is_open(self) -> bool:
        """False after a reopening has failed, and after the store was closed."""
        return bool(self._handles)

    def flush_all(self) -> None:
        """Write all memtables to SST files, and start a new WAL. This waits for the disk. Raises StoreError."""
        try:
            self._families[Family.META].delete(_NO_KEY)  # RocksDB keeps its WAL if there is nothing to flush
            for family in self._families.values():
                family.flush()
        except Exception as error:
            raise self.failure(error) from error

    def halt(self) -> None:
        """End all flushes and compactions until the database is reopened. Reads continue."""
        if self.is_open and not self.is_halted:
            self.is_halted = True
            self._database.cancel_all_background(False)

    def reopen_soon(self) -> None:
        """Reopen the database within the next ticks."""
        self._reopen_at = 0.0

    def _check_closing(self) -> None:
        """Raise StoreError if the database must not be closed now."""

    # ---- what RocksDB reports

    def family(self, family: Family) -> Rdict:
        """Return a column family. It is valid until the database is reopened."""
        return self._families[family]

    def number(self, name: str, family: Family | None = Family.OBJECTS) -> int:
        """Return one of RocksDB's numeric properties. None stands for the default column family."""
        if not self._handles and self.refusal:  # heartbeats and STATUS must go on, to carry the warning
            return 0
        try:
            part = self._database if family is None else self._families[family]
            return part.property_int_value(f"rocksdb.{name}") or 0
        except Exception as error:
            raise store_error(error) from error

    def tables(self, family: Family) -> list[Table]:
        """Return the SST files of a column family, ordered by first key."""
        try:
            files = self._database.live_files()  # of all families, without telling which
            listed = _LISTED_TABLE.findall(self._families[family].property_value("rocksdb.sstables") or "")
        except Exception as error:
            raise store_error(error) from error
        names = {f"{number:0>6}.sst" for number in listed}
        tables = (Table(f["name"].lstrip("/"), f["level"], f["size"], f["start_key"], f["end_key"]) for f in files)
        return sorted((table for table in tables if table.name in names), key=lambda table: table.first)

    def blobs(self, family: Family = Family.OBJECTS) -> list[BlobFile]:
        """Return the blob files, the oldest first."""
        try:
            listed = _LISTED_BLOBS.findall(self._families[family].property_value("rocksdb.sstables") or "")
        except Exception as error:
            raise store_error(error) from error
        return sorted(BlobFile(int(number), int(total) - int(dead), int(dead)) for number, total, dead in listed)

    def blob_files(self, family: Family) -> dict[int, int]:
        """Return the bytes of each blob file that are not known to be garbage, by file number, the oldest first."""
        return {file.number: file.live for file in self.blobs(family)}

    def set_blob_cutoff(self, cutoff: float, *, compact: bool = False) -> None:
        """Change `blob_cutoff`. With *compact*, RocksDB keeps compacting for the files below it. Raises StoreError."""
        if (cutoff, compact) != (self.blob_cutoff, self._compacts_blobs):
            self.blob_cutoff, self._compacts_blobs = cutoff, compact  # they hold even if the options file is refused
            options = {
                "blob_garbage_collection_age_cutoff": str(cutoff),
                "blob_garbage_collection_force_threshold": "0" if compact else "1",
            }
            try:
                self._objects.set_options(options)
            except Exception as error:
                raise store_error(error) from error

    def time_sync(self) -> float:
        """Return the seconds that an fsync of a new file takes now; 0 if it fails. Call this in a thread."""
        with suppress(OSError), tempfile.TemporaryFile(dir=self._path, buffering=0) as file:
            file.write(b"\0")
            began = time.monotonic()
            os.fsync(file.fileno())
            return time.monotonic() - began
        return 0.0

    def _fit_indexes(self, keys: int, size: int) -> None:
        """Partition the indexes of new SST files once those of *keys* in *size* bytes outgrow the block cache."""
        if not self._partitioned and not indexes_fit(self.budget.block_cache, keys, size):
            self._partitioned = True
            try:
                self._objects.set_options(PARTITIONED_INDEXES)
            except Exception as error:
                raise store_error(error) from error

    # ---- errors

    @property
    def refusal(self) -> str | None:
        """See `Store`."""
        return self._refusal if self._refusing[0] == self.sequence else None

    @property
    def full(self) -> bool:
        """See `Store`."""
        return self._refusing[0] == self.sequence and _NO_SPACE.search(self._refusal) is not None

    @property
    def recovering(self) -> bool:
        """Whether the database may be reopened soon, for which the caller will wait."""
        return bool(self._suspects) or self._reopen_at is not None or self.refusal is not None

    def failure(self, error: Exception) -> StoreError:
        """Return the error to raise for an error of rocksdict, and note the SST file that it calls corrupt."""
        mapped = self._translate(error)
        if isinstance(mapped, CorruptRecordError):
            self._suspects.update(_TABLE_NAME.findall(str(error)))
        return mapped

    def _translate(self, error: Exception) -> StoreError:
        return CorruptRecordError(str(error)) if self._sectors.explain(error) else store_error(error)

    def background_error(self) -> Exception | None:
        """Return the error of a flush or a compaction because of which RocksDB refuses writes, if there is one."""
        try:
            self._database.write(WriteBatch(raw_mode=True))
        except Exception as error:  # noqa: BLE001 - `store_error` raises it again if it is not RocksDB's
            return None if isinstance(store_error(error), StoreBusyError) else error
        return None

    def _refused(self, error: Exception) -> StoreError:
        """Return the error to raise for a failed write. Reopen the database if all writes fail for `REOPEN_S`."""
        refused = self.failure(error)
        if isinstance(refused, StoreBusyError):
            self._stalls += 1
            return refused
        if isinstance(refused, CorruptRecordError):
            if ".blob:" in str(error) or "blob" in str(error).rpartition("/")[2].lower():
                self._add_corrupt(_BLOBS)
            if self._suspects or self._reopen_at is not None:
                return StoreBusyError(f"the store is setting a corrupt file aside: {error}")
        no_space = _NO_SPACE.search(str(error))
        # RocksDB repeats its error until it has recovered, even if inodes are free again.
        if no_space and (self.refusal == EXHAUSTED or count_inodes(self._path).are_exhausted):
            self._refusal = EXHAUSTED
        else:
            self._refusal = f"the disk is full: {no_space[0]}" if no_space else str(refused)
        refused, now = StoreError(self._refusal), time.monotonic()
        sequence, since = self._refusing
        if sequence != self.sequence:
            self._refusing = self.sequence, now
        elif now - since >= REOPEN_S:
            self._refusing = self.sequence, now
            if not self.in_use.locked() and can_open(self._path, self.budget):
                self._reopen_at = 0.0  # ticks continue the attempt until the readers have drained
                with suppress(StoreError):  # if the opening fails, a later write tries again
                    self._reopen()
        return refused

    def _withheld(self, reason: str = _NEEDED) -> StoreError:
        """Return the error to raise for a write that RocksDB might take, but must not get."""
        self._refusal, self._refusing = reason, (self.sequence, time.monotonic())
        return StoreError(reason)

    def discard(self, file: CorruptFile) -> None:
        """See `Store`. This takes effect within the next ticks."""
        if file in self.corrupt_files and file.name not in self._discarded:
            self._discarded.add(file.name)
            self._reopen_at = 0.0

    def recheck_files(self) -> None:
        """See `Store`."""
        self._sectors.recheck()
        self._drop_cleared()

    def _drop_cleared(self) -> None:
        """Stop treating files as corrupt whose bad sector has gone. A reopening resumes their compaction."""
        while self._cleared:
            name = self._cleared.pop()
            self._suspects.discard(name)
            listed = _BLOBS.name if name.endswith(".blob") else name
            for file in list(self.corrupt_files):
                if file.name == listed and listed not in self._discarded:
                    self.corrupt_files.remove(file)
                    self._reopen_at = 0.0

    def _add_corrupt(self, file: CorruptFile) -> None:
        if all(known.name != file.name for known in self.corrupt_files):
            self.corrupt_files.append(file)
            self._reopen_at = 0.0

    def _recover(self) -> None:
        """Notice background errors and corrupt files, and reopen the database where that helps. Raises StoreError."""
        now = time.monotonic()
        if now - self._probed[0] >= PROBE_S and self._handles:
            # RocksDB counts the errors of all column families in the default one.
            before, self._probed = self._probed[1], (now, self.number("background-errors", None))
            if self._probed[1] != before and (error := self.background_error()) is not None:
                self._refused(error)
        self._drop_cleared()
        while self._suspects:
            name = self._suspects.pop()
            if all(known.name != name for known in self.corrupt_files):
                for family, table in self._find({name}):
                    self._add_corrupt(CorruptFile(name, family, table.first, table.last))
        if self._reopen_at is not None and now >= self._reopen_at:
            self._reopen()

    def _find(self, names: set[str]) -> list[tuple[Family, Table]]:
        return [(family, table) for family in Family for table in self.tables(family) if table.name in names]

    def _reopen(self) -> None:
        """Close the database, remove the discarded files, and open it again.

        While a manual compaction or a thread's read is in flight, the database cannot be closed, and this method raises
        `StoreBusyError`. New reads then wait, so that a later call succeeds. It also raises that error while the system
        grants no thread: an opening starts RocksDB's timer thread, and would abort the process without it.
        """
        if not can_start_thread():
            self._readers.open()
            raise StoreBusyError("the system's limit of threads is reached")
        if not self.in_use.acquire(blocking=False):
            self._readers.open()
            raise StoreBusyError("a compaction is in flight")
        if not self._readers.close():
            self.in_use.release()
            raise StoreBusyError("reads are in flight")
        try:
            check_present(self._path)
            self._check_closing()
            for part in (self._objects, *self._families.values(), self._database):  # threads read from the first
                try:
                    part.close()
                except RuntimeError as error:
                    raise store_error(error) from error
                except Exception:  # noqa: BLE001, S110 - RocksDB only repeats why it refuses writes
                    pass
                self._handles.clear()
            for file in [file for file in self.corrupt_files if file.name in self._discarded]:
                remove_table(self._path, file.name)
                self._discarded.remove(file.name)
                self.corrupt_files.remove(file)
            self._open()
            self._reopen_at = None
        except StoreError as error:
            if not self._handles:
                self._reopen_at = None  # from here on, refused writes cause the attempts
                self._refusing, self._refusal = (self.sequence, time.monotonic()), str(error)
                self.fatal = error if isinstance(error, CorruptRecordError) else None
            raise
        finally:
            self._readers.open()
            self.reserve.restore()
            self.in_use.release()
