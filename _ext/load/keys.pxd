from libc.stdint cimport uint8_t, uint64_t

cdef enum:
    DIGITS = 12  # of a record's number in a key or a name
    STORED_MAX = 1024

cdef class Keys:
    cdef readonly uint64_t records  # number of records that exist from the start
    cdef int distribution
    cdef uint64_t state  # of the random number generator
    cdef uint64_t stride, offset  # of the inserts of this process
    cdef uint64_t inserts, known  # inserts sent so far; inserts answered so far, without a gap
    cdef uint8_t *answered  # a ring: 1 for each insert from `known` on that is answered
    cdef uint64_t taken  # keys that the distribution "sequence" has given out
    cdef readonly uint64_t size_min, size_max
    cdef uint8_t *filler
    cdef double theta, edge, integral_first, integral_last  # of the Zipf distribution over `ranks` ranks
    cdef uint64_t ranks
    cdef uint64_t items  # records under one key; 0: records are keys
    cdef bint counters
    # The stored key of the selected record: the mark of an atomic key or an item, the plain key, and an item's name.
    cdef uint8_t stored[STORED_MAX]
    cdef size_t stored_size
    cdef size_t plain_start, plain_end
    cdef size_t sent_start  # requests leave the mark of an atomic key out
    cdef size_t hashed_size  # the position on the ring leaves an item's name out

    cdef uint64_t random(self) noexcept
    cdef double integral(self, double x) noexcept
    cdef double inverse(self, double x) noexcept
    cdef uint64_t pick(self) noexcept
    cdef uint64_t rank(self, uint64_t ranks) noexcept
    cdef bint can_insert(self) noexcept
    cdef uint64_t insert(self) noexcept
    cdef void inserted(self, uint64_t key) noexcept
    cdef int lay_out(self, bytes prefix) except -1
    cdef void select(self, uint64_t record) noexcept
    cdef uint64_t size_of(self, uint64_t key) noexcept
    cdef void write_value(self, uint8_t *out, uint64_t key) noexcept
    cdef bint right(self, uint64_t key, const uint8_t *value, uint64_t size) noexcept
