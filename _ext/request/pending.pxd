"""See ``_ext/request/pending.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.request.operation cimport Operation


cdef enum:
    BUCKET_NS = 8_000_000           # the precision of timers: coarse, but cheap


cdef class Pending:
    cdef list slots                 # at ``rid & mask`` the Operation, else None; at most half are in use
    cdef uint64_t mask
    cdef uint64_t next_rid
    cdef Py_ssize_t count
    cdef dict wheel                 # bucket of time -> Buffer of request ids, 8 bytes each
    cdef Buffer last_rids           # the buffer of `last_bucket` in the wheel; None: look it up
    cdef int64_t last_bucket
    cdef uint64_t new_rid(self) noexcept
    cdef int add(self, Operation request) except -1
    cdef int grow(self) except -1
    cdef Operation get(self, uint64_t rid)
    cdef bint has(self, Operation request) noexcept
    cdef int remove(self, Operation request) except -1
    cdef list all(self)
    cdef int remind(self, Operation request, int64_t when_ns) except -1
    cdef int expire(self, int64_t now_ns) except -1
