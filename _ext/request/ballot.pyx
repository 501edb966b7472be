"""Atomic keys: the seats of a key's partition as voters, and the clients that wait for their decision."""

from dynafast.errors import RefusedError
from dynafast.protocol import ATOMIC_PREFIX

from cpython.bytes cimport PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport (
    ARRAY,
    Buffer,
    Cursor,
    decode_item,
    encode_item,
    put_head,
    put_uint,
    read_bool,
    read_null,
    read_uint,
)
from dynafast._ext.data.atomic cimport ChangeOutcome, Register
from dynafast._ext.data.change cimport READ, RUN, Change, is_tried
from dynafast._ext.data.record cimport Record, decode_record
from dynafast._ext.invariants cimport violated
from dynafast._ext.request.activity cimport BACKPRESSURE, DISK, FSYNC, Cause, waited
from dynafast._ext.request.counting cimport (
    ANY_SEAT,
    SeatMask,
    Votes,
    add_vote,
    begin_votes,
    count_votes,
    reaches,
)
from dynafast._ext.request.messages cimport DIRECT_MAX
from dynafast._ext.request.quorum cimport ASKED, DONE, FAILED, Quorum, Slot
from dynafast._ext.request.table cimport (
    ATOMIC_CHANGING,
    ATOMIC_READING,
    Deferred,
    NodeOperation,
    RequestTable,
    check_synced,
    log_if_slow,
)
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport ERROR, FETCHED, STORED, Connection
from dynafast._ext.wire.gate cimport COUNTED_SIZE, charge_response


cdef class Ballot(Quorum):
    """Asks all voting seats of a key. Each response has the voter's record. A majority on distinct hosts decides.

    Fallbacks and copies without a seat have no vote. While fewer hosts than a majority serve the partition, all of its
    seats must answer.

    A ballot serves once. When it has finished, no response, timer or sync reaches it.
    """

    cdef int open(self, RequestTable table, bytes object_key, int64_t deadline_ns) except -1:
        """Begin to ask: fill in the seats. Raises RefusedError if this node serves none of them itself."""
        if self.table is not None:
            violated("a ballot would be used twice")
        self.table = table
        self.object_key = object_key
        self.key = object_key[8:]
        self.partition = table.replica.partition_of(object_key)
        if table.voters.mine(self.partition) == 0:
            raise RefusedError("this node serves no voting seat of the key's partition", code="no-seat")
        self.view = table.voters
        self.enter_holders()
        self.wanted = self.view.quorums.seats_to_agree(self.hosts)
        self.need = self.view.quorums.hosts_to_agree(self.hosts)
        self.records = [None] * self.count
        return table.enlist_until(self, deadline_ns)

    cdef bint is_open(self) noexcept:
        return self.table.pending.has(self)

    cdef bint majority(self, bint pending, bint same, uint64_t digest) noexcept:
        """Whether the answers are a majority.

        Args:
            pending: include those that may still come.
            same: of the answers, count only those whose record has *digest*.
        """
        cdef Votes votes
        cdef Slot *slot
        cdef int i
        begin_votes(&votes)
        for i in range(self.count):
            slot = &self.slots[i]
            if slot.state == DONE and (not same or slot.digest == digest):
                add_vote(&votes, slot.host, slot.stated)
            elif slot.state == ASKED and pending:
                add_vote(&votes, slot.host, slot.expected)
        return reaches(count_votes(&votes), self.wanted, self.need)

    cdef int heard(self, int place, SeatMask seats, Record record) except -1:
        """Count an answer: *record* is what the node had; None: nothing, or it does not matter."""
        cdef Slot *slot = &self.slots[place]
        seats &= self.scope
        if slot.state == ASKED:
            slot.state = DONE if seats else FAILED
            slot.done_ns = self.table.now_ns
            slot.stated = seats
            slot.digest = record.hash() if record is not None and record.entry_count else 0
            self.records[place] = record
            return self.check_quorum()
        return 0

    cdef list timeline(self, bint failed):
        return [waited(DISK, self.read_ns), *self.quorum_timeline(failed)]

    cdef Cause own_work(self) noexcept:
        return DISK if self.object_key in self.table.backlog.reads else FSYNC

    cdef int ask_others(self) except -1:
        return 0

    cdef OwnVote own_vote(self):
        """Return the vote of this node. It has yet to be given its record, and must wait for a sync."""
        return self.prepare_vote(OwnVote.__new__(OwnVote))

    cdef OwnVote prepare_vote(self, OwnVote vote):
        vote.table = self.table
        vote.ballot = self
        vote.seats = self.table.voters.mine(self.partition)
        vote.object_key = self.object_key
        return vote

    cdef int ask_fallback(self, int place) except -1:
        return 0                            # nobody can vote for another node

    cdef int suspected(self, Peer who) except -1:
        return self.gone(who)

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        cdef uint64_t seats = 0, number = 0
        cdef bint same = False
        cdef Record record = None
        cdef int place = self.place(who)
        if place < 0 or self.slots[place].state != ASKED:
            return 0
        if op == ERROR:
            message = decode_item(body.at, body.end - body.at)
            details = message[4] if len(message) == 5 and isinstance(message[4], dict) else {}
            ballot, epoch = details.get("ballot"), details.get("round")
            if isinstance(ballot, int) and 0 < ballot < 2**63:
                self.told_ballot = max(self.told_ballot, <uint64_t>ballot)
            if isinstance(epoch, int) and 0 < epoch < 2**63:
                self.told_epoch = max(self.told_epoch, <uint64_t>epoch)
            return self.fail(place)
        if op not in (FETCHED, STORED) or not (read_uint(rest, &seats) and seats <= ANY_SEAT):
            return self.fail(place)
        if not read_uint(rest, &number):
            return self.fail(place)
        who.answered(self.table.now_ns - self.slots[place].sent_ns)
        if op == STORED or read_null(rest):
            record = None
        elif read_bool(rest, &same):
            record = self.records[self.place(self.table.me)]
            if record is None:
                return self.fail(place)     # this node has told of none
        else:
            record = decode_record(PyBytes_FromStringAndSize(<const char *>rest.at, rest.end - rest.at))
        return self.heard(place, <SeatMask>seats, record)


