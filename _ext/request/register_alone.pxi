# Part of register.pyx: shortcuts for a node that has all seats of a partition, so that its record is the key's state.
#
# They do what an `AtomicRead` or an `Agreement` would do there, without the bookkeeping of a ballot. Whatever has to
# wait for memory or for other requests on the key is left to those.

from dynafast._ext.data.atomic cimport STEPS, accepted, is_decided, promise_of, promised, register_of, with_register
from dynafast._ext.invariants cimport violated
from dynafast._ext.request.acceptor cimport vote
from dynafast._ext.request.activity cimport DISK, waited
from dynafast._ext.request.agreement cimport apply_change, release
from dynafast._ext.wire.gate cimport COUNTED_SIZE, charge_response


cdef inline bint _is_alone(RequestTable table, Py_ssize_t partition) except -1:
    return count_bits(table.view.mine(partition)) >= table.view.replicas and len(table.view.holders[partition]) == 1


cdef inline bint _is_unsynced(RequestTable table, bytes object_key) except -1:
    return table.replica.unsynced and object_key in table.replica.unsynced


cdef class LoneReader(Outcome):
    """Serves reads from the record cache, without a request. A read that it cannot serve has not been counted."""

    def __init__(self, Proposer proposer not None):
        self.proposer = proposer

    cdef Register state(self, bytes key):
        """Return the state of a key if a client may be shown it now; None if that takes a request."""
        cdef RequestTable table = self.proposer.table
        cdef bytes object_key = locate_key(table, _ATOMIC, key, PyBytes_GET_SIZE(key))
        cdef Py_ssize_t partition = table.view.locate(leading_position(object_key))
        cdef Record held
        if not _is_alone(table, partition) or table.voters.mine(partition) == 0:
            return None
        if self.proposer.unsettled and object_key in self.proposer.unsettled:
            return None
        # A staged write is unsynced too, so the store has accepted whatever passes.
        if _is_unsynced(table, object_key) or table.awaits_record(object_key):
            return None
        held = table.replica.lend(object_key, partition)
        return None if held is None else readable(held, table.clock.now())

    cdef int count(self, Connection conn, bytes key, Register state) except -1:
        """Count a read that gets *state* as its response."""
        cdef RequestTable table = self.proposer.table
        reached("read-needs-no-request")
        table.stats.sample(0)
        table.stats.note(conn, ATOMIC_READING, table.now_ns)
        if state.value is not None and PyBytes_GET_SIZE(state.value) >= COUNTED_SIZE:
            charge_response(conn, _ATOMIC + key, 0, PyBytes_GET_SIZE(state.value))
        return 0

    cdef bint responds(self, Connection conn, uint64_t id, bytes key, Change change) except -1:
        """Respond to the first copy of a plain READ if that needs no request; return whether it has its response."""
        cdef RequestTable table = self.proposer.table
        cdef Register state
        if change.settles or not is_first_read(change):
            return False
        table.clock.observe(change.sent)
        state = self.state(key)
        if state is None or state.apply(change, table.clock.now(), floor=0).code is not None:
            return False
        if not conn.lost:
            self.count(conn, key, state)
            self.shown = state
            conn.changed(id, self, large=False)
        return True

    cdef int fields(self, Buffer out) except -1:
        return put_result(out, self.shown.value, self.shown, self.proposer.table.clock.now())


cdef class LoneRequest(LocalAttempt):
    """A read or a change that waits for the store by itself, in the place of the node's own vote.

    The methods that return a bool do nothing and return False if the request needs a ballot after all.
    """

    cdef bint awaits_record
    cdef int64_t read_ns            # when its record came from the disk; 0: it has not

    cdef bint begin(self) except -1:
        """Changes of a key that is being written are left to an agreement, which combines them into one write."""
        cdef RequestTable table = self.table
        cdef Local local
        cdef Record held
        cdef bint unsynced = _is_unsynced(table, self.object_key)
        if unsynced or (self.change.name and not release(self.proposer, self.object_key)):
            return False
        try:
            held = table.borrow(self.object_key, &local)
            if held is None:
                return self.await_record()
        except StoreError:
            return False
        return self.write(held, &local) if self.change.name else self.read(held)

    cdef bint await_record(self) except -1:
        """Raises StoreBusyError if too many requests wait for the disk."""
        self.table.backlog.check_deferred(0)
        self.awaits_record = True
        if not self.table.pending.has(self):
            self.table.enlist_until(self, self.deadline_ns)
        self.table.backlog.await_read(self)
        return True

    cdef int arrived(self, object error) except -1:
        cdef RequestTable table = self.table
        self.awaits_record, self.read_ns = False, table.now_ns
        if not self.change.name:
            table.pending.remove(self)      # a read has a deadline of its own only while it waits
        if error is None and _is_alone(table, table.replica.partition_of(self.object_key)):
            if self.begin():
                return 0
        return _ask_seats(self.proposer, self, self.read_ns)

    cdef bint read(self, Record held) except -1:
        """Respond at once."""
        cdef uint64_t now = self.table.clock.now()
        cdef Register register = None if held.value_bytes() >= LARGE else readable(held, now)
        if register is None:
            return False
        self.outcome = register.apply(self.change, now, floor=0)
        self.deliver(register)
        return True

    cdef bint write(self, Record held, Local *local) except -1:
        """Stage the record with the change, under a ballot of its own. Without an effect, respond at once."""
        cdef RequestTable table = self.table
        cdef Record written
        cdef Register register, after
        cdef uint64_t now, ballot, epoch = table.replica.epoch
        try:
            register = register_of(held)
            now = table.clock.tick()
        except StoreError:
            return False
        if register.is_over(now) and not table.clock.verified:
            return False
        ballot = promise_of(max(now, promised(held), accepted(held), epoch)) + STEPS + 1
        if ballot <= max(promised(held), accepted(held)):   # the ballots have overflowed
            return False
        # A native client may send its change again. A Redis client cannot, since only this node knows the write id.
        self.change.is_last_try = self.change.is_own and not self.client.fails_over
        after = apply_change(self, register.ended(now, max(now, epoch + 1)), now, epoch, None)
        if after is register and is_decided(held):
            self.deliver(register)
            return True
        written = vote(held, ballot, with_register(after, ballot, now))
        if written is None:
            return violated("a node with all seats has outbid itself")
        try:
            table.commits.keep(self.object_key, held, written, local, target=0)
        except StoreError as error:
            self.rejected(error)
            return True
        table.commits.stage(self)
        table.commits.bound_staged()
        return True

    cdef int accepted(self) except -1:
        return self.table.commits.await_sync(self)

    cdef int rejected(self, object error) except -1:
        self.change.retract_copy(THIS_NODE)
        self.change.is_last_try = False
        return self.refuse("unavailable", f"the only replica cannot write: {error}")

    cdef int covered(self) except -1:
        check_synced(self)
        return self.deliver(self.outcome.register)

    cdef list timeline(self, bint failed):
        cdef int64_t read_ns = self.table.now_ns if self.awaits_record else self.read_ns
        return [waited(DISK, read_ns), *ChangeRequest.timeline(self, failed)]
