"""Gives each write its dot, and recognises a write that has taken effect already.

The actor rule: a dot is issued only under an actor whose whole history for the key this node holds.
"""

from dynafast.errors import BadContextError, RefusedError, TooLargeError, WriteUncertainError
from dynafast.limits import RECORD_MAX, VERSIONS_MAX_COUNT

from libc.stdint cimport UINT64_MAX, uint64_t

from dynafast._ext.bugs cimport injected, wrong
from dynafast._ext.clock cimport Clock, ms_to_time
from dynafast._ext.data.record cimport (
    Local,
    Record,
    Version,
    covers_context,
    floor_of,
    forgets,
    last_of,
    names_beyond,
    outlived,
    supersedes,
    with_put,
    with_touch,
    write_name,
)
from dynafast._ext.request.table cimport RequestTable, max_age
from dynafast._ext.wire.connection cimport Options

cdef Py_ssize_t _RECORD_MAX = RECORD_MAX
cdef Py_ssize_t _VERSIONS_MAX = VERSIONS_MAX_COUNT


cdef inline uint64_t _expiry_of(const Version *version, const Options *options) noexcept:
    """Return when the value of a put ends. It counts from when the put was first sent, so all its copies end as one."""
    if options.ttl_ms == 0 or version.size < 0:
        return 0
    return (options.sent or version.time) + ms_to_time(options.ttl_ms)


cdef object written_since():
    """Return the error for a put with the option ``only`` whose context is out of date."""
    return RefusedError("the key has been written since it was read: read it again", code="conflict")