cdef class OwnVote(NodeOperation):
    """The vote of the coordinator's own node. It counts once a sync covers the record."""

    cdef int accepted(self) except -1:
        if self.ballot.is_open():
            self.ballot.ask_others()
            return self.table.commits.await_sync(self)
        return 0

    cdef int rejected(self, object error) except -1:
        if self.ballot.is_open():           # the other seats may be enough
            self.ballot.ask_others()
            return self.ballot.fail(self.ballot.place(self.table.me))
        return 0

    cdef int covered(self) except -1:
        check_synced(self)
        if self.ballot.is_open():
            return self.ballot.heard(self.ballot.place(self.table.me), self.seats, self.held)
        return 0


cdef class ChangeRequest(NodeOperation):
    """A client that waits for the outcome of its change, or of its read."""

    cdef int deliver(self, Register register) except -1:
        """Respond with the result, and with the version and the expiry that *register* has."""
        cdef Py_ssize_t size
        cdef uint64_t time
        if self.outcome.code is not None:
            return self.refuse_as_agreed()
        _log_if_slow(self, None)
        if self.end() and not self.client.lost:
            self.table.stats.sample(self.table.now_ns - self.started_ns)
            self.table.stats.note(self.client, ATOMIC_CHANGING if self.change.name else ATOMIC_READING, self.started_ns)
            self.register = register
            size = 0 if register.value is None else PyBytes_GET_SIZE(register.value)
            if size >= COUNTED_SIZE and is_first_read(self.change):
                charge_response(self.client, self.object_key[8:], 0, size)
            if self.change.action == RUN:   # the connection of a redis client takes the replies as they are
                time = self.table.clock.now()
                self.client.ran(self.client_id, self.outcome.result, register.version, register.end, time)
            else:
                self.client.changed(self.client_id, self, self.change.action == READ and size >= DIRECT_MAX)
        return 0

    cdef tuple subject(self):
        return ATOMIC_CHANGING if self.change.name else ATOMIC_READING, self.object_key[8:]

    cdef list timeline(self, bint failed):
        if self.awaited is None:
            return [waited(FSYNC if self.change.name else BACKPRESSURE, self.table.now_ns)]
        return [*(self.earlier or ()), *self.awaited.timeline(False)]     # a conflict has its majority too

    cdef int fields(self, Buffer out) except -1:
        result = self.register.value if self.change.action == READ else self.outcome.result
        return put_result(out, result, self.register, self.table.clock.now())

    cdef int restart(self) except -1:
        """End this request without a response, and start its change again, so that it can go to another node."""
        cdef Deferred later = later_change(self.table, self.client, self.client_id, self.object_key, self.change)
        later.memory, later.arrived_ns = self.memory, self.started_ns
        self.end()
        return later.start()

    cdef bint end(self) except -1:
        """End the request; return whether somebody waits for a response."""
        cdef bint first = not self.over
        self.over = True
        self.awaited = None
        self.table.pending.remove(self)
        return first and self.client is not None

    cdef int refuse(self, str code, str message) except -1:
        """Respond with an error because there was no agreement."""
        details = {"time": self.table.clock.now()}
        if code in ("unavailable", "uncertain"):
            details = self.table.voters.explain(self.table.replica.partition_of(self.object_key), details)
        return self.fail(code, message, details)

    cdef int refuse_as_agreed(self) except -1:
        """Respond with the error of the outcome, and with the time under which the client may send the change again."""
        cdef ChangeOutcome outcome = self.outcome
        cdef Register register = outcome.register
        details = {"time": self.table.clock.now()}
        if outcome.code == "late":          # the epoch and the versions of the key may be ahead of the clock
            details["time"] = max(details["time"], self.table.replica.epoch, register.latest())
        elif outcome.code == "uncertain":
            if outcome.result is not None:
                details["listed"] = [*outcome.result, register.version, register.end]
            if outcome.result is not None or not is_tried(self.change):
                details["skipped"] = True
        return self.fail(outcome.code, _PROBLEMS[outcome.code], details)

    cdef int fail(self, str code, str message, dict details) except -1:
        _log_if_slow(self, code)
        return self.report(code, message, details) if self.end() else 0

    cdef int report(self, str code, str message, dict details) except -1:
        self.client.fail(self.client_id, code, message, details)
        return 0

    cdef int give_up(self, str code, str message) except -1:
        """Respond with an error after which nothing was done, or say that nobody knows."""
        if is_tried(self.change):
            return self.refuse("uncertain", f"the change may or may not have been applied: {message}")
        return self.refuse(code, message)

    cdef int expired(self) except -1:
        return self.give_up("unavailable", "a majority of the replicas did not agree in time")


