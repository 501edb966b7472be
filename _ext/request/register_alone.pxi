# Part of register.pyx: shortcuts for a node that has all seats of a partition, so that its record is the key's state.
#
# They do what an `AtomicRead` or an `Agreement` would do there, without the bookkeeping of a ballot. Whatever has to
# wait for the disk, for memory or for other requests on the key is left to those.

from dynafast._ext.data.atomic cimport STEPS, accepted, promise_of, promised, register_of, with_register
from dynafast._ext.invariants cimport violated
from dynafast._ext.request.acceptor cimport vote
from dynafast._ext.request.agreement cimport apply_change, release


cdef inline bint _is_alone(RequestTable table, Py_ssize_t partition) except -1:
    if injected("alone-with-one-seat"): return True
    return count_bits(table.view.mine(partition)) >= table.view.replicas and len(table.view.holders[partition]) == 1


cdef inline bint _is_unsynced(RequestTable table, bytes object_key) except -1:
    return table.replica.unsynced and object_key in table.replica.unsynced


cdef bint _read_alone(RequestTable table, ChangeRequest request, bytes object_key) except -1:
    """Respond to a read at once, or return False."""
    cdef Local local
    cdef Record own
    cdef Register register
    cdef uint64_t now
    cdef bint unsynced = _is_unsynced(table, object_key)
    if injected("read-alone-unsynced"): unsynced = False
    if unsynced:
        return False
    try:
        own = table.peek(object_key, &local)
    except StoreError:
        return False
    if own is None or own.value_bytes() >= LARGE:
        return False
    now = table.clock.now()
    register = readable(own, now)
    if register is None:
        return False
    request.outcome = register.apply(request.change, now, floor=0)
    request.deliver(register)
    return True


cdef bint _change_alone(Proposer proposer, LoneChange request, bytes object_key) except -1:
    """Stage the record with a change, under a ballot of its own; or return False.

    Changes of a key that is being written are left to an agreement, which combines them into one write.
    """
    cdef RequestTable table = proposer.table
    cdef Local local
    cdef Record held, written
    cdef Register register
    cdef uint64_t now, ballot, epoch = table.replica.epoch
    if _is_unsynced(table, object_key) or not release(proposer, object_key):
        return False
    try:
        held = table.peek(object_key, &local)
        if held is None:
            return False
        register = register_of(held)
        now = table.clock.tick()
    except StoreError:
        return False
    if register.is_over(now) and not table.clock.verified:
        return False
    ballot = promise_of(max(now, promised(held), accepted(held), epoch)) + STEPS + 1
    if ballot <= max(promised(held), accepted(held)):   # the ballots have overflowed
        return False
    register = apply_change(request, register.ended(now, max(now, epoch + 1)), now, epoch, None)
    request.change.replies = None           # they are kept for a second try, and there is none
    written = vote(held, ballot, with_register(register, ballot, now))
    if written is None:
        return violated("a node with all seats has outbid itself")
    try:
        table.commits.keep(object_key, held, written, &local, target=0)
    except StoreError as error:
        request.rejected(error)
        return True
    table.commits.stage(request)
    table.commits.bound_staged()
    return True


cdef class LoneChange(ChangeRequest):
    """A change that may wait for the store by itself, in the place of the node's own vote."""

    cdef int accepted(self) except -1:
        if injected("change-alone-unsynced"): return self.covered()
        return self.table.commits.await_sync(self)

    cdef int rejected(self, object error) except -1:
        return self.refuse("unavailable", f"the only replica cannot write: {error}")

    cdef int covered(self) except -1:
        check_synced(self)
        return self.deliver(self.outcome.register)