cdef class DotIssuer:
    """The dots of one node. *boot* is a random number, new at every start."""

    def __init__(self, RequestTable table not None, uint64_t boot):
        self.table = table
        self.boot = boot

    cdef bint is_late(self, const Options *options) noexcept:
        """Whether a put comes too late to take effect, since what it replaces, or what replaced it, may be forgotten.

        That is so if it was first sent before the last agreed round, or longer ago than `last_of` allows.
        """
        cdef uint64_t age = max_age(options.ttl_ms), now = self.table.clock.now()
        cdef uint64_t floor = self.table.clock.floor(self.table.replica.round)
        if injected("ended-put"): age = max_age(0)
        if injected("old-put"): age = now
        if injected("late-put"): floor = 0
        return options.sent + age < now or options.sent < floor

    cdef Record settled(self, Version *version, Record known, const Options *options):
        """Return the record that shows that a write took effect before, and fill in its dot; None if it did not.

        Raises:
            WriteUncertainError: the key was written so often since the write was first sent that nobody can tell.
        """
        cdef const Version *earlier = known.find_write(version.id)
        if earlier != NULL:
            version[0] = earlier[0]
            return known
        if not outlived(known, version.id):
            if injected("forget-nothing"): return None
            if not options.retry or not forgets(known, options.sent):
                return None
            if not options.overwrite or options.sent == 0:
                raise WriteUncertainError(
                    "the key has changed too often since the first attempt to tell whether it was applied"
                )
            if self.table.has_ranks and floor_of(known) < options.sent:
                return None                 # whatever had replaced this overwrite would have its rank as a floor
            # The last writer wins: even if this write took effect, later ones have replaced it.
        version.actor, version.counter, version.time = write_name(version.id), 1, options.sent
        version.expiry = _expiry_of(version, options)
        return known.merged(Record([(version.actor, 1, version.time)], (), last_of(version)))

    cdef Record new_version(
        self, bytes key, Version *version, Record held, Record seen, const Options *options, Local *local
    ):
        """Give a new version its dot, and return the record with it; *local* becomes the record's private part."""
        cdef bytes named
        cdef Record record
        cdef uint64_t expiry, floor = max(floor_of(held), floor_of(seen))
        cdef bint is_retry = options.retry
        if floor:
            self.table.clock.observe(held.newest())
        if options.overwrite and seen.entry_count == 0:
            seen = held
        elif options.overwrite:             # it replaces what the client was not shown too
            named = names_beyond(held, seen) + (seen.named or b"")
            seen = seen.merged(held)
            seen.named = named
        self._check_limits(version.size, held, seen)
        if injected("new-dot"): is_retry = False
        if is_retry:
            self._repeat_dot(version, seen, options.sent)
        else:
            self._choose_dot(key, version, held, seen, local)
            local.actor = version.actor
            local.boot = self.boot
            local.counter = version.counter
        expiry = _expiry_of(version, options)
        if injected("ends-apart") and expiry: expiry = self.table.clock.now() + ms_to_time(options.ttl_ms)
        version.expiry = expiry
        if floor or options.overwrite or not self.table.clock.verified:
            self._rank(version, floor, held, seen, options)
        record = with_put(held, version, seen)
        if injected("sweep-while-split"): return record
        if version.size < 0 and self.table.may_be_split():
            record.last = UINT64_MAX        # the other side may extend the value, so only agreed GC may take this away
        return record

    cdef int _rank(
        self, Version *version, uint64_t floor, Record held, Record seen, const Options *options
    ) except -1:
        """Rank a new version above *floor*, the latest overwrite that this node or the client knows of.

        An overwrite ranks by when it was first sent, so that a copy that arrives late hides no more than the first.
        """
        cdef uint64_t rank
        cdef Py_ssize_t i
        if options.overwrite and self.table.has_ranks:
            version.rank = version.floor = max(self._first_sent(version, options), floor + 1)
            if injected("rank-on-arrival"): version.rank = version.floor = max(version.time, floor + 1)
            return 0
        rank = max(version.time + self._lag(), floor + 2)    # a late overwrite may take floor + 1
        version.rank = 0 if rank == version.time else rank
        version.floor = seen.seen_floor
        for i in range(held.dot_count):
            if supersedes(seen, &held.dots[i]):
                version.floor = max(version.floor, held.dots[i].floor)
        if injected("forget-floor"): version.floor = 0
        return 0

    cdef uint64_t _first_sent(self, const Version *version, const Options *options) noexcept:
        return min(options.sent or version.time, version.time) + self._lag()

    cdef uint64_t _lag(self) noexcept:
        """Return how far this node's time is behind its system clock, unless the cluster has verified that time.

        A node that restarts without a majority lags by its downtime. Ranks allow for that, so that its writes do not
        lose to earlier ones. Timestamps do not, because a wrong system clock must expire nothing.
        """
        cdef Clock clock = self.table.clock
        if injected("rank-by-saved-time"): return 0
        if clock.verified or not self.table.has_ranks:
            return 0
        return max(ms_to_time(clock.system_ms), clock.now()) - clock.now()

    cdef Record touched(self, Version *version, Record known, Record seen, const Options *options):
        """Return the record after a touch, and fill in the dot of the version that it has extended.

        Raises:
            RefusedError: the value that the client has read is not here, or has been replaced.
        """
        cdef Record record = None
        version.time = self.table.clock.tick()
        version.expiry = _expiry_of(version, options)
        version.touched = max(self._first_sent(version, options), seen.seen_touch + 1)
        if covers_context(known, seen):     # else an older version with the same value could pass for it
            record = with_touch(known, version, seen, self.table.clock.now())
            if record is None and options.retry:    # the value has been replaced since the first attempt
                version.actor, version.counter, record = write_name(version.id), 1, known
        if record is None:
            raise written_since()
        return record

    cdef int _repeat_dot(self, Version *version, Record seen, uint64_t sent) except -1:
        """Give a repeated write its dot and time. They follow from the write alone, so every node gives it the same."""
        version.actor, version.counter, version.time = write_name(version.id), 1, sent
        if seen.covers(version.actor, 1):
            raise BadContextError("invalid context: it already covers this write")
        return 0

    cdef int _choose_dot(
        self, bytes key, Version *version, Record held, Record seen, const Local *local
    ) except -1:
        """Choose the dot of a new version by the actor rule.

        This node goes on with its actor for the key only if it issued the last dot since its start, and if the record
        still has that dot. Otherwise it draws a new actor.
        """
        cdef uint64_t actor = local.actor
        cdef bint ours = local.boot == self.boot and actor and held.counter_of(actor) == local.counter
        if ours and seen.counter_of(actor) > local.counter:
            ours = False
            self.table.node.amnesia(key)
        while not ours and (actor == 0 or held.counter_of(actor) or seen.counter_of(actor) or actor == local.actor):
            actor = self.table.random64()
        version.actor = actor
        version.counter = local.counter + 1 if ours else 1
        if injected("counter-from-context"): version.actor, version.counter = wrong.next_dot(self.table.me, held, seen)
        version.time = self.table.clock.tick()
        return 0

    cdef int _check_limits(self, Py_ssize_t size, Record held, Record seen) except -1:
        """Check the limits on the versions of a key. They hold for client writes, not for repair or replication."""
        cdef Py_ssize_t i, live = 0, total = 0
        for i in range(held.dot_count):
            if held.shown(i, self.table.clock.now()) and not supersedes(seen, &held.dots[i]):
                live += 1
                total += held.dots[i].size
        if live >= _VERSIONS_MAX:
            raise RefusedError(
                f"the key has {live} versions that this write does not replace: get it, resolve, and put with the"
                " context", {"versions": live}, code="too-many-versions",
            )
        if size >= 0 and total + size > _RECORD_MAX:
            raise TooLargeError(
                f"the versions of the key would have {total + size} bytes together, and the limit is {_RECORD_MAX}:"
                " get it, resolve, and put with the context", {"bytes": total + size},
            )
        return 0
