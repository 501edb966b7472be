"""Puts that start later: those that must wait, and retries, which first ask what became of an earlier copy."""

from dynafast.errors import RequestError

from cpython.bytes cimport PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from dynafast._ext.data.record cimport Record
from dynafast._ext.request.counting cimport overlapping
from dynafast._ext.request.get cimport Get
from dynafast._ext.request.quorum cimport Quorum
from dynafast._ext.request.relay cimport relays_writes
from dynafast._ext.request.table cimport (
    BUCKET_NS,
    ID_SIZE,
    REMOVING,
    WRITING,
    Deferred,
    RequestTable,
    log_if_slow,
    position_in,
    timeout_of,
)
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Connection, Options


cdef class DeferredPut(Deferred):
    """A put, from a client or relayed by another node."""

    cdef object value
    cdef bytes context
    cdef uint8_t[16] write_id
    cdef Options options
    cdef Record remote                      # of a retry: the record that other nodes have; else None

    cdef int arrived(self, object error) except -1:
        """See `Deferred`. After an *error* of the store, relay the put if its client would not try another node."""
        cdef RequestTable table = self.table
        if error is not None and not self.conn.fails_over:
            table.me.full = True
            partition = table.replica.partition_of(self.object_key)
            if relays_writes(table, self.conn, partition) and self.conn.hold_back(self.id):
                error = self.remote = None
        return Deferred.arrived(self, error)

    cdef tuple subject(self):
        return REMOVING if self.value is None else WRITING, self.key

    cdef int begin(self) except -1:
        self.options.timeout_ms = timeout_of(self.deadline_ns, self.table.now_ns)
        if self.remote is not None:
            return self.table.coordinate_put(
                self.conn, self.id, self.key, position_in(self.table, self.key), self.value, self.context,
                self.write_id, &self.options, self.remote,
            )
        return self.table.begin_put(
            self.conn, self.id, self.key, self.value, self.context, self.write_id, &self.options
        )


cdef Deferred later_put(
    bytes key, object value, bytes context, const uint8_t *write_id, const Options *options, Record remote
):
    cdef DeferredPut later = DeferredPut.__new__(DeferredPut)
    later.value = value
    later.context = context
    memcpy(later.write_id, write_id, ID_SIZE)
    later.options = options[0]
    later.remote = remote
    later.deferred_bytes = PyBytes_GET_SIZE(key)
    later.deferred_bytes += 0 if value is None else PyBytes_GET_SIZE(value)
    later.deferred_bytes += 0 if context is None else PyBytes_GET_SIZE(context)
    return later


cdef class Inquiry(Get):
    """Reads what other nodes have of the key, before a repeated put begins (docs/internals/architecture.md, "Retries").

    It needs answers from so many seats that one of them has whatever a write quorum has acknowledged, such as a put
    that replaced an earlier copy. Fallbacks do not count. With too few seats the repeat is refused, because it could
    bring back what was deleted.
    """

    cdef object value
    cdef bytes context
    cdef uint8_t[16] write_id
    cdef Options options

    cdef tuple subject(self):
        return REMOVING if self.value is None else WRITING, self.key

    cdef bint met(self) noexcept:
        return Quorum.met(self)

    cdef bint may_spare(self) noexcept:
        return False

    cdef int count_own(self, Record record) except -1:
        Get.count_own(self, record)
        self.slots[self.place(self.table.me)].kept = False
        return 0

    cdef Deferred deferred(self):
        return later_put(self.key, self.value, self.context, self.write_id, &self.options, None)

    cdef int suspected(self, Peer who) except -1:
        return self.gone(who)

    cdef int conclude(self) except -1:
        cdef int64_t left_ms = (self.deadline_ns - self.table.now_ns) // 1_000_000
        self.finish()
        log_if_slow(self, self.client, self.arrived_ns, None)
        if self.deadline_ns:                    # 0 if this node's record was enough: then no time has passed
            self.options.timeout_ms = <int>max(1, left_ms)
        if self.round < self.table.replica.round:
            self.found = None                   # read before an agreed round: the put asks again
        return self.table.coordinate_put(
            self.client, self.client_id, self.key, position_in(self.table, self.key), self.value, self.context,
            self.write_id, &self.options, self.found,
        )

    cdef int expired(self) except -1:
        if self.table.now_ns + BUCKET_NS < self.deadline_ns:     # this node's disk is slow: ask the other replicas
            return 0 if self.spread else self.ask_all()
        return self.refuse(
            "timeout", "the key's replicas did not report the outcome of the write in time",
            {"needed": self.need, "answered": self.seats(primaries=False, pending=False, synced=False)},
        )


cdef int inquire(
    RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, object value, bytes context,
    const uint8_t *write_id, const Options *options,
) except -1:
    """Ask other nodes about the earlier copies of a repeated put; the put begins after that. Returns 1."""
    cdef Inquiry inquiry = Inquiry.__new__(Inquiry)
    inquiry.value = value
    inquiry.context = context
    memcpy(inquiry.write_id, write_id, ID_SIZE)
    inquiry.options = options[0]
    inquiry.found = Record.__new__(Record)
    inquiry.round = table.replica.round
    try:
        inquiry.start(
            table, conn, id, key, position, overlapping(table.write_quorum, table.view.replicas), primaries=0,
            strict=True,
        )
        inquiry.begin(options.timeout_ms, None)
    except RequestError as error:
        conn.fail(id, error.code, str(error), error.details)
    return 1
