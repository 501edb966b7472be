"""See ``_ext/request/dots.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Local, Record, Version
from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.wire.connection cimport Options


cdef class DotIssuer:
    cdef RequestTable table
    cdef uint64_t boot
    cdef bint is_late(self, const Options *options) noexcept
    cdef Record settled(self, Version *version, Record known, const Options *options)
    cdef int issue(
        self, bytes key, Version *version, Record held, Record seen, const Options *options, Local *local
    ) except -1
    cdef Record touched(self, Version *version, Record known, Record seen, const Options *options)
    cdef int _retry_dot(self, Version *version, Record seen, uint64_t sent) except -1
    cdef int _choose_dot(
        self, bytes key, Version *version, Record held, Record seen, const Local *local
    ) except -1
    cdef int _check_limits(self, Py_ssize_t size, Record held, Record seen) except -1


cdef int check_only(Record held, Record seen, uint64_t now) except -1
cdef int check_remembered(Record known, const Options *options) except -1
cdef Record as_replaced(Version *version, Record known, const Options *options)
