"""What background tasks use of the request path: agreements about atomic keys, and the group commit."""

from dynafast._ext.data.atomic cimport Register
from dynafast._ext.data.change cimport READ, RUN, Change
from dynafast._ext.data.record cimport Local, Record, decode_record
from dynafast._ext.request.ballot cimport ChangeRequest
from dynafast._ext.request.coordinator cimport Coordinator
from dynafast._ext.request.table cimport Operation

__all__ = ["merge_records", "settle"]


def settle(Coordinator coordinator not None, bytes object_key not None, int timeout_ms, done, change=None):
    """Join the next agreement about a key. ``done(register)`` is called once; with None if there was no agreement.

    ``change(register, stamp)`` returns the state to agree on, given a new timestamp. It may be called several times.
    """
    cdef Settling request = Settling.__new__(Settling)
    request.done = done
    request.change = Change(READ) if change is None else Change(RUN, function=change)
    request.started_ns = coordinator.now_ns
    coordinator.enlist(request, timeout_ms)
    coordinator.proposer.agree(object_key, request)


cdef class Settling(ChangeRequest):
    """A request whose result goes to a function."""

    cdef object done

    cdef int deliver(self, Register register) except -1:
        if not self.over:
            self.end()
            self.done(register)
        return 0

    cdef int refuse(self, str code, str message) except -1:
        return self.deliver(None)


def merge_records(Coordinator coordinator not None, list rows not None):
    """Merge encoded records, ``[object key, record]`` with distinct keys, in few batches of the store.

    Raises:
        StoreError: some may not be stored. ValueError: one is malformed.
    """
    cdef list errors = []
    cdef Merging merging
    cdef Record held, record
    cdef Local local
    cdef bytes object_key
    coordinator.commits.commit()
    try:
        for object_key, encoded in rows:
            record = decode_record(<bytes?>encoded)
            held = coordinator.replica.load(object_key, &local)
            if coordinator.replica.was_reaped(object_key, record):
                continue
            if held.relation(record) & 1:
                continue
            merging = Merging.__new__(Merging)
            merging.errors = errors
            record = held.merged(record) if held.entry_count else record
            coordinator.commits.keep(object_key, held, record, &local, target=0)
            coordinator.commits.stage(merging)
            coordinator.commits.bound_staged()
    finally:
        coordinator.commits.commit()
    if errors:
        raise errors[0]


cdef class Merging(Operation):
    """A staged record of `merge_records`."""

    cdef list errors

    cdef int rejected(self, object error) except -1:
        self.errors.append(error)
        return 0
