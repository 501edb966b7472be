"""See ``_ext/request/page.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.record cimport Record
from dynafast._ext.request.agreement cimport Proposer
from dynafast._ext.request.slices cimport Span
from dynafast._ext.request.table cimport NodeOperation
from dynafast._ext.wire.connection cimport Connection


cdef class RangePage(NodeOperation):
    cdef Connection client          # None: it has its response
    cdef uint64_t client_id
    cdef int64_t arrived_ns
    cdef int replicas               # primaries that have responded
    cdef int fallbacks              # that have stood in for others
    cdef Span span
    cdef str form                   # the option `rows`; None: whole rows
    cdef bytes empty                # as of a `Range`
    cdef uint64_t now               # what has expired by this timestamp is left out
    cdef list keys                  # object keys
    cdef list rows                  # for each key its `Record`; of an atomic item its `Register`, or None if unsettled
    cdef Py_ssize_t size            # bytes of names and values
    cdef Py_ssize_t entries         # how many versions and entries of contexts its records have
    cdef int unsettled
    cdef bytes last                 # the object key after which the next page begins; None: there is no next page
    cdef int fill(self, list keys, list records, set disputed, bytes last) except -1
    cdef int add(self, bytes key, object row, Record record) except -1
    cdef int add_atomic(self, bytes key, Record record, bint disputed) except -1
    cdef int settle(self, Proposer proposer) except -1
    cdef int respond(self) except -1
    cdef int put_rows(self, Buffer out) except -1
    cdef int put_row(self, Buffer out, bytes key, object row) except -1
    cdef int put_context_row(self, Buffer out, bytes key, object row) except -1
    cdef int put_name(self, Buffer out, bytes key) except -1


cdef bytes cursor_name(bytes cursor, bytes key, bint reverse)
