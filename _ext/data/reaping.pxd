"""See ``_ext/data/reaping.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.data.records cimport Records


cdef enum Holds:                    # what a node has under a key, compared with a leader's record
    NOTHING = 0
    SAME = 1
    OTHER = 2                       # or it cannot tell
    HINT = 3


cdef bint has_atomic_value(bytes object_key, Record record) except -1
cdef bint has_expired_values(bytes object_key, Record record, uint64_t now) noexcept
cdef Record look_up(Records records, bytes object_key, Local *local)
cdef uint64_t newest_time(Record record) noexcept
cdef uint64_t number_at(bytes numbers, Py_ssize_t index) except? 0
