"""See ``_ext/request/push.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Record
from dynafast._ext.request.table cimport RequestTable


cdef int push(RequestTable table, bytes object_key, Record record, uint64_t epoch) except -1
