"""See ``_ext/request/slices.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.wire.connection cimport Connection


cdef class Span:
    cdef bytes key                  # what the stored keys of the items begin with: the key of the item without a name
    cdef bytes start                # the lowest name
    cdef bytes stop                 # the name above the highest; None: there is no upper bound
    cdef bint reverse               # begin with the highest name
    cdef Py_ssize_t limit           # the most items with a value
    cdef Py_ssize_t size            # the bytes of names and values after which to stop
    cdef uint64_t position
    cdef bytes head                 # what the object keys of the items begin with
    cdef bint atomic
    cdef bint prefetched            # the first blocks of its key have been loaded, or a thread has been asked to
    cdef bint precedes(self, bytes one, bytes other) except -1


cdef class Slice:
    cdef list keys                  # object keys, in the direction of the span
    cdef list records               # one for each key
    cdef bytes last                 # the key up to which this has all records; None: to the end of the span
    cdef Py_ssize_t size            # bytes of names and values
    cdef uint64_t digest
    cdef bint unsynced              # a record of an atomic item is not durable yet, so it must not be shown


cdef class DeferredSpan(Deferred):
    cdef Span span
    cdef int await_disk(self, int64_t deadline_ns) except -1


cdef Span new_span(bytes key, bytes start, bytes stop, bint reverse, Py_ssize_t limit, Py_ssize_t size)
cdef int send_slice(Connection link, uint64_t rid, Span span, Slice own) except -1
cdef bint must_wait(RequestTable table, Span span) except -1
cdef Slice read_slice(RequestTable table, Span span)
cdef Slice decode_slice(Span span, object rows, bint complete)
cdef int on_slice(RequestTable table, Connection conn, uint64_t id, Span span, object digest) except -1
