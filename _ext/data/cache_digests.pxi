# Part of cache.pyx: the digest cache, which remembers in 16 or 32 bytes for each key which record this node has.

cdef enum:
    WAYS = 8                        # entries of a bucket, any of which a key may take
    TABLE_BYTES_MAX = SEGMENT_MAX   # so that a table fits the gap that a freed segment of records leaves in the heap
    REPLACEABLE = 1                 # the low bits of a tag, which are not part of the key's hash
    TAKEN = 2
    EXPIRING = 4
    MARKS = REPLACEABLE | EXPIRING
    # The expiry of a record has a second entry, whose tag differs in this bit. So it lies in the same bucket, and
    # evicts another entry than the first does.
    EXPIRY_BIT = 1 << 24
    REGION_BITS = 12                # the first bits of a position, which choose its generation


cdef inline uint64_t _rotated(uint64_t word, int bits) noexcept:
    return word << bits | word >> (64 - bits)


cdef inline void _sip_round(uint64_t *v) noexcept:
    v[0] += v[1]
    v[2] += v[3]
    v[1] = _rotated(v[1], 13) ^ v[0]
    v[3] = _rotated(v[3], 16) ^ v[2]
    v[0] = _rotated(v[0], 32) + v[3]
    v[2] += v[1]
    v[1] = _rotated(v[1], 17) ^ v[2]
    v[3] = _rotated(v[3], 21) ^ v[0]
    v[2] = _rotated(v[2], 32)


cpdef uint64_t siphash13(bytes data, uint64_t secret) noexcept:
    """Return SipHash-1-3 (Aumasson and Bernstein, 2012) with *secret* as the first half of its key, and zeros."""
    cdef const uint8_t *chars = _chars(data)
    cdef Py_ssize_t at, i, size = PyBytes_GET_SIZE(data)
    cdef uint64_t word
    cdef uint64_t[4] v
    v[0], v[1] = secret ^ 0x736F6D6570736575ULL, 0x646F72616E646F6DULL
    v[2], v[3] = secret ^ 0x6C7967656E657261ULL, 0x7465646279746573ULL
    for at in range(0, size + 1, 8):
        word = 0 if at + 8 <= size else <uint64_t>size << 56
        for i in range(min(8, size - at)):
            word |= <uint64_t>chars[at + i] << (8 * i)
        v[3] ^= word
        _sip_round(v)
        v[0] ^= word
    v[2] ^= 0xFF
    for i in range(3):
        _sip_round(v)
    return v[0] ^ v[1] ^ v[2] ^ v[3]


cdef inline Known *_bucket(const Table *table, uint64_t tag) noexcept:
    return &table.entries[(tag >> 3) * WAYS & (table.size - 1)]


cdef inline Known *_find(const Table *table, uint64_t tag) noexcept:
    """Return the entry with *tag*, or NULL."""
    cdef Known *bucket
    cdef int i
    if table.size == 0:
        return NULL
    bucket = _bucket(table, tag)
    for i in range(WAYS):
        if bucket[i].tag | MARKS == tag | MARKS:
            return &bucket[i]
    return NULL


cdef inline Known *_place(const Table *table, uint64_t tag) noexcept:
    """Return a free entry in the bucket of *tag*, else the one that it evicts."""
    cdef Known *bucket = _bucket(table, tag)
    cdef int i
    for i in range(WAYS):
        if bucket[i].tag == 0:
            return &bucket[i]
    return &bucket[(tag >> 24) % WAYS]


cdef inline uint32_t *_generations(Digests digests) noexcept:
    """Return the generation of each region of the ring. They lie behind the tables."""
    return <uint32_t *>(digests.tables + digests.table_count)


cdef inline Known *_find_or_add(Digests digests, uint64_t tag) noexcept:
    """Return the entry with *tag*, or else an empty one that the caller must fill in. NULL: there is no memory."""
    cdef Table *table = digests._table(tag)
    cdef Known *entry = _find(table, tag)
    if entry != NULL:
        return entry
    if 2 * table.count >= table.size and table.size < digests.table_size_max:
        digests._grow(table)
    if table.size == 0:
        return NULL
    entry = _place(table, tag)
    table.count += entry.tag == 0
    entry.tag = 0
    return entry


cdef inline Known *_find_expiry(Digests digests, const Known *entry) noexcept:
    """Return the second entry of an expiring record, whose `digest` is the expiry; else NULL."""
    return _find(digests._table(entry.tag), entry.tag ^ EXPIRY_BIT) if entry.tag & EXPIRING else NULL


cdef inline void _free(Digests digests, Known *entry) noexcept:
    if entry != NULL:
        digests._table(entry.tag).count -= 1
        entry.tag = 0


