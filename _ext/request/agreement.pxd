"""See ``_ext/request/agreement.pyx``."""

from dynafast._ext.request.ballot cimport ChangeRequest
from dynafast._ext.request.table cimport RequestTable


cdef class Proposer:
    cdef RequestTable table
    cdef dict agreements            # object key -> `Agreement`, for atomic keys
    cdef int agree(self, bytes object_key, ChangeRequest request) except -1
    cdef int _forget_agreements(self) except -1
