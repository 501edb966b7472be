"""See ``_ext/request/table.pyx``."""

from libc.stdint cimport int64_t, uint8_t, uint64_t

from dynafast._ext.clock cimport Clock, ms_to_time
from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.change cimport Change
from dynafast._ext.data.record cimport RETRY_EXPIRING_MS, RETRY_MS, Local, Record
from dynafast._ext.data.replica cimport Replica
from dynafast._ext.keys cimport position_of
from dynafast._ext.request.backlog cimport Backlog
from dynafast._ext.request.commit cimport GroupCommit
from dynafast._ext.request.operation cimport Operation
from dynafast._ext.request.pending cimport Pending
from dynafast._ext.request.stats cimport Stats
from dynafast._ext.request.view cimport Peer, View
from dynafast._ext.wire.connection cimport Connection, Handler, Held, Options
from dynafast._ext.xxh3 cimport hash_bytes


cdef class RequestTable


cdef class Request(Operation):
    cdef RequestTable table


cdef class RequestTable(Handler):
    cdef readonly Replica replica
    cdef readonly View view
    cdef Peer me
    cdef object node
    cdef object random64
    cdef uint64_t seal              # of contexts, see `context_seal`
    cdef int read_quorum
    cdef int write_quorum
    cdef bint group
    cdef public bint draining       # the node is shutting down, and takes no new requests
    cdef public bint starting       # the node does not know yet whether its folder is up to date, and takes none either
    cdef public bint new_format     # the store has format 3, in which keys with `RESERVED_PREFIX` have a meaning
    cdef Pending pending
    cdef GroupCommit commits
    cdef Backlog backlog
    cdef Stats stats
    cdef dict crowded               # as keys: connections whose requests were put off until there is room
    cdef Held memory                # counted already for the request that now begins, if it was put off; else None
    cdef int64_t arrived_ns         # of the deferred request that now begins; 0: it arrives now
    cdef list dirty                 # connections with new output
    cdef Buffer scratch
    cdef readonly int64_t now_ns
    cdef Clock clock
    cdef int64_t arrival(self) noexcept
    cdef int enlist(self, Request request, int64_t timeout_ms) except -1
    cdef Record peek(self, bytes object_key, Local *local)
    cdef Record borrow(self, bytes object_key)
    cdef bint settle(self, bytes object_key) except -1
    cdef Record peek_staged(self, bytes object_key, Local *local)
    cdef bint admit(self, Operation request, Connection conn, uint64_t id, Py_ssize_t size) except -1
    cdef bint refuses_early(self, Connection conn, uint64_t id) except -1
    cdef int fail_store(self, Connection conn, uint64_t id, object error) except -1
    # A request that has waited starts again at one of these; `Coordinator` implements them.
    cdef int begin_get(self, Connection conn, uint64_t id, bytes key, const Options *options) except -1
    cdef int begin_put(
        self, Connection conn, uint64_t id, bytes key, object value, bytes context, const uint8_t *write_id,
        const Options *options,
    ) except -1
    cdef int coordinate_put(
        self, Connection conn, uint64_t id, bytes key, uint64_t position, object value, bytes context,
        const uint8_t *write_id, const Options *options, Record remote,
    ) except -1
    cdef int begin_change(self, Connection conn, uint64_t id, bytes key, Change change) except -1


cdef inline uint64_t position_in(RequestTable table, bytes key) except? 0:
    """Return the position of a key. Format 2 has no items: there, a key that looks like one is a user's own."""
    return position_of(key) if table.new_format else hash_bytes(key, 0)


cdef inline uint64_t max_age(uint64_t ttl_ms) noexcept:
    """Return how long after it was first sent a write may take effect, as a difference of timestamps."""
    return ms_to_time(min(<uint64_t>RETRY_MS, max(ttl_ms, <uint64_t>RETRY_EXPIRING_MS)) if ttl_ms else RETRY_MS)
