"""Stops a node that is about to store or acknowledge something wrong. docs/internals/invariants.md lists the checks."""

from dynafast.errors import InvariantViolation

cdef bint _enforced = True


cdef int violated(str what) except -1:
    """Report a state that only a bug can cause. No message of a client or a peer may lead here."""
    if _enforced:
        raise InvariantViolation(what)
    return 0


def enforce(bint on):
    """Turn the checks on or off in this process, and return the previous setting.

    Only the simulator turns them off, so that an injected bug gets far enough to test the simulator's own checks.
    """
    global _enforced
    previous, _enforced = _enforced, on
    return previous
