"""See ``_ext/request/agreement.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.atomic cimport Register
from dynafast._ext.data.record cimport Record
from dynafast._ext.request.ballot cimport ChangeRequest
from dynafast._ext.request.table cimport RequestTable


cdef class Proposer:
    cdef RequestTable table
    cdef dict agreements            # object key -> `Agreement`, for atomic keys
    cdef int agree(self, bytes object_key, ChangeRequest request) except -1
    cdef bint leads(self, bytes object_key, Record own) except -1
    cdef bint is_contested(self, bytes object_key) except -1
    cdef int take_turn(self, bytes key) except -1
    cdef int _forget_agreements(self) except -1


cdef Register readable(Record record, uint64_t now)
cdef Register apply_change(ChangeRequest request, Register register, uint64_t now, uint64_t epoch)
cdef bint release(Proposer proposer, bytes object_key) except -1