@cython.final
cdef class Digests:
    """The digests of the records under as many object keys as fit into *capacity* bytes.

    An entry names its key by a keyed hash of the whole object key: clients choose keys, and must not be able to make
    two collide. Tables grow with their content. A full bucket evicts an arbitrary entry.

    The hash also depends on the generation of the key's region of the ring. Once that has risen, the region's entries
    are never found again, and wait to be evicted.

    Attributes:
        size: bytes in use. hits, misses: lookups since the start that found the digest they asked for, and the others.
    """

    def __cinit__(self, Py_ssize_t capacity, uint64_t secret):
        self.secret = secret
        self.table_size_max = _mask_for(min(capacity, <Py_ssize_t>TABLE_BYTES_MAX) // sizeof(Known), 30) + 1
        self.table_count = capacity // (self.table_size_max * sizeof(Known)) if self.table_size_max >= WAYS else 0
        self.tables = <Table *>PyMem_Calloc(1, self.table_count * sizeof(Table) + (sizeof(uint32_t) << REGION_BITS))
        if self.tables == NULL:
            raise MemoryError

    def __dealloc__(self):
        if self.tables != NULL:
            self.clear()
        PyMem_Free(self.tables)

    cdef uint64_t _tag(self, bytes key) noexcept:
        cdef uint64_t region = load_be(_chars(key), 2) >> (16 - REGION_BITS) if PyBytes_GET_SIZE(key) >= 2 else 0
        return siphash13(key, self.secret + _generations(self)[region]) & ~<uint64_t>MARKS | TAKEN

    cdef Table *_table(self, uint64_t tag) noexcept:
        return &self.tables[(tag >> 32) * self.table_count >> 32]

    cdef Known *_entry(self, bytes key) noexcept:
        cdef uint64_t tag
        if self.size == 0:
            return NULL
        tag = self._tag(key)
        return _find(self._table(tag), tag)

    cpdef bint has(self, bytes key, uint64_t digest, bint replaceable) noexcept:
        """Whether the record of a key is known to have *digest*; with *replaceable*, only if it was noted as that."""
        cdef Known *entry = self._entry(key)
        cdef bint found = entry != NULL and entry.digest == digest and (entry.tag & REPLACEABLE or not replaceable)
        self.hits += found
        self.misses += not found
        return found

    cpdef void note(self, bytes key, uint64_t digest, bint replaceable) noexcept:
        """Remember the record of a key. *replaceable*: a write that descends from it need not read it."""
        if self.table_count == 0:
            return
        cdef uint64_t tag = self._tag(key)
        cdef Known *entry = _find_or_add(self, tag)
        if entry != NULL:
            _free(self, _find_expiry(self, entry))
            entry.tag = tag | (REPLACEABLE if replaceable else 0)
            entry.digest = digest

    def mark_expiring(self, bytes key not None, uint64_t expiry=0):
        """Add to the entry of a key that its record expires, and when, if that is given. The next `note` undoes it."""
        cdef Known *entry = self._entry(key)
        cdef uint64_t tag
        if entry == NULL:
            return
        entry.tag |= EXPIRING
        if expiry:
            tag = (entry.tag ^ EXPIRY_BIT) & ~<uint64_t>MARKS
            _find_or_add(self, tag)[0] = Known(tag, expiry)

    def expiry_of(self, bytes key not None):
        """Return when the record of a key expires, 0 if it has no mark, or None if that is not known."""
        cdef Known *entry = self._entry(key)
        if entry == NULL:
            return None
        if not entry.tag & EXPIRING:
            return 0
        entry = _find_expiry(self, entry)
        return None if entry == NULL else entry.digest

    def is_expiring(self, bytes key not None):
        """Whether a key has an entry with that mark. This counts as no lookup."""
        cdef Known *entry = self._entry(key)
        return entry != NULL and entry.tag & EXPIRING != 0

    cpdef void forget(self, bytes key) noexcept:
        """Drop the entry of a key, if there is one."""
        cdef Known *entry = self._entry(key)
        if entry != NULL:
            _free(self, _find_expiry(self, entry))
            _free(self, entry)

    def forget_positions(self, uint64_t first, uint64_t last):
        """Drop the entries of all keys at the positions from *first* to *last*, and of the rest of their regions."""
        cdef uint64_t region
        for region in range(first >> (64 - REGION_BITS), (last >> (64 - REGION_BITS)) + 1):
            _generations(self)[region] += 1

    cpdef void clear(self) noexcept:
        """Drop all entries, and free their memory."""
        cdef uint64_t i
        for i in range(self.table_count if self.size else 0):
            PyMem_Free(self.tables[i].entries)
            self.tables[i] = Table(NULL, 0, 0)
        self.size = 0

    cdef void _grow(self, Table *table) noexcept:
        """Double a table, unless the system has no memory. Each bucket splits in two, so nothing is evicted."""
        cdef Table old = table[0]
        cdef uint64_t i, size = 2 * old.size or WAYS
        cdef Known *entries = <Known *>PyMem_Calloc(size, sizeof(Known))
        if entries == NULL:
            return
        table.entries, table.size = entries, size
        for i in range(old.size):
            if old.entries[i].tag:
                _place(table, old.entries[i].tag)[0] = old.entries[i]
        self.size += (size - old.size) * sizeof(Known)
        PyMem_Free(old.entries)

    def get(self, bytes key not None):
        """Return ``(digest, replaceable)`` for a key, or None. This counts as no lookup."""
        cdef Known *entry = self._entry(key)
        return None if entry == NULL else (entry.digest, entry.tag & REPLACEABLE != 0)
