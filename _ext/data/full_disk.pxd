"""See ``_ext/data/full_disk.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.clock cimport Clock
from dynafast._ext.data.record cimport Record
from dynafast._ext.data.replica cimport Replica


cdef bint is_garbage(Record record, Clock clock) noexcept
cdef Record with_lean_promise(Record held, uint64_t ballot, Clock clock)
cdef int commit_from_reserve(Replica replica, bint can_wait) except -1
