"""The stamp of a write, from which its rank follows, and the new stamps of writes that were refused as ``late``.

The stamp is usually the option ``time``, which also starts the TTL. A wrong clock can leave a rank in the far future,
and the next write must exceed it without expiring later. So a refusal names a ``time`` and a ``rank``.

A client's time lags by its distance from the nodes. So it adds a *lead*, and sends the sum as ``rank``: the stamp is
then no earlier than the start of the call. No clock follows the lead, or clocks would drive each other ahead.

A write with a ``rank`` is never too old. A node has chosen that rank, or has checked its age on arrival.
"""

from dynafast.protocol.limits import STAMP_AGE_MAX_MS, STAMP_LEAD_MAX_MS

from libc.stdint cimport uint64_t

from dynafast._ext.clock cimport MAX_OFFSET, Clock, ms_to_time
from dynafast._ext.data.record cimport RETRY_EXPIRING_MS, RETRY_MS, Record, Version, floor_of, rank_of, top_of
from dynafast._ext.data.retried cimport LEAD_MAX_MS, is_lead
from dynafast._ext.probes cimport reached
from dynafast._ext.request.rules cimport Attempt, would_be_a_sibling
from dynafast._ext.request.write cimport WriteRequest
from dynafast._ext.wire.connection cimport CLIENT, Options
from dynafast._ext.xxh3 cimport hash_bytes, hash_under

cdef enum:
    DRIFT_MS = 100                  # an unverified clock that lags by less is not worth a refusal
    FRESH_MS = 1000                 # if a stamp is older at its first byte, the time of its client may be behind
    RESERVED_NS = 500_000_000       # how long updates are held back for an overwrite that does not return

cdef uint64_t _AGE_MAX = ms_to_time(STAMP_AGE_MAX_MS)

assert LEAD_MAX_MS == STAMP_LEAD_MAX_MS, "The C constant must agree with limits.py."
assert STAMP_LEAD_MAX_MS < MAX_OFFSET, "The lead of a distant client must not seem to be from the far future."
assert STAMP_AGE_MAX_MS <= RETRY_EXPIRING_MS, "An expired value must stay until all new writes rank above it."
assert STAMP_AGE_MAX_MS <= RETRY_MS, "A tombstone must stay until all new writes rank above it."


cdef uint64_t lag_of(Clock clock) noexcept:
    """Return how far a node's time is behind its system clock, unless the cluster has verified that time.

    A node that restarts without a majority lags by its downtime. Ranks allow for that, so that its writes do not lose
    to earlier ones. Timestamps do not, because a wrong system clock must expire nothing.
    """
    return 0 if clock.verified else max(ms_to_time(clock.system_ms), clock.now()) - clock.now()


cdef inline bint _is_stale(uint64_t stamp, uint64_t now) noexcept:
    """Whether a stamp may lie below a floor that some replicas have swept, while another one still has it.

    No quorum would report that floor. But a node sweeps a record only after its rank is this old for every connected
    peer. So any coordinator can tell from its clock alone, even if it has never seen the key.
    """
    return stamp + _AGE_MAX <= now


