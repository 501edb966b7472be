"""See ``_ext/request/routing.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.request.homes cimport Homes
from dynafast._ext.request.relay cimport Forward
from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.request.write cimport WriteRequest


cdef enum:
    HANDOVER_MS = 3000              # how long an update may wait for its key to have a home


cdef class Router:
    cdef RequestTable table
    cdef Homes homes
    cdef list waiting               # Deferreds: updates that start again at the next tick
    cdef bint sends_away(self, WriteRequest write) except -1
    cdef bint sends_home(self, WriteRequest write) except -1
    cdef bint is_settled_home(self, WriteRequest write) except -1
    cdef int relay(self, WriteRequest write, Peer home) except -1
    cdef int await_handover(self, WriteRequest write) except -1
    cdef int resume(self) except -1


cdef class PutRelay(Forward):
    cdef Router router
    cdef WriteRequest write
    cdef uint64_t time              # the options `time` and `rank` that it was sent
    cdef uint64_t rank
    cdef bint is_retry              # an earlier attempt of this relay has an unknown outcome
    cdef bint resume(self, str code, object details) except -1
    cdef bint retry(self) except -1
    cdef int end(self) except -1
    cdef int give_up(self, str message) except -1


cdef bint is_relayed_by_a_replica(RequestTable table, WriteRequest write) except -1
