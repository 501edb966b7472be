"""See ``_ext/request/stamps.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.clock cimport Clock
from dynafast._ext.data.record cimport Record, Version
from dynafast._ext.request.rules cimport Attempt, Bound
from dynafast._ext.request.write cimport WriteRequest


cdef enum:
    REFUSALS_MAX = 4096


cdef struct Refusal:
    uint64_t tag                    # a hash of the key: alone, with the write id, or with the refused timestamp
    Bound bound
    uint64_t stamp                  # the new one
    uint64_t time                   # the new option `time`
    int64_t reserved_until_ns       # updates of the key are held back until then; 0: they are not


cdef class Stamps:
    cdef Clock clock
    cdef Refusal[REFUSALS_MAX] refusals     # at ``tag % REFUSALS_MAX``
    cdef bint has_refused
    cdef bint admits(self, WriteRequest write) except -1
    cdef uint64_t stamp_of(self, WriteRequest write, Record known, Attempt *attempt) except? 0
    cdef int refuse(self, WriteRequest write, const Version *version, Record known, const Attempt *attempt) except -1
    cdef bint is_reserved(self, WriteRequest write, Record known) except -1


cdef uint64_t lag_of(Clock clock) noexcept
