"""The rules of quorums. `Quorums` names each kind that gets, puts, agreements, scans, copies and the feed need.

A *vote* is a node's host, and the seats that its response has stated, as bits. A quorum of Q needs two things:

- Q distinct seats. Nodes or hosts would not do: while a seat moves, its old and its new owner may both respond, and a
  write under one view might then miss a read under another.
- These seats are on Q distinct hosts, so that one machine does not hold every copy. If fewer hosts serve the partition,
  all of them are enough.

For example, take N = 3 and Q = 2. A single node with all three seats is a quorum. Once it has given one seat to a
second host, both must respond.

Agreements and copies are stricter: if fewer than Q hosts serve the partition, they need all N seats.

Where all regions vote, an agreement needs a majority of all seats, but only a majority of their hosts. For example,
three hosts keep the six seats of two regions while one is empty. Any two of them can agree.

May not: decide whose response counts, such as that of a fallback.
"""

from dynafast.protocol.limits import SEATS_MAX_COUNT

cimport cython

assert SEATS_MAX == SEATS_MAX_COUNT and ANY_SEAT + 1 == 1 << SEATS_MAX, "The C constants must agree with limits.py."


cpdef int majority(int count) noexcept:
    """Return the smallest number of seats or hosts, out of *count*, of which any two sets share one."""
    return count // 2 + 1


def half(int count):
    """Return the smallest number of members, out of *count*, that share one with every `majority`."""
    return _overlapping(majority(count), count)


cdef inline int _overlapping(int quorum, int replicas) noexcept:
    """Return the smallest quorum that shares a seat with every one of size *quorum*."""
    return replicas - quorum + 1


