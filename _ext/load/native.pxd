from libc.stdint cimport int64_t, uint8_t, uint64_t

from dynafast._ext.load.wire cimport Response, Wire


cdef struct Range:
    const uint8_t *key
    size_t key_size
    const uint8_t *start  # the name of the first item
    size_t start_size
    uint64_t limit


cdef int ask_ping(Wire *wire, int64_t id) noexcept nogil
cdef int ask_range(Wire *wire, int64_t id, const Range *items) noexcept nogil
cdef int64_t take_row(Response *page, Response *row) noexcept nogil
cdef bint has_cursor(const Response *page) noexcept nogil
