"""See ``_ext/request/register.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.change cimport Change
from dynafast._ext.request.agreement cimport Proposer
from dynafast._ext.wire.connection cimport Connection


cdef int coordinate_change(Proposer proposer, Connection conn, uint64_t id, bytes key, Change change) except -1
