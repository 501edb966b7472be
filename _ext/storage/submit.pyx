"""Hands changes to RocksDB, and keeps track of which are synced.

A node that is not busy does both once for every put. So the usual commit and its fsync run no Python.
"""

from rocksdict import WriteBatch

from dynafast.errors import StoreError
from dynafast.storage.interface import Family

from cpython.bytes cimport PyBytes_GET_SIZE
from cpython.ref cimport Py_INCREF
from libc.stdint cimport uint64_t

from dynafast._ext.checksum cimport SEAL_BYTES

__all__ = ["Committer", "StoreSyncer"]

cdef object _OBJECTS = Family.OBJECTS
cdef object _MERKLE = Family.MERKLE
cdef object _WriteBatch = WriteBatch


cdef class Committer:
    """The write path of a store. Its subclass handles whatever is rare, in four methods.

    - ``_admit(frees_space, can_wait)`` is called before a write if the database is closed or `_allowed` is reached. It
      raises StoreError, or returns whether the disk is full for other writes.
    - ``_withheld()`` is called after the write in that case.
    - ``_refused(error)`` returns the error to raise for an error of rocksdict.
    - ``_is_findable()`` is called if a sync has raised a doubt. It returns whether a restart would find the writes.

    Attributes:
        sequence, staged, journal: see `Store`.
        accepted_bytes: the bytes of all keys and values written since the store was opened.
    """

    cdef public uint64_t sequence, accepted_bytes
    cdef readonly dict staged
    cdef public object journal
    cdef public object _database        # the `rocksdict.Rdict`
    cdef public dict _handles           # of its column families; empty while it is closed
    cdef public uint64_t _allowed       # `accepted_bytes` at which the free space is checked again
    cdef uint64_t synced_bytes          # how many of them are durable
    cdef object sync_error              # no later sync can make up for one that has failed

    def __cinit__(self):
        self.staged, self._handles = {}, {}

    @property
    def unsynced_bytes(self):
        """See `Store`."""
        return self.accepted_bytes - self.synced_bytes

    def commit(self):
        """See `Store`."""
        if not self.staged:
            return
        try:
            self.submit(None, False, False)
        except BaseException:
            self.staged.clear()
            if self.journal is not None:
                self.journal.refused()
            raise

    def _submit(self, add_more, *, bint frees_space=False, bint can_wait=False):
        """Write the staged writes and the journal's entry as one change. Return its sequence number.

        *add_more* adds further writes to the `WriteBatch` that it is given, and returns their bytes; or it is None.
        """
        self.submit(add_more, frees_space, can_wait)
        return self.sequence

    cpdef _finish_sync(self, sync, uint64_t covered_bytes):
        """Call *sync*, after which at least *covered_bytes* are durable, and return its result. Raises StoreError."""
        if self.sync_error is not None:
            raise StoreError(f"an earlier sync failed: {self.sync_error}") from self.sync_error
        try:
            result = sync()
        except StoreError as error:
            self.sync_error = error
            raise
        self.synced_bytes = covered_bytes
        return result

    def _abandon(self):
        """Keep this object until the process ends, so that not even the garbage collector closes the database."""
        Py_INCREF(self)

    cdef int submit(self, object add_more, bint frees_space, bint can_wait) except -1:
        cdef bint is_full = False
        if not self._handles or self.accepted_bytes >= self._allowed:
            is_full = self._admit(frees_space=frees_space, can_wait=can_wait)
        self.accepted_bytes += self.write_batch(add_more)
        self.sequence += 1
        if is_full:
            self._withheld()
        return 0

    cdef Py_ssize_t write_batch(self, object add_more) except -1:
        """Write one batch, and empty `staged`. Return the bytes of its keys and values, without checksums."""
        cdef dict staged = self.staged, handles = self._handles
        cdef object journal = self.journal
        cdef Py_ssize_t i, size = 0
        cdef tuple entry
        cdef bytes key, sealed
        changes = _WriteBatch(True)         # raw mode
        if len(staged) == 1:
            for key, sealed in staged.items():
                changes.put(key, sealed, handles[_OBJECTS])
                size = _size(key, sealed)
        else:
            changes.set_default_column_family(handles[_OBJECTS])    # cheaper than to name it for each write
            put = changes.put
            for key in sorted(staged):      # neighbors share their path through the memtable, and its cache lines
                sealed = staged[key]
                put(key, sealed)
                size += _size(key, sealed)
        if add_more is not None:
            size += add_more(changes)
        entry = None if journal is None else journal.entry()
        for i in range(0, 0 if entry is None else len(entry), 2):
            key, sealed = entry[i], entry[i + 1]
            changes.put(key, sealed, handles[_MERKLE])
            size += _size(key, sealed)
        try:
            self._database.write(changes)
        except Exception as error:
            raise self._refused(error) from error
        if entry is not None:
            journal.accepted()
        staged.clear()
        return size


cdef inline Py_ssize_t _size(bytes key, bytes sealed) noexcept:
    return PyBytes_GET_SIZE(key) + PyBytes_GET_SIZE(sealed) - SEAL_BYTES


cdef class StoreSyncer:
    """A `Syncer` that syncs *store* through the thread of its `WalSyncer`, *logs*."""

    cdef Committer store
    cdef object logs
    cdef uint64_t covered_bytes         # by the sync in flight, at least
    cdef object covered                 # what `end` has returned last
    cdef readonly int done

    def __init__(self, Committer store not None, logs not None):
        self.store, self.logs, self.done = store, logs, logs.done
        self.covered = 0
        logs.start()                    # the thread also watches the logs of an idle store

    def begin(self):
        """See `Syncer`."""
        self.covered_bytes = self.store.accepted_bytes
        self.logs.accepted(self.store.sequence)
        self.logs.begin()

    def accepted(self):
        """See `Syncer`."""
        self.logs.accepted(self.store.sequence)

    def end(self):
        """See `Syncer`."""
        if self.logs.in_doubt and not self.store._is_findable():
            self.store._finish_sync(self.logs.end, self.store.synced_bytes)     # this sync covers nothing new
        else:
            self.covered = self.store._finish_sync(self.logs.end, self.covered_bytes)
        return self.covered

    def close(self):
        """See `Syncer`."""
        self.logs.stop()
