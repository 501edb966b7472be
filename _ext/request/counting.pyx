"""The rules of quorums. Gets, puts, agreements, range reads, scans, bulk writes and the feed all count here.

A *vote* is a node's host, and the seats that its response has stated, as bits. A quorum of Q needs two things:

- Q distinct seats. Nodes or hosts would not do: while a seat moves, its old and its new owner may both respond, and a
  write under one view might then miss a read under another.
- These seats are on Q distinct hosts, so that one machine does not hold every copy. If fewer hosts serve the partition,
  all of them are enough.

For example, take N = 3 and Q = 2. A single node with all three seats is a quorum. Once it has given one seat to a
second host, both must respond.

Agreements and copies are stricter: if fewer than Q hosts serve the partition, they need all N seats.

With regions, an agreement needs a majority of all seats, but only a majority of their hosts. For example, three hosts
keep the six seats of two regions while one is empty. Any two of them can agree.

May not: decide whose response counts, such as that of a fallback.
"""

from dynafast.limits import SEATS_MAX_COUNT

assert SEATS_MAX == SEATS_MAX_COUNT and ANY_SEAT + 1 == 1 << SEATS_MAX, "The C constants must agree with limits.py."


cpdef int majority(int replicas) noexcept:
    """Return the smallest quorum of which any two share a seat."""
    return replicas // 2 + 1


cpdef int overlapping(int quorum, int replicas) noexcept:
    """Return the smallest quorum that shares a seat with every one of size *quorum*."""
    return replicas - quorum + 1


cpdef int hosts_to_agree(int hosts, int local_replicas) noexcept:
    """Return on how many distinct hosts the seats of an agreement must be, if *hosts* serve the partition."""
    return hosts_needed(majority(max(hosts, local_replicas)), hosts)


cdef int seats_to_agree(int hosts, int replicas, int local_replicas) noexcept:
    """Return how many of all *replicas* seats an agreement needs, if *hosts* serve the partition."""
    return majority(replicas) if hosts >= majority(local_replicas) else replicas


cdef tuple missing(Tally tally, int wanted, int needed):
    """Return ``(needed, counted)`` for the condition of `reaches` that fails, or None."""
    if reaches(tally, wanted, needed):
        return None
    return (needed, tally.replicas) if tally.replicas < needed else (wanted, tally.seats)


cdef object seats_to_wire(list seats, int replicas):
    """Return the masks with which a node has voted on a page of keys: as a byte each, if that is wide enough."""
    return bytes(seats) if replicas <= 8 else seats


cdef bint _seat_host(const SeatMask *masks, int host, int *holder, int *visited) noexcept:
    """Kuhn's augmenting step: find a seat for *host*; if necessary, move earlier hosts to other seats of theirs."""
    cdef int seat
    for seat in range(SEATS_MAX):
        if masks[host] >> seat & 1 and not visited[0] >> seat & 1:
            visited[0] |= 1 << seat
            if holder[seat] < 0 or _seat_host(masks, holder[seat], holder, visited):
                holder[seat] = host
                return True
    return False


cdef int match_seats(const SeatMask *masks, const int *hosts, int count) noexcept:
    """Return the largest number of distinct seats on distinct hosts: a matching of hosts with seats.

    *count* is at most COUNTED_MAX.
    """
    cdef SeatMask[COUNTED_MAX] merged
    cdef int[COUNTED_MAX] names
    cdef int[SEATS_MAX] holder
    cdef int i, j, distinct = 0, total = 0, visited
    for i in range(count):
        for j in range(distinct):
            if names[j] == hosts[i]:
                merged[j] |= masks[i]
                break
        else:
            names[distinct] = hosts[i]
            merged[distinct] = masks[i]
            distinct += 1
    for i in range(SEATS_MAX):
        holder[i] = -1
    for i in range(distinct):
        visited = 0
        if _seat_host(merged, i, holder, &visited):
            total += 1
    return total


# ---- for Python, where votes are pairs of a host and its seats

cdef Tally _count_pairs(pairs) except *:
    cdef Votes votes
    begin_votes(&votes)
    for host, mask in pairs:
        if votes.count == COUNTED_MAX:
            raise ValueError(f"at most {COUNTED_MAX} answers")
        add_vote(&votes, host, mask & ANY_SEAT)     # a peer may state any number
    return count_votes(&votes)


def distinct_seats(votes):
    """Return the largest number of distinct seats on distinct hosts."""
    return _count_pairs(votes).replicas


def shortfall(votes, int wanted, int hosts):
    """Return None if *votes* are a quorum for a partition on *hosts*, and otherwise ``(needed, counted)``."""
    return missing(_count_pairs(votes), wanted, hosts_needed(wanted, hosts))


def has_seats(votes, int wanted, int hosts, int replicas):
    """Whether *votes* are a quorum by the stricter rule."""
    return reaches(_count_pairs(votes), wanted if hosts >= wanted else replicas, hosts_needed(wanted, hosts))


def can_agree(votes, int hosts, int replicas, int local_replicas):
    """Whether *votes* are enough for an agreement on an atomic key."""
    cdef int seats = seats_to_agree(hosts, replicas, local_replicas)
    return reaches(_count_pairs(votes), seats, hosts_to_agree(hosts, local_replicas))
