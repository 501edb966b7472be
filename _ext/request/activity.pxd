"""See ``_ext/request/activity.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.clock cimport Clock
from dynafast._ext.wire.connection cimport Connection


cdef enum:
    SLOW_NS = 10_000_000            # a request that takes this long is slow
    NOTABLE_NS = SLOW_NS // 4       # a shorter step of a request counts as part of the next one


cdef enum Cause:                    # what a request has waited for
    DISK
    FSYNC
    REPLICA
    COORDINATOR
    CONTENTION
    BACKPRESSURE
    EVENT_LOOP


cdef class Sampler:
    cdef int64_t countdown          # requests until the next sample
    cdef int64_t taken              # samples in this second
    cdef int64_t second
    cdef uint64_t generator         # state of the pseudo-random gaps
    cdef list samples               # a ring buffer
    cdef Py_ssize_t next            # the index in it that is overwritten next
    cdef int take(self, Connection conn, bytes key, bint atomic, bint writes, int64_t now_ns) except -1
    cdef void tick(self, int64_t now_ns) noexcept


cdef class SlowLog:
    cdef readonly list entries      # the oldest first
    cdef int64_t threshold_ns
    cdef Clock clock
    cdef uint64_t next_id
    cdef int logged                 # entries in this second
    cdef int64_t second
    cdef int64_t stall_begin_ns     # of the last long turn of the event loop
    cdef int64_t stall_end_ns
    cdef int add(
        self, str op, bytes key, Connection client, str error, int64_t arrived_ns, int64_t now_ns, list waits
    ) except -1
    cdef void tick(self, int64_t now_ns) noexcept


cdef tuple waited(Cause cause, int64_t until_ns, tuple nodes=*)
