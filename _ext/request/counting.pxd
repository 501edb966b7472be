"""See ``_ext/request/counting.pyx``."""

from libc.stdint cimport uint8_t


cdef struct Tally:
    int nodes                       # that have stated a seat
    int seats                       # distinct seats, on whatever hosts
    int replicas                    # distinct seats on distinct hosts


cpdef int majority(int replicas) noexcept
cpdef int overlapping(int quorum, int replicas) noexcept
cdef int seats_to_agree(int wanted, int hosts, int replicas) noexcept
cdef int count_bits(uint8_t mask) noexcept
cdef Tally count_votes(const uint8_t *masks, const int *hosts, int count) noexcept
cdef tuple missing(Tally tally, int wanted, int needed)


cdef inline int hosts_needed(int wanted, int hosts) noexcept:
    """Return on how many distinct hosts *wanted* seats must be, if *hosts* serve the partition."""
    return min(wanted, hosts)


cdef inline bint reaches(Tally tally, int wanted, int needed) noexcept:
    """Whether the votes have *wanted* seats, of which *needed* are on distinct hosts."""
    return tally.replicas >= needed and tally.seats >= wanted
