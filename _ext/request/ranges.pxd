"""See ``_ext/request/ranges.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.request.agreement cimport Proposer
from dynafast._ext.request.get cimport Get
from dynafast._ext.request.slices cimport Slice, Span
from dynafast._ext.wire.connection cimport Connection


cdef class Query:
    cdef Proposer proposer
    cdef Span span
    cdef int need                   # seats that must respond
    cdef bint sloppy                # fallbacks may stand in, if too few of the key's own replicas can respond
    cdef bytes key                  # as the client has sent it
    cdef dict options               # checked, and narrowed to what the client may read
    cdef int64_t arrived_ns
    cdef int64_t deadline_ns
    cdef int read(self, Proposer proposer, int op, object key, object options, bytes prefix) except -1
    cdef int begin(self, Connection conn, uint64_t id) except -1


cdef class Range(Get):
    cdef Query query
    cdef Slice own                  # None: this node cannot read its slice
    cdef dict slices                # slot -> the `Slice` that its node has responded with
    cdef bint differs               # some slice is not `own`
    cdef bint impatient             # replicas that have not responded yet are not waited for
    cdef bint disturbed             # tombstones may have been collected since `own` was read
    cdef bytes empty                # the response to the option `ahead`; None: there is none
    cdef int open(self) except -1
    cdef int count_slice(self, int place, int seats, Slice found) except -1
    cdef bytes reach(self)
    cdef dict rows_by_key(self, bytes last)
    cdef object chosen(self, dict records)
