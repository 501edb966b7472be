"""Gets, from this node's own record to read repair."""

from contextlib import suppress

from dynafast.errors import RequestError, StoreError

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memset

from dynafast._ext.codec cimport Buffer, Cursor, put_uint, read_bool, read_null, read_uint
from dynafast._ext.data.record cimport Local, Record, close_context, decode_record
from dynafast._ext.request.deferred cimport Deferred
from dynafast._ext.request.messages cimport DIRECT_MAX, put_context, put_live, put_store, send_fetch
from dynafast._ext.request.operation cimport deadline_of, timeout_of
from dynafast._ext.request.pending cimport BUCKET_NS
from dynafast._ext.request.quorum cimport ASKED, DONE, FAILED, Quorum, Slot
from dynafast._ext.request.stats cimport READING
from dynafast._ext.request.table cimport RequestTable, breaks
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport FETCHED, LARGE, REPAIR, Connection, Options

cdef enum:
    READ_PATIENCE_NS = 50_000_000   # how long a get waits for this node's disk before it asks the other replicas
    LINGER_NS = 100_000_000         # how long an answered get waits for late answers, to repair those replicas too


cdef int coordinate_get(
    RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, const Options *options
) except -1:
    cdef Get get = Get.__new__(Get)
    get.newest = options.newest
    try:
        get.start(table, conn, id, key, position, options.need or table.read_quorum, options.primaries, options.strict)
        return get.begin(options.timeout_ms)
    except RequestError as error:
        conn.fail(id, error.code, str(error), error.details)
    return 0


