"""See ``_ext/request/counting.pyx``."""

from libc.stdint cimport uint16_t, uint64_t

ctypedef uint16_t SeatMask          # seats of one partition, as bits


cdef enum:
    SEATS_MAX = 9                   # of a partition (dynafast.protocol.limits.SEATS_MAX_COUNT)
    ANY_SEAT = 0x1FF                # the mask with all of these
    COUNTED_MAX = 64                # votes in one count


cdef struct Votes:
    int count
    SeatMask seats                  # of all votes
    uint64_t hosts_seen             # as bits. Two hosts may get the same bit, which only makes counting slower
    uint64_t overlap                # 0 in the usual case: each vote has a single seat and a host of its own
    SeatMask[COUNTED_MAX] masks
    int[COUNTED_MAX] hosts


cdef struct Tally:
    int nodes                       # that have stated a seat
    int seats                       # distinct seats, on whatever hosts
    int replicas                    # distinct seats on distinct hosts


cdef enum Gap:                      # the part of a quorum above N that the votes do not meet
    NO_GAP
    ALL_REGIONS
    OTHER_REGION
    OWN_REGION


cdef class Quorums:
    cdef readonly int n, r, w
    cdef readonly object regions
    cdef readonly SeatMask scope
    cdef readonly int replicas, usual, local, to_meet_writes, to_serve, smallest_write, held
    cpdef int seats_to_agree(self, int hosts) noexcept
    cpdef int hosts_to_agree(self, int hosts) noexcept
    cpdef bint is_majority(self, unsigned int seats) noexcept
    cpdef bint agrees(self, votes, int hosts) except -1
    cdef bint _agrees_in_each_region(self, list votes, int hosts, int wanted) except -1


cpdef int majority(int count) noexcept
cdef int match_seats(const SeatMask *masks, const int *hosts, int count) noexcept
cdef tuple missing(Tally tally, int wanted, int needed)
cdef object seats_to_wire(list seats, int replicas)


cdef inline int count_bits(SeatMask mask) noexcept:
    cdef int count = 0
    while mask:
        mask &= mask - 1
        count += 1
    return count


cdef inline void begin_votes(Votes *votes) noexcept:
    votes.count = votes.seats = votes.hosts_seen = votes.overlap = 0


cdef inline void add_vote(Votes *votes, int host, SeatMask mask) noexcept:
    """Add one of at most `COUNTED_MAX` votes, unless it has no seat."""
    cdef uint64_t bit = <uint64_t>1 << (host & 63)
    if mask:
        votes.overlap |= (mask & ((mask - 1) | votes.seats)) | (bit & votes.hosts_seen)
        votes.seats |= mask
        votes.hosts_seen |= bit
        votes.masks[votes.count], votes.hosts[votes.count] = mask, host
        votes.count += 1


cdef inline Tally count_votes(const Votes *votes) noexcept:
    if not votes.overlap:
        return Tally(votes.count, votes.count, votes.count)
    return Tally(votes.count, count_bits(votes.seats), match_seats(votes.masks, votes.hosts, votes.count))


cdef inline int hosts_needed(int wanted, int hosts) noexcept:
    """Return on how many distinct hosts *wanted* seats must be, if *hosts* serve the partition."""
    return min(wanted, hosts)


cdef inline bint reaches(Tally tally, int wanted, int needed) noexcept:
    """Whether the votes have *wanted* seats, of which *needed* are on distinct hosts."""
    return tally.replicas >= needed and tally.seats >= wanted


cdef inline Gap gap_across_regions(
    Tally everywhere, int wanted, int needed, Tally local, int local_wanted, int local_needed, bint has_remote_vote
) noexcept:
    """Judge a quorum above N. It includes a vote from another region, and a quorum of its own region."""
    if not reaches(everywhere, wanted, needed):
        return ALL_REGIONS
    if not has_remote_vote:
        return OTHER_REGION
    return NO_GAP if reaches(local, local_wanted, local_needed) else OWN_REGION
