"""See ``_ext/data/outcomes.pyx``."""

from libc.stdint cimport int64_t, uint64_t

cimport cython

from dynafast._ext.data.atomic cimport ChangeOutcome, Register
from dynafast._ext.data.change cimport Change


@cython.final
cdef class OutcomeLog:
    cdef bytearray entries          # an array of `Logged`, the oldest first
    cdef uint64_t since             # it has every change that was listed with a time after this,
    cdef uint64_t until             # up to the state with this version
    cdef int64_t extended_ns
    cdef int extend(self, Register chosen, int64_t now_ns) except -1
    cdef ChangeOutcome recall(self, Change change, Register register)


cdef Py_ssize_t count_recent(Register register, uint64_t now) noexcept
cdef Py_ssize_t count_unlogged(Register register, OutcomeLog log) noexcept
