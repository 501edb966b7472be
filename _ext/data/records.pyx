"""Reads a node's records, from the cache or the store, and remembers which of them are corrupt.

A node has one record per key, whatever it keeps it for. Each partition has a mode: NONE, PULLED, SEATED or GIVEN
(explained in ``_ext/data/records.pxd``). A record *counts* if the mode of its partition is not NONE, or if it has a
hint. Everything treats a record that does not count as absent, and it is deleted.

May not: write. A write must also update hints and Merkle trees, which the subclass `Replica` does.
"""

from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.interface import ON_DISK, SCAN_SIZE, Family, partition_range

from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.string cimport memset

from dynafast._ext.checksum cimport SEAL_BYTES, checksum
from dynafast._ext.codec cimport load_be, store_be
from dynafast._ext.data.record cimport borrow_stored, load_stored, put_stored

cdef enum:
    LENT_MAX = 16 * 1024            # a larger record is copied: the request may have to wait for memory for it
    DAMAGED_MAX = 100_000           # records remembered as unreadable; others are found again when they are read

cdef object _OBJECTS = Family.OBJECTS
cdef object _ON_DISK = ON_DISK


cdef class Records:
    """The read side of a `Replica`.

    Args:
        store: a `dynafast.storage.interface.Store`.
        partitions: Q, the number of partitions of the cluster.
        cache_bytes: size of the record cache.

    Attributes:
        damaged: object keys whose record cannot be read. broken: partitions of which a range cannot be read.
        records_read: how many records background tasks have read from the store.

    Every method that reads the store can raise StoreError, and CorruptRecordError for what cannot be read.
    """

    def __init__(self, store, int partitions, Py_ssize_t cache_bytes):
        self.disk = store
        self.staged = store.staged
        self.scratch = Buffer()
        self.hot = HotRecords(cache_bytes)
        self.lent = Record()
        self.nothing = Record()
        self.epochs = <uint32_t *>PyMem_Calloc(partitions, sizeof(uint32_t))
        if self.epochs == NULL:
            raise MemoryError
        self.partitions = partitions
        self.bits = (<object>partitions).bit_length() - 1
        self.modes = bytearray(partitions)
        self.damaged = set()
        self.broken = set()

    def __dealloc__(self):
        PyMem_Free(self.epochs)

    # ---- the request path

    cdef Py_ssize_t partition_of(self, bytes object_key) noexcept:
        if self.bits == 0:
            return 0
        return <Py_ssize_t>(load_be(<const uint8_t *>PyBytes_AS_STRING(object_key), POSITION_SIZE) >> (64 - self.bits))

    cdef uint8_t mode_at(self, Py_ssize_t partition) noexcept:
        return (<const uint8_t *>PyByteArray_AS_STRING(self.modes))[partition]

    cdef Record load(self, bytes object_key, Local *local):
        """Return the record of a key if one counts, else an empty record; fill *local* with its private part."""
        cdef Py_ssize_t partition = self.partition_of(object_key)
        cdef Record record = self.cached(object_key, partition, local, False)
        return self.load_cold(object_key, partition, local) if record is None else record

    cdef Record peek(self, bytes object_key, Local *local, bint borrow):
        """Do as `load`, without waiting for a slow disk; return None if only that can tell.

        With *borrow* the result may be `lent`, which is valid only until the next read or write of any record.
        """
        cdef Py_ssize_t partition = self.partition_of(object_key)
        cdef Record record = self.cached(object_key, partition, local, borrow)
        cdef object data
        if record is not None:
            return record
        try:
            data = self.disk.glance(object_key)
            if data is _ON_DISK:
                return None
            return self.decoded(object_key, partition, data, local)
        except CorruptRecordError:
            self.damage(object_key)
            raise

    cdef Record cached(self, bytes object_key, Py_ssize_t partition, Local *local, bint borrow):
        """Do as `peek`, but return None if the cache does not have the key."""
        cdef Cursor stored
        cdef Record record = self.lent
        if not self.hot.find(object_key, self.epochs[partition], &stored):
            return None
        if stored.at != stored.end:
            if borrow and stored.end - stored.at < LENT_MAX:
                borrow_stored(record, stored, local)
            else:
                record = load_stored(PyBytes_FromStringAndSize(<const char *>stored.at, stored.end - stored.at), local)
            if local.hint_count or self.mode_at(partition) != NONE:
                return record
        memset(local, 0, sizeof(Local))
        return self.nothing

    cdef int remember(self, bytes object_key, bytes stored, Py_ssize_t skip) except -1:
        """Cache what the store has under a key: *stored* without its first *skip* bytes."""
        return self.hot.keep(
            object_key, <const uint8_t *>PyBytes_AS_STRING(stored) + skip, PyBytes_GET_SIZE(stored) - skip,
            self.epochs[self.partition_of(object_key)],
        )

    cdef Record load_cold(self, bytes object_key, Py_ssize_t partition, Local *local):
        """Do as `load`, but read the store even if the record is cached."""
        try:
            return self.decoded(object_key, partition, self.disk.get(object_key), local)
        except CorruptRecordError:
            self.damage(object_key)
            raise

    cdef Record decoded(self, bytes object_key, Py_ssize_t partition, bytes data, Local *local):
        """Decode what the store has. Return and cache the record if it counts, else return an empty one."""
        cdef Record record
        if data is not None:
            record = load_stored(data, local)
            if local.hint_count or self.mode_at(partition) != NONE:
                self.remember(object_key, data, 0)
                return record
        memset(local, 0, sizeof(Local))
        return self.nothing

    cdef bytes sealed(self, bytes object_key, Record record, const Local *local):
        """Return what the store keeps under a key: checksum, private part and record."""
        cdef Buffer out = self.scratch
        out.size = SEAL_BYTES
        put_stored(out, record, local)
        store_be(out.data, checksum(object_key, out.data + SEAL_BYTES, out.size - SEAL_BYTES), SEAL_BYTES)
        return out.take()

    def between(self, bytes start not None, bytes end not None, Py_ssize_t limit, bint reverse):
        """Return what the store's `scan` finds between two object keys of one position, and whether more may follow."""
        cdef Py_ssize_t size = 0
        cdef list page
        try:
            page = self.disk.scan(_OBJECTS, start, end, limit=limit, reverse=reverse)
        except CorruptRecordError:
            self.broken.add(self.partition_of(start))
            raise
        if len(page) == limit:
            return page, True
        for _, stored in page:
            size += SEAL_BYTES + PyBytes_GET_SIZE(stored) if isinstance(stored, bytes) else SCAN_SIZE
        return page, size >= SCAN_SIZE

    # ---- reads in the background

    cdef int expect(self, bytes object_key) except -1:
        """Begin a background read of a key. `arrive` ignores its result if the key is written before."""
        return self.hot.expect(object_key, self.epochs[self.partition_of(object_key)])

    cdef object arrive(self, bytes object_key, object data):
        """Take the result of a background read: the stored bytes, None, or a StoreError. Return the error, if any.

        From now on until `depart`, `peek` finds the record. If the key was written since `expect`, or its partition
        cleared, the result is ignored.
        """
        cdef Py_ssize_t partition = self.partition_of(object_key)
        cdef Local local
        if not self.hot.expects(object_key, self.epochs[partition]):
            self.hot.depart(object_key)
            return None
        try:
            if isinstance(data, StoreError):
                raise data
            self.hot.forget(object_key)
            self.decoded(object_key, partition, data, &local)
        except StoreError as error:
            self.hot.depart(object_key)
            if isinstance(error, CorruptRecordError):
                self.damage(object_key)
            return error
        self.hot.arrive(object_key, data or b"", self.epochs[partition])
        return None

    cdef int depart(self, bytes object_key) except -1:
        """End a background read: all requests that waited for it have seen its result."""
        return self.hot.depart(object_key)

    cdef int damage(self, bytes object_key) except -1:
        """Note that a record cannot be read. The cache drops it too: a cached copy would hide that it needs repair."""
        self.hot.forget(object_key)
        if len(self.damaged) < DAMAGED_MAX:
            self.damaged.add(object_key)
        return 0

    # ---- for background tasks

    def mode(self, Py_ssize_t partition):
        """Return MODE_NONE, MODE_PULLED, MODE_SEATED or MODE_GIVEN."""
        return self.modes[partition]

    def read(self, bytes object_key not None):
        """Return the record of a key, from the store, or None if there is none that counts."""
        cdef Local local
        cdef Record record = self.load_cold(object_key, self.partition_of(object_key), &local)
        self.records_read += 1
        return record if record.entry_count else None

    def scan(self, Py_ssize_t partition, bytes after not None, int limit):
        """Return up to *limit* ``(object key, Record | CorruptRecordError)`` of a partition, above the key *after*.

        With b"" for *after*, begin at the first key. Only an empty result means that there are no more records; a short
        one does not. A partition in mode NONE has none.
        """
        start, end = partition_range(partition, self.partitions)
        if self.modes[partition] == NONE:
            return []
        return self.readable(partition, after + b"\0" if after else start, end, limit)

    cpdef list stored(self, Py_ssize_t partition, bytes start, bytes end, int limit):
        """Return what the store has in a part of a partition, as its `scan` does."""
        try:
            page = self.disk.scan(_OBJECTS, start, end, limit=limit)
        except CorruptRecordError:
            self.broken.add(partition)
            raise
        self.records_read += len(page)
        return page

    cdef list readable(self, Py_ssize_t partition, bytes start, bytes end, int limit):
        """Do as `stored`, but decode the records, and note those that are corrupt."""
        cdef Local local
        cdef list found = []
        for key, value in self.stored(partition, start, end, limit):
            if not isinstance(value, CorruptRecordError):
                try:
                    value = load_stored(value, &local)
                except CorruptRecordError as error:
                    value = error
            if isinstance(value, CorruptRecordError):
                self.damage(key)
            found.append((key, value))
        return found
