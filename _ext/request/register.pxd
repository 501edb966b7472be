"""See ``_ext/request/register.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.atomic cimport Register
from dynafast._ext.data.change cimport Change
from dynafast._ext.request.agreement cimport Proposer
from dynafast._ext.wire.connection cimport Connection, Outcome


cdef class LoneReader(Outcome):
    cdef Proposer proposer
    cdef Register shown             # the state that is being sent
    cdef Register state(self, bytes key)
    cdef int count(self, Connection conn, bytes key, Register state) except -1
    cdef bint responds(self, Connection conn, uint64_t id, bytes key, Change change) except -1


cdef int coordinate_change(Proposer proposer, Connection conn, uint64_t id, bytes key, Change change) except -1