@cython.final
cdef class Quorums:
    """The quorums among the seats of some regions. Seats of other regions do not count here.

    In all methods, *votes* are pairs of a host and its seats, and *hosts* is how many hosts serve these seats.

    Args:
        n, r, w: the cluster's N, R and W.
        regions: the numbers of the regions whose seats count. A cluster without regions has only region 0.
        is_local: whether only the hosts of that region can vote, although another region may keep one of its seats.

    Attributes:
        scope: the seats that count, as bits.
        replicas: their number.
        usual: how many seats serve both reads and writes that choose no quorum.
        local: how many seats of its own region a quorum over all regions must include.
        to_meet_writes: how many seats of a region share one with every write that W of them have acknowledged.
        to_serve: how many of its seats a region needs to serve by itself. Retries and backups must meet every write.
        smallest_write: how many seats suffice for some write: W for an ordinary key, and a majority for an atomic one.
        held: how many of the seats the voters have at least, while none is lost or moving.
    """

    def __init__(self, *, int n, int r, int w, regions=range(1), bint is_local=False):
        if not (n > 0 and 0 <= regions.start < regions.stop and n * regions.stop <= SEATS_MAX):
            raise ValueError(f"a partition has 1 to {SEATS_MAX} seats, got {n} in each region of {regions}")
        self.n = n
        self.r = r
        self.w = w
        self.regions = regions
        self.replicas = n * len(regions)
        self.scope = ((1 << self.replicas) - 1) << (n * regions.start)
        self.usual = max(r, w)
        self.local = max(majority(n), self.usual)
        self.to_meet_writes = _overlapping(w, n)
        self.to_serve = max(self.local, self.to_meet_writes)
        self.smallest_write = min(w, majority(n))
        self.held = self.to_serve if is_local else self.replicas

    # ---- ordinary keys

    def shortfall(self, votes, int wanted, int hosts):
        """Return None if *votes* are a quorum of *wanted*, and otherwise ``(needed, counted)``."""
        return missing(_count_pairs(votes, self.scope), wanted, hosts_needed(wanted, hosts))

    # ---- agreements

    @property
    def majority(self):
        """The fewest seats that can agree. With few hosts, an agreement needs more: see `seats_to_agree`."""
        return majority(self.replicas)

    cpdef int seats_to_agree(self, int hosts) noexcept:
        """Return how many seats an agreement needs."""
        return majority(self.replicas) if hosts >= majority(self.n) else self.held

    cpdef int hosts_to_agree(self, int hosts) noexcept:
        """Return on how many distinct hosts the seats of an agreement must be."""
        return hosts_needed(majority(max(hosts, self.n)), hosts)

    cpdef bint is_majority(self, unsigned int seats) noexcept:
        """Whether some *seats*, given as bits, share one with every agreement, on whatever hosts they are."""
        return count_bits(seats & self.scope) >= majority(self.replicas)

    cpdef bint agrees(self, votes, int hosts) except -1:
        """Whether *votes* are enough for an agreement. Any two such sets of votes share a seat."""
        return reaches(_count_pairs(votes, self.scope), self.seats_to_agree(hosts), self.hosts_to_agree(hosts))

    @property
    def to_meet_agreements(self):
        """The fewest seats that cannot all have missed an agreement, such as one of two, or two of three."""
        return _overlapping(majority(self.replicas), self.replicas)

    def misses_agreement(self, votes, int hosts):
        """Return None if *votes* share a seat with every agreement, and otherwise ``(needed, counted)``."""
        return self.shortfall(votes, self.to_meet_agreements, self.hosts_to_agree(hosts))

    # ---- copies, which handle both kinds of key at once

    def meets_every_write(self, votes, int hosts):
        """Whether *votes* can agree, and see every write that the cluster's W has acknowledged in any region."""
        return self._agrees_in_each_region(list(votes), hosts, max(self.r, self.to_meet_writes))

    def meets_handed_writes(self, votes, silent):
        """Whether *votes* see every write that fallbacks have helped to acknowledge, once their hints are delivered.

        *silent* has the seats of each host whose hints are unknown, and *votes* are of the other hosts. A silent host
        without a seat may have been a fallback, so a write can be on one seat fewer. For example, take N = 3 and W = 2.
        If a replica is silent, the other two must vote. If any other host is, all three must.
        """
        cdef int region, scope
        for region in self.regions:
            scope = ((1 << self.n) - 1) << (self.n * region)
            fallbacks = len([seats for seats in silent if not seats & scope])
            if _count_pairs(votes, scope).seats < self.to_meet_writes + fallbacks:
                return False
        return True

    def may_hide_write(self, int hosts):
        """Whether an acknowledged write of an ordinary key may be on so many *hosts* alone."""
        return hosts >= self.w

    def meets_every_read(self, votes, int hosts):
        """Whether *votes* can agree, and store a write as the cluster's W does, in every region."""
        return self._agrees_in_each_region(list(votes), hosts, self.w)

    cdef bint _agrees_in_each_region(self, list votes, int hosts, int wanted) except -1:
        """Whether *votes* can agree, are on *wanted* distinct hosts, and have as many seats in each region."""
        cdef int region, seats = wanted if hosts >= wanted else min(self.held, self.n)
        for region in self.regions:
            if _count_pairs(votes, ((1 << self.n) - 1) << (self.n * region)).seats < seats:
                return False
        return _count_pairs(votes, self.scope).replicas >= hosts_needed(wanted, hosts) and self.agrees(votes, hosts)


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


cdef Tally _count_pairs(pairs, SeatMask scope) except *:
    """Count the seats in *scope* of some pairs of a host and its seats. A peer may state any number for those."""
    cdef Votes votes
    begin_votes(&votes)
    for host, mask in pairs:
        if votes.count == COUNTED_MAX:
            raise ValueError(f"at most {COUNTED_MAX} votes")
        add_vote(&votes, host, mask & <object>scope)
    return count_votes(&votes)


def distinct_seats(votes):
    """Return the largest number of distinct seats on distinct hosts."""
    return _count_pairs(votes, ANY_SEAT).replicas
