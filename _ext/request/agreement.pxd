"""See ``_ext/request/agreement.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.data.atomic cimport ChangeOutcome, Register
from dynafast._ext.data.change cimport Change
from dynafast._ext.data.outcomes cimport OutcomeLog
from dynafast._ext.data.record cimport Record
from dynafast._ext.request.ballot cimport Ballot, ChangeRequest
from dynafast._ext.request.homes cimport Homes
from dynafast._ext.request.table cimport RequestTable


cdef class Proposer:
    cdef RequestTable table
    cdef Homes homes
    cdef dict agreements            # object key -> `Agreement`, for atomic keys
    cdef dict logs                  # object key -> `OutcomeLog`, for the busy ones
    cdef dict unsettled             # object key -> when this node gave up a change of it, the oldest first
    cdef int64_t pruned_ns          # when idle logs were last dropped
    cdef int agree(self, bytes object_key, ChangeRequest request) except -1
    cdef bint is_changing(self, bytes object_key) except -1
    cdef bint leads(self, bytes object_key, Record own) except -1
    cdef bint allows_one_trip(self, Ballot ballot, Record own) except -1
    cdef bint follows(self, bytes object_key) except -1
    cdef int count_relayed(self, bytes object_key) except -1
    cdef int meet_rival(self, bytes key) except -1
    cdef int drop_idle_logs(self) except -1
    cdef int _forget_agreements(self) except -1


cdef Register readable(Record record, uint64_t now)
cdef Register apply_change(ChangeRequest request, Register register, uint64_t now, uint64_t epoch, OutcomeLog log)
cdef ChangeOutcome outcome_without_effect(Change change, Register register, uint64_t now, uint64_t epoch)
cdef bint release(Proposer proposer, bytes object_key) except -1
