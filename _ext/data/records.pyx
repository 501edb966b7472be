"""Reads a node's records, from the cache or the store, and remembers which of them are corrupt.

A node has one record per key, whatever it keeps it for. Each partition has a mode: NONE, PULLED, SEATED or GIVEN
(explained in ``_ext/data/records.pxd``). A record *counts* if the mode of its partition is not NONE, or if it has a
hint. Everything treats a record that does not count as absent, and it is deleted.

May not: write. A write must also update hints and Merkle trees, which the subclass `Replica` does.
"""

from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.interface import ON_DISK, SCAN_SIZE, Family, partition_range

from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport UINT64_MAX
from libc.string cimport memset

from dynafast._ext.checksum cimport SEAL_BYTES, checksum
from dynafast._ext.codec cimport store_be
from dynafast._ext.data.atomic cimport is_atomic, is_decided
from dynafast._ext.data.cache cimport unpack, unpacked
from dynafast._ext.data.positions cimport leading_position
from dynafast._ext.data.record cimport borrow_stored, gc_due, load_stored, put_stored, write_name

cdef enum:
    LENT_MAX = 16 * 1024            # a larger record is not lent: the request may have to wait for memory for it
    CORRUPT_MAX = 100_000           # records remembered as unreadable; others are found again when they are read

cdef object _OBJECTS = Family.OBJECTS
cdef object _ON_DISK = ON_DISK


cdef bint is_lasting(Record record) noexcept:
    """Whether a record has a value, no version that expires, and nothing for GC to do."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].expiry:
            return False
    return record.entry_count and gc_due(record) == UINT64_MAX


cdef bint _is_expiring(Record record) noexcept:
    """Whether a record has only values with a TTL, and nothing for GC to do before they have expired."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].size < 0 or record.dots[i].expiry == 0:
            return False
    return record.dot_count and gc_due(record) != 0


cdef bint _digest_tells_all(Record record, const Local *local, uint64_t boot) noexcept:
    """Whether a write that descends from a record needs nothing of it but its digest.

    The digest leaves out the private part and the names of replaced writes. Those names differ between nodes
    only in the version of a retry, which several nodes may have made.
    """
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].counter == 1 and record.dots[i].actor == write_name(record.dots[i].id):
            return False
    return local.hint_count == 0 and local.boot != boot and (is_lasting(record) or _is_expiring(record))


cdef inline bint _is_accepted_value(Record record) noexcept:
    """Whether an expiring atomic record has a value, and no later promise. A tombstone expires when it is written."""
    return is_decided(record) and record.dots[0].expiry > record.dots[0].time


cdef int _note_digest(Records records, bytes object_key, Record record, const Local *local) except -1:
    """Enter a stored record into the digest cache.

    A put's coordinator tells the replicas whether a value expires sooner than the last. The leader of an atomic key
    does not, so its seats remember the expiry. They read an atomic tombstone, since its fencing token matters to GC.
    """
    cdef bint is_replaceable = _digest_tells_all(record, local, records.boot)
    cdef bint is_expiring = _is_expiring(record)
    cdef uint64_t expiry = 0
    if is_expiring and is_atomic(object_key):
        is_replaceable = is_replaceable and _is_accepted_value(record)
        expiry = record.expiry()
    records.hot.digests.note(object_key, record.hash(), is_replaceable)
    if is_expiring:
        records.hot.digests.mark_expiring(object_key, expiry)
    return 0


