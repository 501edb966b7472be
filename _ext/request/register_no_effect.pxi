# Part of register.pyx: a change without effect is a read. Examples are a DEL of a missing key, and a SET NX that fails.
#
# An agreement would accept the state again as it is, and keep no trace of the change. So a read of that state gives the
# same response, without a write. This node's own record only says whether that is worth trying: it may be out of date.

from dynafast.protocol.limits import COLLECTION_MAX

from dynafast._ext.data.change cimport ADD, RUN, SET
from dynafast._ext.data.values cimport is_blind
from dynafast._ext.request.agreement cimport outcome_without_effect

# A change that turns out to have an effect runs twice, so it is tried only on a state of up to so many bytes. That
# covers the largest collection with its list of changes.
cdef Py_ssize_t _TRIED_MAX = COLLECTION_MAX + LARGE


cdef bint _always_writes(Change change) except -1:
    """Whether a change has an effect on any state, unless it fails."""
    if change.bound or change.fence:
        return False
    if change.action != RUN:
        return change.action == SET or change.action == ADD
    try:
        return is_blind(change.argument[0])
    except RequestError:
        return False


cdef bint _begins_as_read(Proposer proposer, ChangeRequest request) except -1:
    """Whether a change does nothing to this node's record, or that record has yet to be read from the disk."""
    cdef RequestTable table = proposer.table
    cdef uint64_t now = table.clock.now()
    cdef Register register
    cdef Record own
    cdef Local local
    if request.change.unanswered or proposer.is_changing(request.object_key) or _always_writes(request.change):
        return False
    try:
        own = table.peek(request.object_key, &local)
    except StoreError:
        return False
    if own is None:
        return True
    register = readable(own, now) if own.value_bytes() <= _TRIED_MAX else None
    if register is None:
        return False
    return outcome_without_effect(request.change, register, now, table.replica.epoch) is not None
