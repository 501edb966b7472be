"""See ``_ext/request/retry.pyx``."""

from dynafast._ext.request.get cimport Get
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.write cimport Write


cdef class Inquiry(Get):
    cdef Write write
    cdef bint insists               # the write fails without a quorum
    cdef int resume(self, bint by_quorum) except -1


cdef Deferred later_put(RequestTable table, Write write)
cdef int inquire(RequestTable table, Write write) except -1
