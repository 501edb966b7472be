"""See ``_ext/request/ballot.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.atomic cimport ChangeOutcome, Register
from dynafast._ext.data.change cimport Change
from dynafast._ext.data.record cimport Record
from dynafast._ext.request.counting cimport SeatMask
from dynafast._ext.request.quorum cimport Quorum
from dynafast._ext.request.table cimport Deferred, NodeOperation, RequestTable
from dynafast._ext.wire.connection cimport Connection


cdef class Ballot


cdef class OwnVote(NodeOperation):
    cdef Ballot ballot
    cdef SeatMask seats


cdef class Ballot(Quorum):
    cdef list records               # per slot the record that the node had; None: no response yet
    cdef uint64_t epoch             # the GC epoch under which this asks
    cdef uint64_t told_ballot       # the highest ballot for which a node has refused a lower one
    cdef uint64_t told_epoch        # the highest GC epoch that a node has reported
    cdef int64_t read_ns            # when the record last came from the disk
    cdef int open(self, RequestTable table, bytes object_key, int64_t deadline_ns) except -1
    cdef bint is_open(self) noexcept
    cdef int ask_others(self) except -1
    cdef OwnVote own_vote(self)
    cdef OwnVote prepare_vote(self, OwnVote vote)
    cdef bint majority(self, bint pending, bint same, uint64_t digest) noexcept
    cdef int heard(self, int place, SeatMask seats, Record record) except -1


cdef class ChangeRequest(NodeOperation):
    cdef Connection client          # None: nobody waits, but an ended value has to be deleted
    cdef uint64_t client_id
    cdef Change change
    cdef bint may_follow            # this node may relay it to another leader
    cdef bint over                  # it has had its response
    cdef ChangeOutcome outcome
    cdef Register register          # whose version and expiry the response reports
    cdef int64_t started_ns
    cdef NodeOperation awaited      # a read or an agreement; None: only for this node's store
    cdef list earlier               # the timeline of the read in one trip that came before; None: it was short
    cdef int deliver(self, Register register) except -1
    cdef int restart(self) except -1
    cdef bint end(self) except -1
    cdef int refuse(self, str code, str message) except -1
    cdef int refuse_as_agreed(self) except -1
    cdef int fail(self, str code, str message, dict details) except -1
    cdef int report(self, str code, str message, dict details) except -1
    cdef int give_up(self, str code, str message) except -1


cdef int put_result(Buffer out, object result, Register register, uint64_t now) except -1
cdef Deferred later_change(RequestTable table, Connection conn, uint64_t id, bytes object_key, Change change)


cdef inline bint is_first_read(Change change) noexcept:
    """Whether a request is a read whose response counts against limits: no retry, and not the start of an update."""
    return not (change.name or change.for_update or change.unanswered)
