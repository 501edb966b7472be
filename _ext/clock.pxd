"""Timestamps, and the clock of a node. See ``_ext/clock.pyx``."""

from libc.stdint cimport int64_t, uint64_t

cimport cython


cdef enum:
    COUNTER_BITS = 16               # of a timestamp, below its milliseconds
    MAX_OFFSET = 60_000             # ms; a timestamp that is further ahead is from the far future


cdef inline uint64_t ms_to_time(uint64_t ms) noexcept nogil:
    return ms << COUNTER_BITS


cdef inline uint64_t time_to_ms(uint64_t time) noexcept nogil:
    return time >> COUNTER_BITS


@cython.final
cdef class Clock:
    cdef readonly int64_t system_ms
    cdef readonly int64_t steady_ms
    cdef readonly int64_t stepped_ns
    cdef readonly uint64_t saved
    cdef public bint alone
    cdef public bint verified
    cdef public bint ahead
    cdef public uint64_t known_epoch
    cdef bint started
    cdef int64_t now_ns
    cdef int64_t offset_us          # steady time minus monotonic time
    cdef uint64_t last              # the highest timestamp that was issued or observed
    cdef object store
    cpdef int turn(self, int64_t now_ns, int64_t system_ms) except -1
    cpdef int step(self, int64_t steady_ms) noexcept
    cpdef uint64_t now(self) noexcept
    cpdef uint64_t tick(self) except? 0
    cpdef int observe(self, uint64_t time) noexcept
    cpdef bint is_future(self, uint64_t time) noexcept
    cpdef bint accepts_epoch(self, uint64_t epoch) noexcept
    cpdef uint64_t floor(self, uint64_t epoch) noexcept
    cpdef int save(self) except -1
