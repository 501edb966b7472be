"""The records that are used most, as their packed bytes. See ``_ext/data/cache.pyx``."""

from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t


cdef struct Item:                   # in a segment; the key and the packed record follow
    uint64_t digest                 # of the record; 0: not known
    uint32_t span                   # bytes up to the next item, a multiple of 8
    uint32_t size                   # of the stored bytes, before they were packed
    uint32_t epoch                  # of the record's partition when the record was kept
    uint16_t key_size               # 0: the item is dead, and in no index
    uint8_t uses                    # each is worth one pass through the main queue
    uint8_t queue                   # SMALL or MAIN


cdef struct Kept:                   # a record in the cache; valid until that is changed
    const uint8_t *data
    Py_ssize_t size                 # of the stored bytes; 0: the store has no record
    uint64_t digest                 # 0: not known
    bint is_packed


cdef struct Segment:                # one allocation; items follow
    Segment *newer
    Py_ssize_t size                 # with this head
    Py_ssize_t used


cdef struct Queue:
    Segment *oldest
    Segment *newest
    Segment *open                   # takes the next small item; NULL: none does
    Py_ssize_t size                 # of all segments
    Py_ssize_t dead                 # bytes of dead items in them


cdef struct Cell:
    uint64_t hash
    Item *item                      # NULL: the cell is free


cdef struct Shard:                  # a hash table with linear probing
    Cell *cells
    uint64_t mask
    uint64_t count


cdef struct Known:                  # an entry of the digest cache
    uint64_t tag                    # the key's hash, and two flags; 0: the entry is free
    uint64_t digest


cdef struct Table:
    Known *entries                  # owned
    uint64_t size                   # a power of two, or 0
    uint64_t count


cpdef uint64_t siphash13(bytes data, uint64_t secret) noexcept
cdef void unpack(const Kept *kept, uint8_t *stored) noexcept
cdef bytes unpacked(const Kept *kept)


cdef class Digests:
    cdef readonly Py_ssize_t size
    cdef readonly uint64_t hits
    cdef readonly uint64_t misses
    cdef uint64_t secret
    cdef Table *tables              # owned
    cdef uint64_t table_count
    cdef uint64_t table_size_max
    cpdef bint has(self, bytes key, uint64_t digest, bint replaceable) noexcept
    cpdef void note(self, bytes key, uint64_t digest, bint replaceable) noexcept
    cpdef void forget(self, bytes key) noexcept
    cpdef void clear(self) noexcept
    cdef uint64_t _tag(self, bytes key) noexcept
    cdef Table *_table(self, uint64_t tag) noexcept
    cdef Known *_entry(self, bytes key) noexcept
    cdef void _grow(self, Table *table) noexcept


cdef class HotRecords:
    cdef readonly Digests digests
    cdef bint overflowed            # a record was dropped or refused for lack of memory
    cdef readonly Py_ssize_t capacity
    cdef readonly uint64_t hits
    cdef readonly uint64_t misses
    cdef Py_ssize_t segment_size
    cdef Queue[2] queues            # own their segments
    cdef Shard *shards              # owned, with their cells
    cdef uint64_t shard_mask
    cdef Py_ssize_t index_size      # bytes of all cells
    cdef uint32_t *ghosts           # fingerprints of keys that the small queue dropped lately; owned
    cdef uint64_t ghost_mask
    cdef dict guests                # key -> Guest
    cdef bint find(self, bytes key, uint32_t epoch, Kept *kept) except -1
    cdef bint find_small(self, bytes key, uint32_t epoch, Py_ssize_t limit, Kept *kept) except -1
    cdef bint has(self, bytes key, uint32_t epoch, uint64_t digest) except -1
    cdef int keep(self, bytes key, const uint8_t *stored, Py_ssize_t size, uint32_t epoch, uint64_t digest) except -1
    cdef int note_absent(self, bytes key) except -1
    cdef int warm(self, list keys) except -1
    cdef int forget(self, bytes key) except -1
    cdef int expect(self, bytes key, uint32_t epoch) except -1
    cdef bint expects(self, bytes key, uint32_t epoch) except -1
    cdef int arrive(self, bytes key, bytes stored, uint32_t epoch) except -1
    cdef int depart(self, bytes key) except -1
    cdef Cell *_first_cell(self, uint64_t hash) noexcept
    cdef Cell *_cell(self, uint64_t hash, const uint8_t *key, Py_ssize_t size) noexcept
    cdef bint _grow(self, Shard *shard) noexcept
    cdef void _kill(self, Cell *cell) noexcept
    cdef Item *_append(self, int queue, Py_ssize_t span) noexcept
    cdef void _recycle(self, int queue, int mode) noexcept
    cdef void _shrink(self) noexcept
