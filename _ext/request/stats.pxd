"""See ``_ext/request/stats.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.wire.connection cimport Connection


cdef enum:
    SAMPLES_MAX = 4096              # durations of requests that are kept until `take_latencies`
    BUCKET_FIRST_BIT = 13           # the first bucket of latencies ends at 2**13 ns, the last begins at 2**36 ns
    BUCKETS = 2 + 4 * (36 - BUCKET_FIRST_BIT)
    NOTED_MAX = 256                 # answers of one turn whose time of sending is not known yet


cdef enum Kind:                     # of a request from a client, in `Stats`
    READING = 0
    WRITING = 1
    REMOVING = 2
    ATOMIC_READING = 3
    ATOMIC_CHANGING = 4
    SCANNING = 5
    RANGING = 6
    KINDS = 7


cdef class Stats:
    cdef uint64_t[KINDS][BUCKETS] buckets   # numbers of answers by latency
    cdef uint64_t[KINDS] total_ns
    cdef int[NOTED_MAX] kinds
    cdef int64_t[NOTED_MAX] arrivals
    cdef int noted
    cdef dict errors                # code -> how often a client got it
    cdef double[SAMPLES_MAX] samples
    cdef int sample_count
    cdef void sample(self, int64_t took_ns) noexcept
    cdef void note(self, Connection client, int kind, int64_t arrived_ns) noexcept
    cdef void count(self, int64_t now_ns) noexcept
