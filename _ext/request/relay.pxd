"""See ``_ext/request/relay.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Buffer, Cursor
from dynafast._ext.request.table cimport Deferred, NodeOperation, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Connection, Options


cdef class Forward(NodeOperation):
    cdef Connection client
    cdef uint64_t client_id
    cdef int kind                   # a `Kind`
    cdef bytes key
    cdef int need                   # the quorum of a get or a put, only for error messages; else 0
    cdef list left                  # replicas not asked yet, the best last
    cdef int64_t arrived_ns
    cdef Peer first                 # the replica that was asked first
    cdef int64_t first_ns           # when
    cdef Peer asked                 # the replica that was asked last
    cdef int64_t again_ns           # when, unless that was the first attempt
    cdef int open(self, RequestTable table, Connection conn, uint64_t id, bytes key, int64_t until_ns) except -1
    cdef int advance(self) except -1
    cdef bint hand_on(self) except -1
    cdef bint ask(self, Peer peer) except -1
    cdef int send(self, Peer peer, int64_t left_ms) except -1
    cdef int pass_back(self, int op, object code, uint64_t fields, Cursor *rest) except -1
    cdef int fail(self, str code, str message, object details) except -1
    cdef int encode(self, Buffer out, int64_t left_ms) except -1
    cdef bint awaits(self, Peer who) except -1
    cdef int note_success(self, Peer who) except -1
    cdef bint recover(self, Peer who, str code, object message, object details) except -1
    cdef int fail_unavailable(self) except -1
    cdef Deferred defer(self)
    cdef int fell_silent(self, Peer who) except -1


cdef class Relayer:
    cdef RequestTable table
    cdef int64_t relayed            # gets that were relayed
    cdef int64_t hedged             # of these, gets that asked a second replica because the first was slow
    cdef int get(self, Connection conn, uint64_t id, bytes key, Py_ssize_t partition, const Options *options) except -1


cdef class Relay(Forward):
    cdef Relayer relayer
    cdef Options options
    cdef list awaited               # replicas whose response may still come


cdef list by_speed(tuple holders, bint only)
cdef list silent_last(list replicas)
cdef bint asks_another(object code) except -1
cdef bint relays_writes(RequestTable table, Connection conn, Py_ssize_t partition) except -1
cdef str no_majority(tuple holders)
cdef bint refuses_second_hop(Connection conn, uint64_t id) except -1
cdef int put_number_option(Buffer out, const char *name, uint64_t number) except -1
cdef int put_flag_option(Buffer out, const char *name, bint value, bint default) except -1
