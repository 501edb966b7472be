"""What the record of an atomic key holds. See ``_ext/data/atomic.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.data.change cimport Change
from dynafast._ext.data.record cimport Record


cpdef enum:
    PROMISED = 1                    # as an actor of the record's context: the ballot that the node has promised
    ACCEPTED = 2                    # the ballot of the state that the node has accepted
    STEPS = 256                     # ballots under one promise: itself, and those of the states accepted under it


cdef enum:
    CHANGE_SIZE = 24
    KEPT_MIN = 8                    # changes that a state lists for as long as any sender may retry them
    KEPT_MAX = 64                   # changes that it lists while they are younger than KEPT_MS
    KEPT_MS = 5000                  # for so long, a change's client or leader may retry it


cdef class Register


cdef class ChangeOutcome:
    cdef readonly Register register # after the change
    cdef readonly object result
    cdef readonly str code          # of an error; None: it is done


cdef class Register:
    cdef readonly bytes value       # None: there is none
    cdef readonly bint collection   # whether `value` is an encoded hash, set, sorted set or list
    cdef readonly uint64_t end      # hybrid time at which the value ends; 0: never
    cdef readonly uint64_t version  # hybrid time of the last change; later than that of any change before
    cdef readonly uint64_t forgotten    # `version` after the last change that `changes` does not list any more
    cdef readonly uint64_t fence    # the highest one that came with a change
    cdef bytes listed               # `changes`, 24 bytes each
    cpdef bint is_over(self, uint64_t now) noexcept
    cdef Register with_value(self, bytes value, uint64_t end, uint64_t stamp)
    cdef Register ended(self, uint64_t now, uint64_t stamp)
    cdef uint64_t newest(self) noexcept
    cdef uint64_t latest(self) noexcept
    cdef Register noted(self, Change change, uint64_t time, int64_t result)
    cdef ChangeOutcome apply(self, Change change, uint64_t now, uint64_t floor)
    cdef ChangeOutcome _done(self, Register held, Change change, uint64_t now, uint64_t stamp)
    cdef ChangeOutcome _run(self, Register held, Change change, uint64_t now, uint64_t stamp)
    cpdef bytes encode(self)


cdef ChangeOutcome listed_outcome(Register held, Change change, uint64_t time, int64_t result)
cdef list unpack_replies(int64_t mark)
cdef bint is_atomic(bytes object_key) noexcept
cdef uint64_t promised(Record record) noexcept
cdef uint64_t accepted(Record record) noexcept
cdef uint64_t promise_of(uint64_t ballot) noexcept
cpdef bint is_decided(Record record) noexcept
cpdef bint is_fenced_tombstone(bytes object_key, Record record) noexcept
cdef Record with_promise(Record record, uint64_t ballot)
cdef Record with_register(Register register, uint64_t ballot, uint64_t now)
cpdef Register register_of(Record record)
