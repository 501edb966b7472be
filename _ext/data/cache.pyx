"""A bounded cache of the records that are used most. It keeps their packed bytes, and no Python object for any of them.

Source: S3-FIFO (Yang et al., SOSP 2023). A new record enters a small queue. If it is not used again before it reaches
the end of that queue, the cache drops it; so a scan pushes nothing else out. A record that is used again, or that was
dropped only lately, goes to the main queue, where it stays one pass for each use. While the main queue has free memory,
new records enter there, so records that fit are never dropped.

A queue is a log of segments. The cache frees the oldest segment as a whole, and appends again what deserves to stay. So
it counts its memory exactly, and does not fragment the heap when the sizes of records change.

*Guests* are records that are being read in the background. If the cache is told to keep or forget a key meanwhile, the
key has been written, and the cache drops the guest: what comes from the disk may be older than the write. A guest whose
record has arrived is found like any other record until `depart`: then all requests that waited for it have seen it.

Beyond the records that fit, the cache remembers the digests of many more (`Digests`), in memory that it takes from the
records. Forgetting a key drops both.

May not: read or write a store, or judge whether a record is still up to date. `Records`, which owns the cache, does.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free, PyMem_Malloc
from libc.stdint cimport UINT32_MAX
from libc.string cimport memcmp, memcpy, memset

from dynafast._ext.codec cimport load_be
from dynafast._ext.xxh3 cimport OWN_MAX, hash_small

cimport cython

cdef extern from *:
    void __builtin_prefetch(const void *address) nogil

cdef enum:
    SMALL = 0                       # the queues
    MAIN = 1
    SMALL_SHARE = 10                # the small queue has capacity / SMALL_SHARE bytes, and what the main queue leaves
    LARGE_SHARE = 16                # a record of more than capacity / LARGE_SHARE bytes is not kept
    SEGMENT_SHARE = 32              # a segment has capacity / SEGMENT_SHARE bytes,
    SEGMENT_MAX = 64 * 1024         # and at most these: recycling it takes some tens of microseconds
    ALONE_SHARE = 8                 # an item of more than a segment's size / ALONE_SHARE gets a segment of its own
    DEAD_SHARE = 16                 # a full cache compacts its main queue if more than 1 / DEAD_SHARE of it is dead
    USES_MAX = 3
    SLACK = 8                       # behind each item: a record grows by a few bytes when it is overwritten
    PATIENCE = 16                   # segments that one insertion recycles before it drops used records too
    SHARD_BYTES = 1024 * 1024       # one shard of the index for so much capacity: doubling a shard is quick
    SHARD_BITS = 16                 # of a hash, the low ones choose the shard, the others the cell
    CELLS_FIRST = 16
    PROBES_MAX = 256                # a key that would lie further from its cell is not kept: clients choose the keys
    LINE_BYTES = 64                 # that the CPU loads at a time
    WARMED_BYTES = 256              # of an item, which is all of a small record
    GHOST_BYTES = 256               # one ghost for so much capacity
    POSITION_SIZE = 8
    RESERVED_BYTE = 0xFF            # with which the keys of items and the atomic keys begin

cdef enum:                          # what `_recycle` does with the live items of a segment
    KEEP_ALL
    KEEP_USED
    KEEP_NONE


cdef inline const uint8_t *_chars(bytes data) noexcept:
    return <const uint8_t *>PyBytes_AS_STRING(data)


cdef inline uint8_t *_key_of(Item *item) noexcept:
    return <uint8_t *>(item + 1)


cdef inline uint64_t _hash_at(const uint8_t *key, Py_ssize_t size) noexcept:
    """Return the hash of an object key. The items of a key share its position, so their names must count too."""
    cdef Py_ssize_t hashed = min(size, <Py_ssize_t>OWN_MAX)
    cdef uint64_t position
    if size < POSITION_SIZE:
        return 0
    position = load_be(key, POSITION_SIZE)
    if size == POSITION_SIZE or key[POSITION_SIZE] != RESERVED_BYTE:
        return position
    return hash_small(key + size - hashed, hashed, position)


cdef inline uint64_t _hash_of(bytes key) noexcept:
    return _hash_at(_chars(key), len(key))


cdef inline uint32_t _fingerprint(uint64_t hash) noexcept:
    return <uint32_t>(hash >> 32) | 1


cdef uint64_t _mask_for(Py_ssize_t count, int bits_max) noexcept:
    """Return one less than the largest power of two that is at most *count*, and has at most *bits_max* bits."""
    cdef int bits = 0
    while bits < bits_max and <Py_ssize_t>2 << bits <= count:
        bits += 1
    return (<uint64_t>1 << bits) - 1


include "cache_digests.pxi"
include "cache_packing.pxi"


@cython.final
@cython.no_gc
@cython.freelist(64)
cdef class Guest:
    cdef uint32_t epoch
    cdef bytes stored               # None until the read ends; empty if the store has no record


cdef class HotRecords:
    """At most *capacity* bytes of records and their index, by object key. Keys begin with a hash of 8 bytes.

    Memory is allocated as records come. If the system has none, records are not kept.

    Attributes:
        hits, misses: lookups since the start.
        digests: the digest cache, which takes up to *digest_bytes* of the capacity. *secret* keys its hash.
    """

    def __cinit__(self, Py_ssize_t capacity, Py_ssize_t digest_bytes=0, uint64_t secret=0):
        self.capacity = _checked_capacity(capacity)
        self.segment_size = min(capacity // SEGMENT_SHARE, <Py_ssize_t>SEGMENT_MAX)
        self.guests = {}
        self.digests = Digests(digest_bytes, secret)
        self.shard_mask = _mask_for(capacity // SHARD_BYTES, SHARD_BITS)
        self.ghost_mask = _mask_for(capacity // GHOST_BYTES, 30)
        self.shards = <Shard *>PyMem_Calloc(self.shard_mask + 1, sizeof(Shard))
        self.ghosts = <uint32_t *>PyMem_Calloc(self.ghost_mask + 1, sizeof(uint32_t))
        if self.shards == NULL or self.ghosts == NULL:
            raise MemoryError

    def __dealloc__(self):
        cdef Segment *segment
        cdef uint64_t i
        for i in range(2):
            while self.queues[i].oldest != NULL:
                segment = self.queues[i].oldest
                self.queues[i].oldest = segment.newer
                PyMem_Free(segment)
        if self.shards != NULL:
            for i in range(self.shard_mask + 1):
                PyMem_Free(self.shards[i].cells)
        PyMem_Free(self.shards)
        PyMem_Free(self.ghosts)

    @property
    def size(self):
        """Bytes in use, with the index."""
        return self.queues[<int>SMALL].size + self.queues[<int>MAIN].size + self.index_size

    def __len__(self):
        """Return the number of records."""
        cdef uint64_t i, count = 0
        for i in range(self.shard_mask + 1):
            count += self.shards[i].count
        return count

    def resize(self, Py_ssize_t capacity):
        """Change the capacity. The records that no longer fit are dropped at once, so lower it in small steps."""
        self.capacity = _checked_capacity(capacity)
        self._shrink()

    cdef bint find(self, bytes key, uint32_t epoch, Kept *kept) except -1:
        """Point *kept* at the record of a key and count the use; return False if there is none of this *epoch*."""
        cdef Guest guest
        if self.find_small(key, epoch, UINT32_MAX, kept):
            return True
        guest = self.guests.get(key) if self.guests else None
        if guest is None or guest.stored is None or guest.epoch != epoch:
            self.misses += 1
            return False
        kept[0] = Kept(data=_chars(guest.stored), size=PyBytes_GET_SIZE(guest.stored), digest=0, is_packed=False)
        return True

    cdef bint find_small(self, bytes key, uint32_t epoch, Py_ssize_t limit, Kept *kept) except -1:
        """Do as `find`, but only for a record of less than *limit* bytes that is no guest. This counts no miss."""
        cdef Cell *cell = self._cell(_hash_of(key), _chars(key), len(key))
        cdef Item *item = NULL if cell == NULL else cell.item
        if item == NULL or item.epoch != epoch or item.size >= limit:
            return False
        self.hits += 1
        item.uses += item.uses < USES_MAX
        kept[0] = Kept(data=_key_of(item) + item.key_size, size=item.size, digest=item.digest, is_packed=True)
        return True

    cdef bint has(self, bytes key, uint32_t epoch, uint64_t digest) except -1:
        """Whether a key has a record of this *epoch* with *digest*. If so, that counts as a use."""
        cdef Cell *cell = self._cell(_hash_of(key), _chars(key), len(key))
        cdef Item *item = NULL if cell == NULL else cell.item
        if item == NULL or item.epoch != epoch or item.digest != digest:
            return False
        self.hits += 1
        item.uses += item.uses < USES_MAX
        return True

    cdef int keep(self, bytes key, const uint8_t *stored, Py_ssize_t size, uint32_t epoch, uint64_t digest) except -1:
        """Keep a copy of *stored*, which must not lie in the cache. It replaces what the key has, and ends a guest."""
        cdef Py_ssize_t key_size = len(key)
        cdef Py_ssize_t needed
        cdef Head head
        cdef uint64_t hash = _hash_of(key)
        cdef Shard *shard = &self.shards[hash & self.shard_mask]
        cdef Cell *cell
        cdef Item *item
        cdef int uses = 0, queue = SMALL
        if not 8 <= key_size <= 0xFFFF:     # eviction could not find such an item again
            return self.forget(key)
        _pack(stored, size, &head)
        needed = <Py_ssize_t>sizeof(Item) + key_size + head.size + size - head.covered
        if needed > self.capacity // LARGE_SHARE or (4 * shard.count >= 3 * shard.mask and not self._grow(shard)):
            self.overflowed = True
            return self.forget(key)
        if self.guests:
            self.guests.pop(key, None)
        cell = self._cell(hash, _chars(key), key_size)
        if cell == NULL:
            return 0
        item = cell.item
        if item != NULL:
            uses, queue = min(item.uses + 1, <int>USES_MAX), item.queue
        elif _has_free_memory(self, needed) or self.ghosts[hash & self.ghost_mask] == _fingerprint(hash):
            queue = MAIN
        if item == NULL or not needed <= item.span <= 2 * needed:
            item = self._append(queue, (needed + SLACK + 7) & ~7)
            if item == NULL:
                return self.forget(key)
            if cell.item == NULL:
                shard.count += 1
            else:
                self.queues[queue].dead += cell.item.span
                cell.item.key_size = 0
            cell.hash, cell.item = hash, item
            item.key_size = <uint16_t>key_size
            memcpy(_key_of(item), _chars(key), key_size)
        item.size = <uint32_t>size
        item.epoch = epoch
        item.digest = digest
        item.uses = <uint8_t>uses
        memcpy(_key_of(item) + key_size, head.packed, head.size)
        memcpy(_key_of(item) + key_size + head.size, stored + head.covered, size - head.covered)
        self._shrink()
        return 0

    cdef int note_absent(self, bytes key) except -1:
        """Do as `forget` for a key whose record was deleted. If it is cached, it stays so, with no bytes."""
        cdef Cell *cell = self._cell(_hash_of(key), _chars(key), len(key))
        if cell == NULL or cell.item == NULL:
            return self.forget(key)
        if self.digests.size > 0:
            self.digests.forget(key)
        if self.guests:
            self.guests.pop(key, None)
        cell.item.digest = 0
        cell.item.size = 0
        cell.item.uses = 0
        return 0

    cdef int warm(self, list keys) except -1:
        """Have the CPU load what lookups of *keys* will read, so that they do not wait for memory in turn."""
        cdef Cell *cell
        cdef Py_ssize_t offset
        for key in keys:
            __builtin_prefetch(self._first_cell(_hash_of(<bytes?>key)))
        for key in keys:
            cell = self._first_cell(_hash_of(<bytes>key))
            if cell != NULL and cell.item != NULL:
                for offset in range(0, WARMED_BYTES, LINE_BYTES):
                    __builtin_prefetch(<uint8_t *>cell.item + offset)
        return 0

    cdef int forget(self, bytes key) except -1:
        """Drop a key's record, its guest and its digest, if they are there."""
        cdef Py_ssize_t key_size = len(key)
        cdef Cell *cell = self._cell(_hash_of(key), _chars(key), key_size)
        if self.digests.size > 0:
            self.digests.forget(key)
        if self.guests:
            self.guests.pop(key, None)
        if cell != NULL and cell.item != NULL:
            self._kill(cell)
        self._shrink()
        return 0

    # ---- guests

    cdef int expect(self, bytes key, uint32_t epoch) except -1:
        """Add a guest: a read of *key* begins, whose partition has that epoch."""
        cdef Guest guest = Guest.__new__(Guest)
        guest.epoch = epoch
        self.guests[key] = guest
        return 0

    cdef bint expects(self, bytes key, uint32_t epoch) except -1:
        """Whether the result of a read is still valid: since `expect` neither the key nor the epoch has changed."""
        cdef Guest guest = self.guests.get(key)
        return guest is not None and guest.epoch == epoch

    cdef int arrive(self, bytes key, bytes stored, uint32_t epoch) except -1:
        """Keep the result of a background read for the requests that wait for it. A write or `depart` drops it."""
        cdef Guest guest = Guest.__new__(Guest)
        guest.epoch, guest.stored = epoch, stored
        self.guests[key] = guest
        return 0

    cdef int depart(self, bytes key) except -1:
        """Drop the guest of a key: no request waits for the read any more."""
        self.guests.pop(key, None)
        return 0

    # ---- the index

    cdef Cell *_first_cell(self, uint64_t hash) noexcept:
        """Return the cell at which the search for a key begins; NULL if its shard has none."""
        cdef Shard *shard = &self.shards[hash & self.shard_mask]
        return NULL if shard.cells == NULL else &shard.cells[(hash >> SHARD_BITS) & shard.mask]

    cdef Cell *_cell(self, uint64_t hash, const uint8_t *key, Py_ssize_t size) noexcept:
        """Return the cell of a key, else the free one that it would get, else NULL."""
        cdef Shard *shard = &self.shards[hash & self.shard_mask]
        cdef Cell *cell
        cdef uint64_t i
        for i in range(0 if shard.cells == NULL else <uint64_t>PROBES_MAX):
            cell = &shard.cells[((hash >> SHARD_BITS) + i) & shard.mask]
            if cell.item == NULL or (
                cell.hash == hash and cell.item.key_size == size and memcmp(_key_of(cell.item), key, size) == 0
            ):
                return cell
        return NULL

    cdef bint _grow(self, Shard *shard) noexcept:
        """Double a shard; return False if there is no memory."""
        cdef uint64_t before = 0 if shard.cells == NULL else shard.mask + 1
        cdef uint64_t i, at, first = 0, count = max(2 * before, <uint64_t>CELLS_FIRST)
        cdef Cell *cells = <Cell *>PyMem_Calloc(count, sizeof(Cell))
        cdef Cell *cell
        if cells == NULL:
            return False
        while first < before and shard.cells[first].item != NULL:
            first += 1
        for i in range(before):             # from a free cell on, so that no key ends up further from its cell
            cell = &shard.cells[(first + i) & shard.mask]
            if cell.item != NULL:
                at = cell.hash >> SHARD_BITS
                while cells[at & (count - 1)].item != NULL:
                    at += 1
                cells[at & (count - 1)] = cell[0]
        PyMem_Free(shard.cells)
        shard.cells, shard.mask = cells, count - 1
        self.index_size += (count - before) * sizeof(Cell)
        return True

    cdef void _kill(self, Cell *cell) noexcept:
        """Mark a cell's item as dead, and close the gap in the index with the cells that had to probe past it."""
        cdef Shard *shard = &self.shards[cell.hash & self.shard_mask]
        cdef uint64_t gap = cell - shard.cells, distance = 1
        cdef Cell *other = &shard.cells[(gap + 1) & shard.mask]
        self.queues[cell.item.queue].dead += cell.item.span
        cell.item.key_size = 0
        while other.item != NULL and distance < PROBES_MAX:
            if (gap + distance - (other.hash >> SHARD_BITS)) & shard.mask >= distance:
                shard.cells[gap] = other[0]
                gap, distance = (gap + distance) & shard.mask, 0
            distance += 1
            other = &shard.cells[(gap + distance) & shard.mask]
        shard.cells[gap].item = NULL
        shard.count -= 1

    # ---- the queues

    cdef Item *_append(self, int queue, Py_ssize_t span) noexcept:
        """Return a new item of *span* bytes at the end of a queue, or NULL if there is no memory."""
        cdef Queue *log = &self.queues[queue]
        cdef Segment *segment = log.open
        cdef bint alone = span > self.segment_size // ALONE_SHARE
        cdef Py_ssize_t size = span + <Py_ssize_t>sizeof(Segment) if alone else self.segment_size
        cdef Item *item
        if segment == NULL or segment.used + span > segment.size:
            segment = <Segment *>PyMem_Malloc(size)
            if segment == NULL:
                return NULL
            segment.newer, segment.size, segment.used = NULL, size, sizeof(Segment)
            if log.oldest == NULL:
                log.oldest = segment
            else:
                log.newest.newer = segment
            log.newest = segment
            log.size += size
            if not alone:
                log.open = segment
        item = <Item *>(<uint8_t *>segment + segment.used)
        segment.used += span
        item.span = <uint32_t>span
        item.queue = <uint8_t>queue
        return item

    cdef void _recycle(self, int queue, int mode) noexcept:
        """Free the oldest segment of a queue. Its items move to the end of a queue, or are dropped, as *mode* says."""
        cdef Queue *log = &self.queues[queue]
        cdef Segment *segment = log.oldest
        cdef Py_ssize_t at = sizeof(Segment)
        cdef Item *item
        cdef Item *moved
        cdef Cell *cell
        log.oldest = segment.newer
        log.size -= segment.size
        if log.open == segment:
            log.open = NULL
        while at < segment.used:
            item = <Item *>(<uint8_t *>segment + at)
            at += item.span
            if item.key_size:
                cell = self._cell(_hash_at(_key_of(item), item.key_size), _key_of(item), item.key_size)
                moved = NULL
                if mode == KEEP_USED and item.uses:
                    item.uses = item.uses - 1 if queue == MAIN else 0
                    item.queue = MAIN
                    moved = self._append(MAIN, item.span)
                elif mode == KEEP_ALL:
                    moved = self._append(queue, item.span)
                if moved != NULL:
                    cell.item = <Item *>memcpy(moved, item, item.span)
                    continue
                if queue == SMALL:
                    self.ghosts[cell.hash & self.ghost_mask] = _fingerprint(cell.hash)
                item.queue = <uint8_t>queue
                self._kill(cell)
            log.dead -= item.span
        PyMem_Free(segment)

    cdef void _shrink(self) noexcept:
        """Compact a queue that is mostly dead, and drop records until the others fit into the capacity."""
        cdef Queue *small = &self.queues[<int>SMALL]
        cdef Queue *main = &self.queues[<int>MAIN]
        cdef int queue, recycled = 0, compacted = 0
        for queue in range(2):
            if 2 * self.queues[queue].dead > self.queues[queue].size + self.segment_size:
                self._recycle(queue, KEEP_ALL)
        while small.size + main.size > max(0, _queues_capacity(self)):
            # A record that grows moves, and leaves a dead item. Moving others costs less than reading them again.
            if compacted < PATIENCE and main.dead > main.size // DEAD_SHARE:
                self._recycle(MAIN, KEEP_ALL)
                compacted += 1
                continue
            queue = SMALL if small.size > self.capacity // SMALL_SHARE or main.oldest == NULL else MAIN
            self._recycle(queue, KEEP_USED if recycled < PATIENCE else KEEP_NONE)
            recycled += 1
            self.overflowed = True

    # ---- for Python

    def get(self, bytes key not None):
        """Return the bytes of a key and count the use, or None if the cache does not have it."""
        cdef Kept kept
        return unpacked(&kept) if self.find(_checked(key), 0, &kept) else None

    def put(self, bytes key not None, bytes stored not None):
        """Keep the bytes of a key."""
        self.keep(_checked(key), _chars(stored), PyBytes_GET_SIZE(stored), 0, 0)

    def drop(self, bytes key not None):
        """Drop a key, if it is there."""
        self.forget(_checked(key))


cdef inline Py_ssize_t _queues_capacity(HotRecords hot) noexcept:
    return hot.capacity - hot.index_size - hot.digests.size


cdef inline bint _has_free_memory(HotRecords hot, Py_ssize_t needed) noexcept:
    """Whether the main queue can take *needed* bytes, even in a new segment, and leave the small queue its share."""
    cdef Py_ssize_t small_size = max(hot.queues[<int>SMALL].size, hot.capacity // SMALL_SHARE)
    return small_size + hot.queues[<int>MAIN].size + max(needed, hot.segment_size) <= _queues_capacity(hot)


cdef Py_ssize_t _checked_capacity(Py_ssize_t capacity) except -1:
    if capacity < 0:
        raise ValueError(f"capacity must be at least 0 bytes, got {capacity}")
    return capacity


cdef bytes _checked(bytes key):
    if not 8 <= PyBytes_GET_SIZE(key) <= 0xFFFF:
        raise ValueError(f"an object key has 8 to 65535 bytes, got {PyBytes_GET_SIZE(key)}")
    return key
