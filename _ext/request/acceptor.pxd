"""See ``_ext/request/acceptor.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Record
from dynafast._ext.request.table cimport Operation, RequestTable
from dynafast._ext.wire.connection cimport Connection


cdef bint may_promise(Record held, uint64_t ballot) noexcept
cdef Record vote(Record held, uint64_t ballot, Record proposal)
cdef bint is_proposal(Record record) noexcept
cdef bint cast_vote(
    RequestTable table, Operation voter, Py_ssize_t partition, uint64_t ballot, uint64_t epoch, Record proposal,
    object base,
) except -1
cdef int on_ballot(
    RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t epoch, uint64_t ballot, bytes proposal,
    object base,
) except -1
