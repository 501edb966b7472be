"""See ``_ext/request/deferred.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.request.table cimport Request, RequestTable
from dynafast._ext.wire.connection cimport Connection


cdef enum:
    DEFERRED_MS = 5000              # deadline of deferred requests of other nodes, which do not name one


cdef class Deferred(Request):
    cdef Connection conn
    cdef uint64_t id
    cdef bytes key
    cdef Py_ssize_t needed          # bytes of values that it waits to have room for; 0: it waits for the disk
    cdef int64_t arrived_ns
    cdef int start(self) except -1
    cdef int begin(self) except -1
    cdef int bind(self, RequestTable table, Connection conn, uint64_t id, bytes key, bytes object_key) except -1
    cdef int await_record(self, Py_ssize_t size, int timeout_ms) except -1
    cdef int await_memory(self, Py_ssize_t needed, int timeout_ms) except -1


cdef int start_waiting(RequestTable table, Connection conn) except -1
cdef int wake_crowded(RequestTable table) except -1