cdef class DeferredAtomic(Deferred):
    """A read or a change of an atomic key, from a client or relayed by another node."""

    cdef Change change

    cdef tuple subject(self):
        return ATOMIC_CHANGING if self.change.name else ATOMIC_READING, self.object_key[8:]

    cdef int begin(self) except -1:
        return self.table.begin_change(self.conn, self.id, self.key, self.change)


cdef int put_result(Buffer out, object result, Register register, uint64_t now) except -1:
    """Encode the response to a change or a read, after which the key has the state *register*."""
    put_head(out, ARRAY, 4)
    encode_item(out, result, 0)
    put_uint(out, register.version)
    put_uint(out, register.end)
    return put_uint(out, now)


cdef Deferred later_change(RequestTable table, Connection conn, uint64_t id, bytes object_key, Change change):
    """Return a request that starts *change* again."""
    cdef DeferredAtomic later = DeferredAtomic.__new__(DeferredAtomic)
    later.change = change
    later.bind(table, conn, id, object_key[8 + len(ATOMIC_PREFIX):], object_key)
    return later


cdef inline int _log_if_slow(ChangeRequest request, str error) except -1:
    if request.over or request.client is None:
        return 0
    return log_if_slow(request, request.client, request.started_ns, error)


_PROBLEMS = {
    "conflict": "the key has another version: read it again",
    "fenced": "a change with a higher fencing token has already been applied",
    "not-a-number": "the value is not a 64-bit integer, or the result would overflow",
    "future-time": "the change's timestamp is too far in the future: nothing was done",
    "wrong-type": "the key holds another type of value: read hashes, sets, sorted sets and lists with a Redis client",
    "late": "the change was first sent too long ago to be retried safely: nothing was done",
    "uncertain": "this retry did nothing, and cannot tell what the first attempt did",
}
