"""See ``_ext/client/hedging.pyx``."""

from libc.stdint cimport uint64_t


cdef enum:
    OVERDRAFT = 20                  # of the budget, for copies that a node's silence or refusal calls for


cdef class Hedging:
    cdef readonly uint64_t requests
    cdef readonly uint64_t hedges
    cdef readonly str outlier
    cdef public double budget
    cdef double usual_s             # the latency of reads, smoothed
    cdef dict losses                # address -> when the node has lately lost against a hedge
    cdef str stalled                # the node that has just lost, which gets no reads for a moment; or None
    cdef double stalled_until
    cdef double probe_at            # when the outlier gets its next read
    cdef double forget_at           # when it ceases to be one, even without probes
    cdef int good_probes            # in a row

    cdef void count(self, double now) noexcept
    cdef double delay_s(self) noexcept
    cdef bint spend(self, Py_ssize_t overdraft) noexcept
    cdef void refund(self, Py_ssize_t copies) noexcept
    cdef bint takes_probe(self, double now) noexcept
    cdef int responded(self, str address, double took_s) except -1
    cdef int lost(self, str address, str winner, double now) except -1
