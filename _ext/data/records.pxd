"""Reads of a node's records. See ``_ext/data/records.pyx``."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.cache cimport HotRecords, Kept
from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.staging cimport StagedWrites


cdef enum:
    POSITION_SIZE = 8               # bytes at the start of an object key
    CHUNK = 256                     # records read from the store at once
    COST_SIZE = 16 * 1024           # reading values of so many bytes takes as long as reading one more record


cdef enum Mode:
    NONE = 0                        # serves nothing: a record counts only while it is kept for others, as a hint
    PULLED = 1                      # a target without a seat: takes every write, and pulls the records written before
    SEATED = 2                      # serves at least one seat
    GIVEN = 3                       # has given its seats away, and keeps its records until all seats have them


cdef bint is_lasting(Record record) noexcept


cdef class Records:
    cdef object disk
    cdef StagedWrites staged        # of the store
    cdef Buffer scratch
    cdef readonly HotRecords hot    # cached records of the store; out of date if the partition's epoch has changed
    cdef Record lent                # what `peek` returns to those who borrow
    cdef bytes lent_bytes           # what `lent` points into: a copy, since the cache may evict the original
    cdef Record nothing             # the empty record
    cdef uint32_t *clear_counts           # per partition how often it was cleared; owned, freed in __dealloc__
    cdef readonly int partitions
    cdef int bits                   # log2 of partitions
    cdef bytearray modes            # per partition its Mode
    cdef readonly set corrupt_keys  # object keys whose record cannot be read
    cdef readonly set corrupt_partitions    # partitions of which a range cannot be read
    cdef public uint64_t records_read   # by background tasks, since the start
    cdef readonly uint64_t expired      # how many ordinary records have lost their expired values
    cdef readonly uint64_t outdated     # how often a value with a TTL was replaced, by a write or by its marker
    cdef public bint shared         # other nodes have replicas of these records, and ask for them by digest
    cdef readonly uint64_t boot     # id of this start, as in `Local`
    cdef Py_ssize_t partition_of(self, bytes object_key) noexcept
    cdef int check_partition(self, Py_ssize_t partition) except -1
    cdef uint8_t mode_at(self, Py_ssize_t partition) noexcept
    cdef Record load(self, bytes object_key, Local *local)
    cdef Record peek(self, bytes object_key, Local *local, bint borrow)
    cdef Record cached(self, bytes object_key, Py_ssize_t partition, Local *local, bint borrow)
    cdef Record lend(self, bytes object_key, Py_ssize_t partition)
    cdef Record _unpack(self, const Kept *kept, Py_ssize_t partition, Local *local, bint borrow)
    cdef bint keeps_digests(self) noexcept
    cdef bint recalls(self, bytes object_key, uint64_t digest, bint to_replace) except -1
    cdef bint is_known_as(self, bytes object_key, uint64_t digest) except -1
    cdef int remember(
        self, bytes object_key, Record record, const Local *local, bytes stored, Py_ssize_t skip
    ) except -1
    cdef Record load_cold(self, bytes object_key, Py_ssize_t partition, Local *local)
    cdef Record decoded(self, bytes object_key, Py_ssize_t partition, bytes data, Local *local)
    cdef int expect(self, bytes object_key) except -1
    cdef object arrive(self, bytes object_key, object data)
    cdef int depart(self, bytes object_key) except -1
    cdef int note_corrupt(self, bytes object_key) except -1
    cdef bytes sealed(self, bytes object_key, Record record, const Local *local)
    cpdef list stored(self, Py_ssize_t partition, bytes start, bytes end, int limit)
    cdef list readable(self, Py_ssize_t partition, bytes start, bytes end, int limit)
