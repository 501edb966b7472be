"""Hands changes to RocksDB, and keeps track of which are synced.

A node that is not busy does both once for every put. So the usual commit and its fsync run no Python.
"""

from rocksdict import Rdict, WriteBatch

from dynafast._ext.checksum import seal
from dynafast.errors import StoreError
from dynafast.storage.interface import Family, Until

from cpython.bytes cimport PyBytes_GET_SIZE
from cpython.ref cimport Py_INCREF

from dynafast._ext.checksum cimport SEAL_BYTES

__all__ = ["Committer"]

cdef object _OBJECTS = Family.OBJECTS
cdef object _MERKLE = Family.MERKLE
cdef object _WriteBatch = WriteBatch, _Until = Until, _seal = seal, _delete = WriteBatch.delete
cdef object _put = WriteBatch.put, _set_family = WriteBatch.set_default_column_family, _write = Rdict.write


cdef class Committer:
    """The write path of a store. Its subclass handles whatever is rare, in four methods.

    - ``_admit(frees_space, can_wait)`` is called before a write if the database is closed or `_allowed` is reached. It
      raises StoreError, or returns whether the disk is full for other writes.
    - ``_withheld()`` is called after the write in that case.
    - ``_refused(error)`` returns the error to raise for an error of rocksdict.
    - ``_is_findable()`` is called if a sync has raised a doubt. It returns whether a restart would find the writes.

    Attributes:
        staged: see `Store`.
        accepted_bytes: the bytes of all keys and values written since the store was opened.
    """

    def __cinit__(self):
        self.staged, self._handles = StagedWrites(), {}

    @property
    def sequence(self):
        """See `Store`."""
        return self.staged.sequence

    @sequence.setter
    def sequence(self, uint64_t number):
        self.staged.sequence = number

    @property
    def journal(self):
        """See `Store`."""
        return self._journal

    @journal.setter
    def journal(self, journal):
        self.next_entry, self.entry_accepted = (None, None) if journal is None else (journal.entry, journal.accepted)
        self._journal = journal

    @property
    def unsynced_bytes(self):
        """See `Store`."""
        return self.accepted_bytes - self.synced_bytes

    def commit(self):
        """See `Store`."""
        if not self.staged.count:
            return
        try:
            self.submit(None, False, False)
        except BaseException:
            self.staged.clear()
            if self._journal is not None:
                self._journal.refused()
            raise

    def _submit(self, add_more, *, bint frees_space=False, bint can_wait=False):
        """Write the staged writes and the journal's entry as one change. Return its sequence number.

        *add_more* adds further writes to the `WriteBatch` that it is given, and returns their bytes; or it is None.
        """
        self.submit(add_more, frees_space, can_wait)
        return self.staged.sequence

    def _add(self, batch, changes):
        """Add a `Batch` to the `WriteBatch` *changes*; return the bytes of its keys and values."""
        cdef Py_ssize_t size = 0
        cdef bytes key
        for family, key, change in <list?>batch.ops:
            size += len(key)
            if change is None:
                _delete(changes, key, self._handles[family])
            elif type(change) is _Until:
                changes.delete_range(key, change.end, self._handles[family])
            else:
                _put(changes, key, _seal(key, change), self._handles[family])
                size += len(change)
        return size

    def _finish_sync(self, sync, uint64_t covered_bytes):
        """Call *sync*, after which at least *covered_bytes* are durable, and return its result. Raises StoreError."""
        return self.finish_sync(sync, covered_bytes)

    cdef object finish_sync(self, object sync, uint64_t covered_bytes):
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
        self.staged.sequence += 1
        if is_full:
            self._withheld()
        return 0

    cdef Py_ssize_t write_batch(self, object add_more) except -1:
        """Write one batch, and empty `staged`. Return the bytes of its keys and values, without checksums."""
        cdef StagedWrites staged = self.staged
        cdef Py_ssize_t i, size = 0
        cdef tuple entry = None
        cdef bytes key, sealed
        changes = _WriteBatch(True)         # raw mode
        _set_family(changes, self._handles[_OBJECTS])       # cheaper than to name it for each write
        for i in range(staged.count):
            key, sealed = <bytes>staged.writes[i].key, <bytes>staged.writes[i].sealed
            _put(changes, key, sealed)
            size += _size(key, sealed)
        if add_more is not None:
            size += add_more(changes)
        if self._journal is not None:
            entry = self.next_entry()
        for i in range(0, 0 if entry is None else len(entry), 2):
            key, sealed = entry[i], entry[i + 1]
            _put(changes, key, sealed, self._handles[_MERKLE])
            size += _size(key, sealed)
        try:
            _write(self._database, changes)
        except Exception as error:
            raise self._refused(error) from error
        if entry is not None:
            self.entry_accepted()
        staged.clear()
        return size


cdef inline Py_ssize_t _size(bytes key, bytes sealed) noexcept:
    return PyBytes_GET_SIZE(key) + PyBytes_GET_SIZE(sealed) - SEAL_BYTES