cdef class Get(Quorum):
    """One get: merges the answers of R seats, then repairs stale replicas. Source: Dynamo, sections 4.5 and 5."""

    cdef int begin(self, int timeout_ms) except -1:
        """Count this node's own record, and ask the other replicas unless it is enough.

        Returns 1 if the get must first wait, for the disk or for room, else 0. If too many requests wait for the disk
        already, this node's record is left out; the other replicas may be enough.
        """
        cdef RequestTable table = self.table
        cdef int mine = self.place(table.me)
        cdef Local local
        cdef Record record
        cdef Py_ssize_t size
        self.found = Record.__new__(Record)
        self.round = table.replica.round
        if table.room is not None:
            self.room = table.room
        try:
            record = table.peek(self.object_key, &local)
            if record is None:
                table.backlog.check_deferred(0)
        except StoreError:
            self.slots[mine].state = FAILED  # an unreadable record is no answer, never "not found"
        else:
            if record is not None:
                size = record.value_bytes()
                if size >= LARGE:
                    self.deadline_ns = deadline_of(table.now_ns, timeout_ms)
                    if not self.takes(size):
                        return 1
                self.count_own(record)
                if self.met():
                    self.conclude_alone()
                    return 0
        self.check_reachable()
        table.enlist(self, timeout_ms)
        if self.slots[mine].state == ASKED:
            table.backlog.await_read(self)
            table.pending.remind(self, table.now_ns + READ_PATIENCE_NS)
            return 1
        self.ask_all()
        return 0

    cdef bint met(self) noexcept:
        # At least one seat must answer, because a fallback may know nothing of a key that all seats have. If no seat
        # can answer, versions from fallbacks are enough, but "not found" is not.
        if not Quorum.met(self):
            return False
        if self.seats(True, False, False):
            return True
        return self.found.entry_count > 0 and self.seats(True, True, False) == 0

    def lacking(self, bint asked):
        """See `Quorum`; if nothing else is lacking, it is the one seat that `met` needs."""
        return Quorum.lacking(self, asked) or self.short_of("primaries", 1, 1, asked, True, False)

    cdef int ask(self, int place) except -1:
        cdef Peer peer = <Peer>self.slots[place].peer
        if self.slots[place].state != ASKED or peer.me:
            return 0
        self.slots[place].sent_ns = self.table.now_ns
        return send_fetch(peer.link, self.rid, self.key, self.digest)

    cdef bint takes(self, Py_ssize_t size) except -1:
        """Whether there is room for a record of *size* bytes. If not, this ends, and starts again once there is."""
        cdef Deferred later
        if size < LARGE or self.replied:    # after the reply, a record is needed only for repair, and soon freed
            return True
        if self.table.admit(self, self.client, self.client_id, size + self.found.value_bytes()):
            return True
        later = self.deferred()
        later.arrived_ns = self.arrived_ns
        self.finish()
        later.bind(self.table, self.client, self.client_id, self.key, self.object_key)
        later.await_memory(size, timeout_of(self.deadline_ns, self.table.now_ns))
        return False

    cdef Deferred deferred(self):
        """Return a request that begins this one again."""
        cdef DeferredGet later = DeferredGet.__new__(DeferredGet)
        memset(&later.options, 0, sizeof(Options))
        later.options.need = self.wanted
        later.options.primaries = self.wanted_primaries
        later.options.strict = self.strict
        later.options.newest = self.newest
        return later

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        cdef uint64_t seats = 0, round = 0
        cdef bint same
        cdef Record theirs
        cdef Slot *slot
        cdef int place = self.place(who)
        if place < 0 or self.slots[place].state != ASKED:
            return 0
        slot = &self.slots[place]
        if op != FETCHED or not read_uint(rest, &seats) or seats > 0xFF or not read_uint(rest, &round):
            return self.fail(place)
        who.answered(self.table.now_ns - slot.sent_ns)
        if read_bool(rest, &same):
            slot.digest = self.digest
            if breaks(self.table, "same-is-now"):
                with suppress(StoreError):
                    self.found = self.table.replica.read(self.object_key) or Record.__new__(Record)
            elif self.asked_with is not None and self.asked_with is not self.found:
                self.found = self.found.merged(self.asked_with)
        elif not read_null(rest):
            if not self.takes(rest.end - rest.at):
                return 0
            theirs = decode_record(PyBytes_FromStringAndSize(<const char *>rest.at, rest.end - rest.at))
            slot.digest = theirs.hash()
            self.found = self.found.merged(theirs)
            if round < self.round:
                self.round = round
        slot.state = DONE
        slot.stated = <uint8_t>seats
        slot.kept = slot.target >= 0
        if seats == 0 and slot.target < 0:
            slot.state = FAILED             # it has no seat any more: its record is merged, its answer does not count
            self.reroute()
        return self.check_quorum()

    cdef int count_own(self, Record record) except -1:
        """Count this node's own record as its answer."""
        cdef Slot *slot = &self.slots[self.place(self.table.me)]
        slot.state = DONE
        slot.stated = self.table.view.mine(self.partition)
        slot.kept = slot.target >= 0
        if record.entry_count:
            self.digest = slot.digest = record.hash()
            self.asked_with = record
            self.found = self.found.merged(record) if self.found.entry_count else record
        return 0

    cdef int conclude_alone(self) except -1:
        """Answer with this node's own record, which is enough, and ask no other node."""
        cdef int i
        for i in range(self.count):
            if self.slots[i].state == ASKED:
                self.slots[i].state = FAILED
        return self.conclude()

    cdef int ask_all(self) except -1:
        cdef int i
        self.spread = True
        for i in range(self.count):
            self.ask(i)
        return 0

    cdef int arrived(self, object error) except -1:
        cdef Local local
        cdef Record record = None
        if error is None:
            try:
                record = self.table.peek(self.object_key, &local)
                if record is None:          # the key was written meanwhile, and its record has left the memory again
                    return self.table.backlog.await_read(self)
            except StoreError:
                pass
        if record is None:
            self.slots[self.place(self.table.me)].state = FAILED     # an unreadable record is never "not found"
        elif self.takes(record.value_bytes()):
            self.count_own(record)
        else:
            return 0
        if self.spread or self.hopeless():
            return self.check_quorum()
        if self.met():
            return self.conclude_alone()
        return self.ask_all()

    cdef int conclude(self) except -1:
        self.table.observe(self.found.newest())
        Quorum.conclude(self)
        if self.table.pending.has(self):
            self.table.pending.remind(self, self.table.now_ns + LINGER_NS)
        return 0

    cdef int reply(self) except -1:
        self.table.stats.note(self.client, READING, self.arrived_ns)
        return self.client.found(self.client_id, self, self.found.value_bytes() >= DIRECT_MAX)

    cdef Record versions(self):
        return self.found

    cdef bytes context(self):
        return close_context(self.found, self.key, self.table.seal) if self.found.entry_count else None

    cdef int fields(self, Buffer out) except -1:
        put_live(out, self.found, self.table.hybrid_now(), self.newest)
        put_context(out, self.found, self.key, self.table.seal)
        self.receipt(out)
        return put_uint(out, self.table.clock)

    cdef int settle(self) except -1:
        self.finish()
        return self.repair()

    cdef int repair(self) except -1:
        """Read repair, after the reply: send the merged record to the seats whose answer differs from it."""
        cdef RequestTable table = self.table
        cdef Peer peer
        cdef Buffer out = table.scratch
        cdef uint64_t digest, rid
        cdef int i
        if self.found.entry_count == 0 or table.replica.is_over(self.found):
            return 0
        if breaks(table, "skip-repair"):
            return 0
        if table.replica.was_reaped(self.object_key, self.found):
            return 0                        # an agreed round deleted the record; its leader tells the other replicas
        digest = self.found.hash()
        for i in range(self.count):
            if self.slots[i].state != DONE or not self.slots[i].stated or self.slots[i].digest == digest:
                continue
            peer = <Peer>self.slots[i].peer
            if peer.me:
                if self.round >= table.replica.round and table.view.mine(self.partition):
                    try:
                        table.replica.merge(self.object_key, self.found)
                    except StoreError:
                        pass                # a later get or anti-entropy repairs it
            elif peer.reachable():
                out.size = 0
                rid = table.pending.new_rid()   # no operation has this id, so the response is ignored
                put_store(out, rid, self.key, 0, REPAIR, self.round, self.found)
                peer.link.send_message(rid, out.data, out.size)
        return 0

    cdef int give_up(self) except -1:
        what, needed, could = self.lacking(True)
        return self.refuse(
            "unavailable", f"needed {needed} {what}, reachable {could}", {"needed": needed, "reachable": could},
        )

    cdef bint hopeless(self) noexcept:
        return Quorum.hopeless(self) or not self.waits()

    cdef int expired(self) except -1:
        if self.replied:
            return self.settle()
        if self.table.now_ns + BUCKET_NS < self.deadline_ns:     # this node's disk is slow: ask the other replicas
            return 0 if self.spread else self.ask_all()
        what, needed, have = self.lacking(False)
        return self.refuse(
            "timeout", f"needed {needed} {what}, {have} answered in time", {"needed": needed, "answered": have},
        )


cdef class DeferredGet(Deferred):
    """A get, from a client or relayed by another node."""

    cdef int begin(self) except -1:
        self.options.timeout_ms = timeout_of(self.deadline_ns, self.table.now_ns)
        return self.table.begin_get(self.conn, self.id, self.key, &self.options)
