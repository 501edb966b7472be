"""See ``_ext/request/relay.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Buffer, Cursor
from dynafast._ext.request.table cimport NodeOperation, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Connection, Options


cdef class Forward(NodeOperation):
    cdef Connection client
    cdef uint64_t client_id
    cdef list left                  # replicas not asked yet, the best last
    cdef int64_t arrived_ns
    cdef Peer first                 # the replica that was asked first
    cdef int64_t first_ns           # when
    cdef Peer latest                # the last one of any others
    cdef int64_t latest_ns
    cdef int64_t left_ms(self) noexcept
    cdef Peer next_reachable(self)
    cdef int note_asked(self, Peer peer) except -1
    cdef int fell_silent(self, Peer who) except -1
    cdef int pass_back(self, int kind, int op, object code, uint64_t fields, Cursor *rest) except -1
    cdef int fail(self, str code, str message, object details) except -1


cdef class Relayer:
    cdef RequestTable table
    cdef int64_t relayed            # gets that were relayed
    cdef int64_t hedged             # of these, gets that asked a second replica because the first was slow
    cdef int get(self, Connection conn, uint64_t id, bytes key, Py_ssize_t partition, const Options *options) except -1


cdef class Relay(Forward):
    cdef Relayer relayer
    cdef bytes key
    cdef Options options
    cdef int need                   # for error messages only: the replica that coordinates does the counting
    cdef list asked                 # replicas whose answer may still come
    cdef int64_t started_ns         # after `arrived_ns` if the request was deferred
    cdef int next(self) except -1
    cdef int begin(self) except -1
    cdef int take_over(self) except -1
    cdef int await_memory(self, Py_ssize_t size) except -1


cdef list by_speed(tuple holders, bint only)
cdef list silent_last(list replicas)
cdef bint asks_another(object code) except -1
cdef bint relays_writes(RequestTable table, Connection conn, Py_ssize_t partition) except -1
cdef str no_majority(tuple holders)
cdef bint refuses_second_hop(Connection conn, uint64_t id) except -1
cdef int put_number_option(Buffer out, const char *name, uint64_t number) except -1
cdef int put_flag_option(Buffer out, const char *name, bint value, bint default) except -1