cdef class Stamps:
    """Remembers the latest refusals of one node. Forgetting one is safe: that write may only be refused again."""

    def __init__(self, Clock clock not None):
        self.clock = clock

    cdef bint admits(self, WriteRequest write) except -1:
        """Check the age of a first attempt that has just arrived from its client. Return False if it was refused.

        The time of its own transfer does not count. If the stamp was fresh when the bytes began to arrive, then every
        write with a later stamp is concurrent with this one, and may beat it.
        """
        cdef Options *options = &write.options
        cdef uint64_t stamp = max(options.sent, options.rank), now = self.clock.now()
        cdef uint64_t fresh_until = stamp + ms_to_time(FRESH_MS)
        if now <= fresh_until or options.sent == 0 or options.retry or write.conn.role_code != CLIENT:
            return True
        if now <= fresh_until + ms_to_time(min(write.conn.receiving_ms, options.timeout_ms)):
            options.rank = stamp
        elif is_lead(options.sent, options.rank) and _is_stale(stamp, now):
            write.conn.fail(write.id, "late", "the write is too old: send it again with the given time", {"time": now})
            return False
        return True

    cdef uint64_t stamp_of(self, WriteRequest write, Record known, Attempt *attempt) except? 0:
        """Return the stamp of a write, and add to *attempt* what follows from earlier refusals."""
        cdef uint64_t stamp = max(write.options.sent, write.options.rank), lag = lag_of(self.clock)
        cdef const Refusal *refusal
        cdef Py_ssize_t i
        if write.options.sent == 0:         # nobody can retry it, so this node may rank it above all that it knows
            stamp = self.clock.now() + lag
            for i in range(known.dot_count):
                stamp = max(stamp, rank_of(&known.dots[i]) + 1)
            return stamp
        refusal = _find(self, _tag_of_write(write)) if self.has_refused else NULL
        if refusal != NULL:
            if refusal.bound.source >= attempt.bound.source:
                attempt.bound = refusal.bound
            attempt.has_reserved = refusal.reserved_until_ns != 0
        if refusal != NULL and refusal.stamp:       # the refusal of a retry has no new stamp
            # A client need not send `rank`. A retry with the old `time` comes from one that has missed the refusal.
            return stamp if attempt.is_retry and write.options.sent < refusal.time else max(stamp, refusal.stamp)
        if write.options.rank > write.options.sent + ms_to_time(LEAD_MAX_MS):
            return stamp                    # a node has chosen it since the write began
        if lag > ms_to_time(DRIFT_MS) or (not write.options.rank and _is_stale(stamp, self.clock.now())):
            reached("stamp-lags-system-clock" if lag else "stamp-is-stale")
            attempt.least_stamp = self.clock.now() + lag
        # A client may give a whole pipeline one timestamp. Its later writes must not overtake a refused one.
        refusal = _find(self, _tag_of_time(write)) if self.has_refused else NULL
        if refusal != NULL:
            attempt.least_stamp = max(attempt.least_stamp, refusal.stamp + 1)
        return stamp

    cdef int refuse(self, WriteRequest write, const Version *version, Record known, const Attempt *attempt) except -1:
        """Refuse an attempt that has a rival, and keep its bound. Raises StoreError."""
        cdef Refusal refusal
        cdef uint64_t now = self.clock.tick()
        refusal.bound, refusal.stamp, refusal.time, refusal.reserved_until_ns = attempt.bound, 0, 0, 0
        reached("beaten-retry-is-uncertain" if attempt.is_retry else "put-is-late")
        if attempt.is_retry:
            _keep(self, _tag_of_write(write), refusal)
            write.conn.fail(
                write.id, "uncertain", "a write with a later timestamp has won, perhaps before this one was visible"
            )
            return 0
        refusal.stamp = max(attempt.bound.top.stamp + 1, attempt.least_stamp)
        if would_be_a_sibling(version, known):      # on a busy key, it would be again by the time that it returns
            reached("overwrite-reserves-key")
            refusal.stamp = max(refusal.stamp, top_of(known).stamp + 1, now)
            refusal.reserved_until_ns = self.clock.now_ns + RESERVED_NS
            _keep(self, hash_bytes(write.key, 0), refusal)
        refusal.time = min(refusal.stamp, now)
        _keep(self, _tag_of_write(write), refusal)
        _keep(self, _tag_of_time(write), refusal)
        write.conn.fail(
            write.id, "late", "the key has a write with a later timestamp: send this one again with the given time",
            {"time": refusal.time, "rank": refusal.stamp},
        )
        return 0

    cdef bint is_reserved(self, WriteRequest write, Record known) except -1:
        """Whether a refused overwrite of the key is on its way back, and an update would become its sibling."""
        cdef const Refusal *refusal = _find(self, hash_bytes(write.key, 0)) if self.has_refused else NULL
        if refusal == NULL or write.options.retry:
            return False
        return self.clock.now_ns < refusal.reserved_until_ns and floor_of(known).stamp < refusal.stamp


cdef inline uint64_t _tag_of_write(WriteRequest write) except? 0:
    return hash_under(write.key, write.write_id, sizeof(write.write_id), 0)


cdef inline uint64_t _tag_of_time(WriteRequest write) except? 0:
    return hash_bytes(write.key, write.options.sent)


cdef inline const Refusal *_find(Stamps stamps, uint64_t tag) noexcept:
    cdef const Refusal *refusal = &stamps.refusals[tag % REFUSALS_MAX]
    return refusal if refusal.tag == tag else NULL


cdef void _keep(Stamps stamps, uint64_t tag, Refusal refusal) noexcept:
    refusal.tag = tag
    stamps.refusals[tag % REFUSALS_MAX] = refusal
    stamps.has_refused = True
