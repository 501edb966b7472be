"""See ``_ext/request/responder.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.request.counting cimport SeatMask
from dynafast._ext.request.table cimport NodeOperation, RequestTable
from dynafast._ext.wire.connection cimport Connection


cdef class Acknowledgement(NodeOperation):
    cdef Connection peer
    cdef uint64_t peer_id
    cdef SeatMask seats
    cdef bint kept
    cdef bint sync                  # whether it must wait for a sync
    cdef object owners              # the nodes that serve the partition, as [id, seats]; or None
    cdef bytes record               # the merged record, encoded, for a put with `overwrite`; or None
    cdef int send(self, bint synced) except -1


cdef class RecordResponse(NodeOperation):
    cdef Connection peer
    cdef uint64_t peer_id
    cdef SeatMask seats
    cdef uint64_t epoch
    cdef bint same                  # the other node has the same record


cdef bint shows_after_sync(RequestTable table, bytes object_key) except -1
cdef int on_fetch(
    RequestTable table, Connection conn, uint64_t id, bytes object_key, bint has_digest, uint64_t digest
) except -1
cdef int on_store(
    RequestTable table, Connection conn, uint64_t id, bytes object_key, uint64_t target, int flags, uint64_t epoch,
    bytes record, uint64_t replaced,
) except -1
cdef RecordResponse show_record(RequestTable table, Connection conn, uint64_t id, Py_ssize_t partition)
