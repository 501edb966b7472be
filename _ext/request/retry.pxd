"""See ``_ext/request/retry.pyx``."""

from dynafast._ext.request.get cimport Get
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.write cimport WriteRequest


cdef class Inquiry(Get):
    cdef WriteRequest write
    cdef bint insists               # the write fails without a quorum
    cdef int resume(self, bint by_quorum) except -1


cdef Deferred later_put(RequestTable table, WriteRequest write)
cdef int inquire(RequestTable table, WriteRequest write) except -1
