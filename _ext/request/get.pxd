"""See ``_ext/request/get.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.data.record cimport Record
from dynafast._ext.request.quorum cimport Quorum
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Connection, Options, Outcome


cdef class Reader(Outcome):
    cdef RequestTable table
    cdef Record found               # of the get that is being answered, like the next three
    cdef bytes key
    cdef bint newest
    cdef bint forwarded
    cdef int coordinate(
        self, Connection conn, uint64_t id, bytes key, uint64_t position, const Options *options
    ) except -1


cdef class Get(Quorum):
    cdef Record found               # all answers merged
    cdef Record asked_with          # this node's record, whose digest the other replicas get; None: no digest
    cdef uint64_t digest            # of `asked_with`; 0: none
    cdef uint64_t epoch             # the earliest GC epoch of the merged records
    cdef uint64_t least_epoch       # a replica that sends a record from an earlier GC epoch counts as failed
    cdef bint spread                # the other replicas have been asked
    cdef bint newest                # see `Options`
    cdef bint spares                # some slots are SPARE
    cdef int begin(self, int64_t deadline_ns, Record own) except -1
    cdef bint may_spare(self) noexcept
    cdef int64_t keep_spares(self) noexcept
    cdef int ask_spares(self) except -1
    cdef int count_own(self, Record record) except -1
    cdef int conclude_alone(self) except -1
    cdef int ask_all(self) except -1
    cdef bint takes(self, Py_ssize_t size) except -1
    cdef Deferred deferred(self)
    cdef int repair(self) except -1
    cdef int repair_replica(self, Peer peer, bytes object_key, Record record) except -1


cdef class DeferredGet(Deferred):
    cdef Options options


cdef int coordinate_get(
    RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, const Options *options, Record own
) except -1
