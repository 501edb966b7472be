# Part of agreement.pyx: how a key that several nodes change comes to have one leader.
#
# A leader that is outbid after its ACCEPT does not know whether its changes were applied. The key's state can tell only
# until 64 more changes have been made. So two rules keep those outcomes within reach:
#
# 1. A proposal drops no recent outcome from the list, unless its leader has that outcome in its `OutcomeLog`.
# 2. If a busy key has two leaders, the one that is not the key's home *follows*: it relays its requests to the home.
#
# The outbid changes thus end up at the only node that can have dropped their outcomes, and that node remembers them.

from dynafast._ext.data.atomic cimport KEPT_MAX
from dynafast._ext.data.outcomes cimport count_unlogged
from dynafast._ext.request.table cimport STALE_WAIT_NS

cdef enum:
    TRIP_MAX_NS = 500_000_000       # a longer latency comes from a stall, not from distance
    RIVAL_TRIPS = 2                 # round trips for which a promise to another node is left alone
    SHARED_NS = 1_000_000_000       # a rival with changes in flight shows itself again within this time,
    SHARED_TRIPS = 4                # plus so many round trips
    FOLLOW_MS = KEPT_MS             # a follower checks so often whether the key is still contended
    BUSY_CHANGES = 48               # recent and waiting changes, from which on a key is busy


cdef inline Py_ssize_t _batch_limit(Register register, OutcomeLog log, uint64_t now) noexcept:
    """Rule 1: return how many changes the next proposal may take. One logged change stays, which links list and log."""
    return max(0, KEPT_MAX - 1 - min(count_recent(register, now), count_unlogged(register, log)))


cdef inline bint _deserves_log(Register chosen, uint64_t now) noexcept:
    """Whether the list of a state could soon overflow."""
    return count_recent(chosen, now) >= BUSY_CHANGES


@cython.final
cdef class Contention:
    """What this node knows of other leaders of a key, how long it waits for them, and whether it follows the home."""

    cdef uint64_t highest           # of the ballots that this node has heard of
    cdef int tries                  # failed attempts in a row
    cdef int64_t shared_until_ns    # until when another leader may have changes in flight
    cdef int64_t outbid_until_ns    # until when the key counts as contended, since this node was outbid
    cdef int64_t follows_until_ns   # until when requests go to the key's home
    cdef Py_ssize_t relayed         # changes that the home has made for this node in that period
    cdef int64_t yielding_ns        # since when this node waits for the ACCEPT of a rival; 0: it does not
    cdef int64_t stale_ns           # since when other nodes have a higher GC epoch; 0: they have not

    cdef void hear(self, uint64_t ballot) noexcept:
        self.highest = max(self.highest, ballot)

    cdef void lose_to(self, uint64_t ballot, int64_t now_ns) noexcept:
        self.hear(ballot)
        self.outbid_until_ns = now_ns + FOLLOW_MS * <int64_t>1_000_000

    cdef bint is_calm(self, int64_t now_ns) noexcept:
        """Whether the last attempt has not failed, and no other leader has outbid this node lately."""
        return self.tries == 0 and now_ns >= self.outbid_until_ns

    cdef void follow(self, int64_t now_ns) noexcept:
        self.follows_until_ns, self.relayed = now_ns + FOLLOW_MS * <int64_t>1_000_000, 0

    cdef bint needs_home(self, Py_ssize_t recent, Py_ssize_t waiting, int64_t now_ns) noexcept:
        """Rule 2: whether a key that has another leader, and so many *recent* changes, belongs to its home.

        A follower also stays one as long as other nodes' clients change the key, or it would start a new contest.
        """
        cdef bint has_followed = 0 < self.follows_until_ns > now_ns - FOLLOW_MS * <int64_t>1_000_000
        return recent + waiting >= BUSY_CHANGES or (has_followed and recent > self.relayed + 1)

    cdef bint yields(self, Record own, int64_t rival_ns, int64_t now_ns) noexcept:
        """Whether to wait for the ACCEPT of the node that has the promise in *own*. It gets *rival_ns* in all."""
        if rival_ns:
            self.yielding_ns = self.yielding_ns or now_ns
            if not is_decided(own) and now_ns < self.yielding_ns + rival_ns:
                return True
        self.yielding_ns = 0
        return False

    cdef int64_t back_off(self, RequestTable table, uint64_t epoch) except -1:
        """Count a failed attempt, and return the pause before the next. *epoch*: the highest that a seat has named."""
        cdef int64_t pause_ns = (table.random64() % (BUCKET_NS << min(self.tries, 4))) if self.tries else 0
        if epoch > table.replica.epoch:     # this node may yet be asked to agree to that epoch
            self.stale_ns = self.stale_ns or table.now_ns
            if table.now_ns - self.stale_ns >= STALE_WAIT_NS:
                reached("leader-follows-epoch")
                table.node.follow_epoch(epoch)
            else:
                pause_ns = max(pause_ns, BUCKET_NS)
        self.tries += 1
        return pause_ns
