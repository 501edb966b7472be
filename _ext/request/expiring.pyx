"""Agreements on the expiry of a page of atomic values, at the leader and at the seats.

These are the two phases of Paxos, for all keys of the page under one ballot (`dynafast.core.gc.atomic_expiry`).
A seat does not return its state. It promises only if it has the one that the leader has, so the leader knows it.

The store must have no staged writes. May not: check the GC epoch, send a message, or wait for a sync.
"""

from dynafast.errors import CorruptRecordError

from libc.stdint cimport uint8_t, uint64_t

cimport cython

from dynafast._ext.codec cimport Buffer, put_raw, store_be
from dynafast._ext.data.atomic cimport (
    STEPS,
    Register,
    accepted,
    is_atomic,
    promise_of,
    register_of,
    with_register,
)
from dynafast._ext.data.full_disk cimport commit_from_reserve, with_lean_promise
from dynafast._ext.data.reaping cimport has_atomic_value, look_up, number_at
from dynafast._ext.data.record cimport Local, Record, decode_record, put_record
from dynafast._ext.request.acceptor cimport is_proposal, may_promise, vote
from dynafast._ext.request.agreement cimport release
from dynafast._ext.request.coordinator cimport Coordinator
from dynafast._ext.request.counting cimport SeatMask, seats_to_wire

__all__ = ["Proposal", "accept", "promise"]


cdef inline SeatMask _seats(Coordinator coordinator, bytes key) noexcept:
    return coordinator.voters.mine(coordinator.replica.partition_of(key)) if is_atomic(key) else 0


cdef Record _load(Coordinator coordinator, bytes key, Local *local):
    """Return the record with which this node votes on a key; None if it has no vote, or no record."""
    try:
        return look_up(coordinator.replica, key, local) if _seats(coordinator, key) else None
    except CorruptRecordError:
        return None


@cython.final
cdef class Proposal:
    """What a leader with a verified clock proposes for those of *keys* whose value has expired. Raises StoreError.

    If the leader is *alone*, its own vote is a majority. Then it accepts each proposal at once, in a single write.

    Attributes:
        ballot: the promise to ask for. epoch: the GC epoch that goes with it.
        keys: the keys to agree on; and for each of them:
        states: the ballot of the state that has expired, in 8 bytes each.
        records: the encoded record without the value.
        contested: the keys that need an agreement of their own, because of another one.
    """

    cdef readonly uint64_t ballot, epoch
    cdef readonly list keys, records, contested
    cdef readonly bytes states

    def __init__(self, Coordinator coordinator not None, list keys not None, *, bint alone):
        cdef uint64_t now = coordinator.clock.now()
        cdef Buffer out = Buffer(), states = Buffer()
        cdef uint8_t[8] state
        cdef Record held, record
        cdef Local local
        self.epoch = coordinator.replica.epoch
        self.ballot = promise_of(max(now, self.epoch)) + STEPS
        self.keys, self.records, self.contested = [], [], []
        try:
            for key in keys:
                held = _load(coordinator, key, &local)
                if held is None or (record := self.without_value(key, held, now)) is None:
                    continue
                if not (may_promise(held, self.ballot) and release(coordinator.proposer, key)):
                    self.contested.append(key)
                elif alone:                 # accepting implies the promise
                    coordinator.replica.keep(key, held, vote(held, self.ballot + 1, record), &local, 0, True)
                else:
                    store_be(state, accepted(held), 8)
                    put_raw(states, <const char *>state, 8)
                    put_record(out, record)
                    self.keys.append(key)
                    self.records.append(out.take())
        finally:
            commit_from_reserve(coordinator.replica, can_wait=True)
        self.states = states.take()

    cdef Record without_value(self, bytes key, Record held, uint64_t now):
        """Return the record that follows *held*; None unless its value has expired by the timestamp *now*."""
        cdef Register register
        if held.expiry() > now or not has_atomic_value(key, held):
            return None
        try:
            register = register_of(held)
        except CorruptRecordError:
            return None
        return with_register(register.with_value(None, 0, max(now, self.epoch + 1)), self.ballot + 1, now)


def promise(Coordinator coordinator not None, list keys not None, uint64_t ballot, bytes states not None):
    """Promise *ballot* where this node has accepted the given state. Raises StoreError, ValueError.

    Returns for each key the seats with which this node has voted, or 0.
    """
    cdef list seats = [0] * len(keys)
    cdef bint is_full = coordinator.replica.disk.full
    cdef Record held, record
    cdef Local local
    cdef Py_ssize_t i
    if ballot % STEPS or ballot >> 63:
        raise ValueError("the ballot is no promise")
    coordinator.clock.observe(ballot)
    try:
        for i, key in enumerate(keys):
            if (held := _load(coordinator, key, &local)) is None:
                continue
            record = vote(held, ballot, None)
            if record is None or accepted(held) != number_at(states, i):
                continue
            if is_full:
                record = with_lean_promise(held, ballot, coordinator.clock)
            coordinator.replica.keep(key, held, record, &local, 0, True)
            seats[i] = _seats(coordinator, key)
    finally:
        commit_from_reserve(coordinator.replica, can_wait=True)
    return seats_to_wire(seats, coordinator.view.replicas)


def accept(Coordinator coordinator not None, list keys not None, list records not None):
    """Accept encoded *records* without a value, one for each key. Otherwise as `promise`."""
    cdef list seats = [0] * len(keys)
    cdef Record held, record, voted
    cdef Local local
    cdef Py_ssize_t i
    if len(records) != len(keys) or not all(isinstance(encoded, bytes) for encoded in records):
        raise ValueError("each key must have an encoded record")
    try:
        for i, key in enumerate(keys):
            record = decode_record(records[i])
            if not is_proposal(record) or accepted(record) >> 63 or has_atomic_value(key, record):
                raise ValueError("a record must propose a state without a value")
            if (held := _load(coordinator, key, &local)) is None:
                continue
            voted = vote(held, accepted(record), record)
            if voted is None:
                continue
            if voted is not held:
                coordinator.replica.keep(key, held, voted, &local, 0, True)
            seats[i] = _seats(coordinator, key)
    finally:
        commit_from_reserve(coordinator.replica, can_wait=False)
    return seats_to_wire(seats, coordinator.view.replicas)
