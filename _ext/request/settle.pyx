"""Reads or replaces the whole state of an atomic key by an agreement, for background tasks."""

from dynafast._ext.data.atomic cimport Register
from dynafast._ext.data.change cimport READ, RUN, Change
from dynafast._ext.request.ballot cimport ChangeRequest
from dynafast._ext.request.coordinator cimport Coordinator

__all__ = ["settle"]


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

    cdef int answer(self, Register register) except -1:
        if not self.over:
            self.end()
            self.done(register)
        return 0

    cdef int refuse(self, str code, str message) except -1:
        return self.answer(None)