cdef class Records:
    """The read side of a `Replica`.

    Args:
        store: a `dynafast.storage.interface.Store`.
        partitions: Q, the number of partitions of the cluster.
        hot: the cache.

    Attributes:
        corrupt_keys: object keys whose record cannot be read.
        corrupt_partitions: partitions of which a range cannot be read.
        records_read: how many records background tasks have read from the store.

    Every method that reads the store can raise StoreError, and CorruptRecordError for what cannot be read.
    """

    def __init__(self, store, int partitions, HotRecords hot not None):
        if partitions < 1:
            raise ValueError(f"there must be at least one partition, got {partitions}")
        self.disk = store
        self.staged = store.staged
        self.scratch = Buffer()
        self.hot = hot
        self.lent = Record()
        self.lent_bytes = bytes(LENT_MAX)
        self.nothing = Record()
        self.clear_counts = <uint32_t *>PyMem_Calloc(partitions, sizeof(uint32_t))
        if self.clear_counts == NULL:
            raise MemoryError
        self.partitions = partitions
        self.bits = (<object>partitions).bit_length() - 1
        self.modes = bytearray(partitions)
        self.corrupt_keys = set()
        self.corrupt_partitions = set()

    def __dealloc__(self):
        PyMem_Free(self.clear_counts)

    # ---- the request path

    cdef Py_ssize_t partition_of(self, bytes object_key) noexcept:
        if self.bits == 0:
            return 0
        return <Py_ssize_t>(leading_position(object_key) >> (64 - self.bits))

    cdef int check_partition(self, Py_ssize_t partition) except -1:
        """Raise IndexError unless there is such a partition. Call it before an argument indexes a C array."""
        if not 0 <= partition < self.partitions:
            raise IndexError(f"partition {partition} is not in 0..{self.partitions - 1}")
        return 0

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
            data = self.disk.peek(object_key)
            if data is _ON_DISK:
                return None
            return self.decoded(object_key, partition, data, local)
        except CorruptRecordError:
            self.note_corrupt(object_key)
            raise

    cdef Record cached(self, bytes object_key, Py_ssize_t partition, Local *local, bint borrow):
        """Do as `peek`, but return None if the cache does not have the key."""
        cdef Kept kept
        if not self.hot.find(object_key, self.clear_counts[partition], &kept):
            return None
        return self._unpack(&kept, partition, local, borrow)

    cdef Record lend(self, bytes object_key, Py_ssize_t partition):
        """Do as `cached` with *borrow*, but return None for a record that is too large to be lent. Count no miss."""
        cdef Kept kept
        cdef Local local
        if not self.hot.find_small(object_key, self.clear_counts[partition], LENT_MAX, &kept):
            return None
        return self._unpack(&kept, partition, &local, borrow=True)

    cdef Record _unpack(self, const Kept *kept, Py_ssize_t partition, Local *local, bint borrow):
        cdef Record record = self.lent
        if kept.size:
            if borrow and kept.size < LENT_MAX:
                unpack(kept, <uint8_t *>PyBytes_AS_STRING(self.lent_bytes))
                borrow_stored(record, self.lent_bytes, kept.size, local)
            else:
                record = load_stored(unpacked(kept), local)
            record.hashed = kept.digest
            if local.hint_count or self.mode_at(partition) != NONE:
                return record
        memset(local, 0, sizeof(Local))
        return self.nothing

    cdef bint keeps_digests(self) noexcept:
        """Whether the digest cache is worth its cost: other nodes ask, and the records do not fit into memory."""
        return self.hot.overflowed and self.shared and self.hot.digests.table_count

    cdef bint recalls(self, bytes object_key, uint64_t digest, bint to_replace) except -1:
        """Whether the digest cache knows that the record of a key has *digest*.

        *to_replace*: a write that descends from the record must also need nothing else of it.
        """
        if not self.keeps_digests():
            return False
        if self.corrupt_partitions and self.partition_of(object_key) in self.corrupt_partitions:
            return False
        return self.hot.digests.has(object_key, digest, replaceable=to_replace)

    cdef bint is_known_as(self, bytes object_key, uint64_t digest) except -1:
        """Whether either cache knows that a key has a record with *digest*. That spares reading and decoding it."""
        cdef Py_ssize_t partition = self.partition_of(object_key)
        if self.recalls(object_key, digest, to_replace=False):
            return True
        return self.mode_at(partition) != NONE and self.hot.has(object_key, self.clear_counts[partition], digest)

    cdef int remember(
        self, bytes object_key, Record record, const Local *local, bytes stored, Py_ssize_t skip
    ) except -1:
        """Cache what the store has under a key: *record* and *local*, which are *stored* behind *skip* bytes."""
        cdef Py_ssize_t partition = self.partition_of(object_key)
        self.hot.keep(
            object_key, <const uint8_t *>PyBytes_AS_STRING(stored) + skip, PyBytes_GET_SIZE(stored) - skip,
            self.clear_counts[partition], record.hash(),
        )
        if self.keeps_digests() and self.mode_at(partition) != NONE:
            _note_digest(self, object_key, record, local)
        elif self.hot.digests.size:
            self.hot.digests.forget(object_key)
        return 0

    cdef Record load_cold(self, bytes object_key, Py_ssize_t partition, Local *local):
        """Do as `load`, but read the store even if the record is cached."""
        try:
            return self.decoded(object_key, partition, self.disk.get(object_key), local)
        except CorruptRecordError:
            self.note_corrupt(object_key)
            raise

    cdef Record decoded(self, bytes object_key, Py_ssize_t partition, bytes data, Local *local):
        """Decode what the store has. Return and cache the record if it counts, else return an empty one."""
        cdef Record record
        if data is not None:
            record = load_stored(data, local)
            if local.hint_count or self.mode_at(partition) != NONE:
                self.remember(object_key, record, local, data, 0)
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

    def prefetch(self, bytes position not None):
        """Load the blocks at which the records of a position begin. Return False if a thread must do that."""
        try:
            return self.disk.peek(position) is not _ON_DISK
        except StoreError:                  # if it concerns these records, `between` raises it too
            return True

    def between(self, bytes start not None, bytes end not None, Py_ssize_t limit, bint reverse):
        """Return what the store's `scan` finds between two object keys of one position, and whether more may follow."""
        cdef Py_ssize_t size = 0
        cdef list page
        try:
            page = self.disk.scan(_OBJECTS, start, end, limit=limit, reverse=reverse)
        except CorruptRecordError:
            self.corrupt_partitions.add(self.partition_of(start))
            raise
        if len(page) == limit:
            return page, True
        for _, stored in page:
            size += SEAL_BYTES + PyBytes_GET_SIZE(stored) if isinstance(stored, bytes) else SCAN_SIZE
        return page, size >= SCAN_SIZE

    # ---- reads in the background

    cdef int expect(self, bytes object_key) except -1:
        """Begin a background read of a key. `arrive` ignores its result if the key is written before."""
        return self.hot.expect(object_key, self.clear_counts[self.partition_of(object_key)])

    cdef object arrive(self, bytes object_key, object data):
        """Take the result of a background read: the stored bytes, None, or a StoreError. Return the error, if any.

        From now on until `depart`, `peek` finds the record. If the key was written since `expect`, or its partition
        cleared, the result is ignored. So is that for a bare position, which is read only to load a range's blocks.
        """
        cdef Py_ssize_t partition = self.partition_of(object_key)
        cdef Local local
        if len(object_key) == POSITION_SIZE or not self.hot.expects(object_key, self.clear_counts[partition]):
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
                self.note_corrupt(object_key)
            return error
        self.hot.arrive(object_key, data or b"", self.clear_counts[partition])
        return None

    cdef int depart(self, bytes object_key) except -1:
        """End a background read: all requests that waited for it have seen its result."""
        return self.hot.depart(object_key)

    cdef int note_corrupt(self, bytes object_key) except -1:
        """Note that a record cannot be read. The cache drops it too: a cached copy would hide that it needs repair."""
        self.hot.forget(object_key)
        if len(self.corrupt_keys) < CORRUPT_MAX:
            self.corrupt_keys.add(object_key)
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
            self.corrupt_partitions.add(partition)
            raise
        self.records_read += len(page)
        return page

    cdef list readable(self, Py_ssize_t partition, bytes start, bytes end, int limit):
        """Do as `stored`, but decode the records, and note those that are corrupt. A slow disk lowers *limit*."""
        cdef Local local
        cdef list found = []
        for key, value in self.stored(partition, start, end, min(limit, self.disk.scan_limit)):
            if not isinstance(value, CorruptRecordError):
                try:
                    value = load_stored(value, &local)
                except CorruptRecordError as error:
                    value = error
            if isinstance(value, CorruptRecordError):
                self.note_corrupt(key)
            found.append((key, value))
        return found
