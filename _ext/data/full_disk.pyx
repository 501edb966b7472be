"""Votes about expired atomic values on a full disk.

Such a value can be neither read nor deleted without an agreement, and each vote is a write. So a vote that leaves no
value behind may use the store's reserve.

A promise is part of the record, and normally rewrites the value with it. That would soon use up the reserve. On a full
disk, the promise for an expired value is therefore *lean*: it stores the state without the value, under the same
accepted ballot. Nobody reads that state directly, since it lies below a promise. Only a leader can pick it up, and
then proposes what it would have proposed by itself: the accepted state, followed by its expiry. A renewal that other
seats have accepted has a higher ballot, and still wins.

Such a record is no tombstone yet, since nothing was agreed. Its mark is a state whose version is later than the time
of its dot, which no accepted state has.
"""

from dynafast.storage.interface import Batch, Family

from dynafast._ext.checksum cimport SEAL_BYTES
from dynafast._ext.data.atomic cimport (
    STEPS,
    Register,
    accepted,
    is_atomic,
    promised,
    register_of,
    with_promise,
    with_register,
)
from dynafast._ext.data.record cimport Local, load_stored, stored_bytes

__all__ = ["without_expired_value"]


cdef bint is_garbage(Record record, Clock clock) noexcept:
    """Whether an atomic key has a record, but surely no value that is still valid."""
    return record.entry_count > 0 and clock.verified and record.expiry() <= clock.now()


cdef Record with_lean_promise(Record held, uint64_t ballot, Clock clock):
    """Return *held* with a promise, and without its value if that has expired both here and for the leader."""
    cdef Register register = register_of(held)
    if not (is_garbage(held, clock) and register.is_over(ballot)):
        return with_promise(held, ballot)
    return _lean_promise(held, register, ballot)


cdef Record _lean_promise(Record held, Register register, uint64_t ballot):
    """Return *held*, whose state is *register*, with a promise and without its value. That must have expired."""
    cdef Record lean = with_register(register.with_value(None, 0, held.dots[0].time + 1), accepted(held), register.end)
    lean.dots[0].time = held.dots[0].time   # all copies of a dot have the same time
    return with_promise(lean, ballot)


def without_expired_value(bytes object_key not None, bytes stored not None, uint64_t time, uint64_t epoch):
    """Return a *stored* record with a lean promise, for which nobody has asked. Raises CorruptRecordError.

    Return None unless it has an atomic value that expires by the timestamp *time*, and is no newer than *epoch*.
    """
    cdef Local local
    cdef Record held
    cdef Register register
    if not is_atomic(object_key):
        return None
    held = load_stored(stored, &local)
    register = register_of(held)
    if not register.is_over(time) or held.dots[0].time > epoch:
        return None
    return stored_bytes(_lean_promise(held, register, promised(held) + STEPS), &local)


cdef int commit_from_reserve(Replica replica, bint can_wait) except -1:
    """Have the store accept the staged writes even if it is full, or else undo them and raise StoreError.

    All of them must be the caller's own. *can_wait*: see `Batch`.
    """
    cdef list keys = list(replica.staged)
    store = replica.disk
    try:
        if store.full and keys:
            writes = [(Family.OBJECTS, key, sealed[SEAL_BYTES:]) for key, sealed in replica.staged.items()]
            replica.staged.clear()
            store.write(Batch(writes, frees_space=True, can_wait=can_wait))
        else:
            store.commit()
    except BaseException:
        store.journal.refused()
        for key in keys:
            replica.undo(key)
        raise
    return 0
