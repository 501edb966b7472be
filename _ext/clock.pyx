"""Timestamps, and the hybrid logical clock (HLC) of a node.

A timestamp is Unix milliseconds, followed by a counter of 16 bits. An HLC (Kulkarni et al., 2014) issues timestamps
that never decrease, are later than all that it has observed, and stay close to physical time.

The physical time here is not the system clock, which may step by years in either direction. It is the *steady time*:
it begins where the last start of the node stopped, and advances with the monotonic clock. It steps only forward, and
only when `dynafast.core.health.timekeeper` says so, or when the cluster has a single host.

May not: read a clock, or decide which peers to trust.
"""

cimport cython

cdef enum:
    LEASE_MS = 1000                 # timestamps are saved this far ahead, so that few of them cost a write
    STEP_MS = 1000                  # a smaller correction is drift, not a step
    EPOCH_SLACK_MS = 2000           # how far an epoch from the far future may have moved since a peer reported it

MAX_OFFSET_MS = MAX_OFFSET

assert <int>LEASE_MS < <int>MAX_OFFSET, "The saved time of a restarted node must not seem to be from the far future."

__all__ = ["MAX_OFFSET_MS", "Clock", "from_ms", "to_ms", "to_seconds"]


def from_ms(ms):
    """Return the timestamp of a Unix time, or the difference of timestamps for a duration, in milliseconds."""
    return ms << COUNTER_BITS


def to_ms(time):
    """Return a timestamp as Unix time, or a difference of timestamps as a duration, in whole milliseconds."""
    return time >> COUNTER_BITS


def to_seconds(time):
    """Return a timestamp as Unix time in seconds."""
    return (time >> COUNTER_BITS) / 1000


@cython.final
cdef class Clock:
    """The clock of one node.

    Args:
        saved, steady_ms: what *store* was last given; 0 for a new node, which begins with its system clock.
        store: ``store(saved, steady_ms)`` persists the clock: no timestamp above *saved* has been issued.

    Attributes:
        system_ms: the system clock, in Unix milliseconds.
        steady_ms: the steady time, in Unix milliseconds.
        stepped_ns: the monotonic time of the last step.
        alone: the cluster has one host, so the steady time follows the system clock forward.
        verified: the cluster has confirmed the steady time. Until then nothing may be deleted as expired.
        ahead: the steady time is far ahead of that of the cluster, so this node must not coordinate requests.
        known_epoch: the highest GC epoch of a peer whose time is right.
    """

    def __init__(self, *, uint64_t saved, int64_t steady_ms, store):
        self.last = self.saved = saved
        # A store that was last written before release 0.2.0 has no steady time, or an outdated one.
        self.steady_ms = max(
            steady_ms or <int64_t>time_to_ms(saved) - LEASE_MS, <int64_t>time_to_ms(saved) - LEASE_MS - MAX_OFFSET, 0
        )
        self.store = store

    cpdef int turn(self, int64_t now_ns, int64_t system_ms) except -1:
        """Take a reading of the monotonic clock, which must count suspend, and one of the system clock.

        Read the monotonic clock last: after the system clock, and after the messages of this turn have been received.
        Otherwise a stall in between makes their times look ahead, and the steady time stays ahead permanently.
        """
        self.now_ns = now_ns
        self.system_ms = max(system_ms, 0)
        if not self.started:
            if self.steady_ms == 0:
                self.steady_ms = self.system_ms
            self.offset_us = self.steady_ms * 1000 - now_ns // 1000
            self.stepped_ns = self.stepped_ns or now_ns
            self.started = True
        self.steady_ms = (now_ns // 1000 + self.offset_us) // 1000
        if self.alone:
            self.step(self.system_ms)
        return 0

    cpdef int step(self, int64_t steady_ms) noexcept:
        """Advance the steady time to *steady_ms*, unless it is there already."""
        if steady_ms > self.steady_ms:
            if steady_ms > self.steady_ms + STEP_MS:
                self.stepped_ns = self.now_ns
            self.steady_ms = steady_ms
            self.offset_us = steady_ms * 1000 - self.now_ns // 1000
        return 0

    cpdef uint64_t now(self) noexcept:
        """Return the current timestamp."""
        return max(self.last, ms_to_time(self.steady_ms))

    cpdef uint64_t tick(self) except? 0:
        """Issue a timestamp above all that were issued or observed. Raises StoreError if it cannot be saved."""
        self.last = max(self.last + 1, ms_to_time(self.steady_ms))
        if self.last > self.saved:
            self.save()
        return self.last

    cpdef int save(self) except -1:
        """Persist the clock, so that the next start continues from here. Raises StoreError."""
        cdef uint64_t lease = max(self.saved, self.now() + ms_to_time(LEASE_MS))
        self.store(lease, self.steady_ms)
        self.saved = lease
        return 0

    cpdef int observe(self, uint64_t time) noexcept:
        """Take in a timestamp of a client, a peer or a record, unless it is from the far future.

        A node that could not verify its time since its start lags by its downtime. It catches up as far as both the
        timestamp and its own system clock go.
        """
        if time <= self.last:
            return 0
        if self.is_future(time) and not self.verified:
            self.step(min(<int64_t>time_to_ms(time), self.system_ms))
        if not self.is_future(time):
            self.last = time
        return 0

    cpdef bint is_future(self, uint64_t time) noexcept:
        """Whether a timestamp is from the far future."""
        return <int64_t>time_to_ms(time) > self.steady_ms + MAX_OFFSET

    cpdef bint accepts_epoch(self, uint64_t epoch) noexcept:
        """Whether this node may raise its GC epoch to that of a peer.

        Epochs never decrease, so one from the far future outlives the wrong clock that made it, and counts up from
        there. It is accepted once a peer with the right time has it.
        """
        if not self.verified:
            self.observe(epoch)
        if not self.is_future(epoch):
            return True
        return epoch <= self.known_epoch + ms_to_time(EPOCH_SLACK_MS)

    cpdef uint64_t floor(self, uint64_t epoch) noexcept:
        """Return the time up to which GC may have collected writes; 0 if the epoch is from the far future."""
        return 0 if self.is_future(epoch) else epoch
