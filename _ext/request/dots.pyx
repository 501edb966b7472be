"""Gives each write its dot, and recognises a write that has taken effect already.

The actor rule: a dot is issued only under an actor whose whole history for the key this node holds.
"""

from dynafast.errors import BadContextError, RefusedError, TooLargeError, WriteUncertainError
from dynafast.protocol.limits import RECORD_MAX, VERSIONS_MAX_COUNT

from libc.stdint cimport uint64_t

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.data.record cimport (
    Local,
    Record,
    Version,
    covers_context,
    forgets,
    has_marker_of,
    outlived,
    shown_name,
    supersedes,
    with_touch,
    write_name,
)
from dynafast._ext.request.stamps cimport lag_of
from dynafast._ext.request.table cimport RequestTable, max_age
from dynafast._ext.wire.connection cimport Options

cdef Py_ssize_t _RECORD_MAX = RECORD_MAX
cdef Py_ssize_t _VERSIONS_MAX = VERSIONS_MAX_COUNT


cdef inline uint64_t _expiry_of(const Version *version, const Options *options) noexcept:
    """Return when the value of a put ends. It counts from when the put was first sent, so all its copies end as one."""
    if options.ttl_ms == 0 or version.size < 0:
        return 0
    return (options.sent or version.time) + ms_to_time(options.ttl_ms)


cdef object _written_since():
    """Return the error for a put with the option ``only`` whose context is out of date."""
    return RefusedError("the key has been written since it was read: read it again", code="conflict")


cdef int check_only(Record held, Record seen, uint64_t now) except -1:
    """Refuse a put with the option ``only`` when there is a version that its client was not shown.

    Without a context, the put expects that the key has no value. A value that has expired by *now* does not contradict
    that, however long its marker waits for GC.
    """
    cdef const Version *dot
    cdef Py_ssize_t i
    for i in range(held.dot_count):
        dot = &held.dots[i]
        if not supersedes(seen, dot) and (seen.entry_count or not 0 < dot.expiry <= now):
            raise _written_since()
    return 0


cdef int check_remembered(Record known, const Options *options) except -1:
    """Refuse a retry if its first attempt may have been replaced so often that *known* has forgotten its name."""
    if forgets(known, options.sent):
        raise WriteUncertainError(
            "the key has changed too often since the first attempt to tell whether it was applied"
        )
    return 0


cdef Record as_replaced(Version *version, Record known, const Options *options):
    """Give a write that has been replaced the dot of a retry, and return *known* with that dot covered."""
    version.actor, version.counter, version.time = write_name(version.id), 1, options.sent
    return known.merged(Record([(version.actor, 1, version.time)]))


cdef class DotIssuer:
    """The dots of one node. *boot* is a random number, new at every start."""

    def __init__(self, RequestTable table not None, uint64_t boot):
        self.table = table
        self.boot = boot

    cdef bint is_late(self, const Options *options) noexcept:
        """Whether a put comes too late to take effect, since what it replaces, or what replaced it, may be forgotten.

        That is so if it was first sent before the present GC epoch, or longer ago than `max_age` allows.
        """
        cdef uint64_t age = max_age(options.ttl_ms), now = self.table.clock.now()
        cdef uint64_t floor = self.table.clock.floor(self.table.replica.epoch)
        return options.sent + age < now or options.sent < floor

    cdef Record settled(self, Version *version, Record known, const Options *options):
        """Return the record that shows that a write took effect before, and fill in its dot; None if it shows none.

        *version* keeps pointing to its own value, which its put holds, because it may outlive *known*.
        """
        cdef const Version *earlier = known.find_write(version.id)
        cdef Version own
        if earlier != NULL:
            own = version[0]
            version[0] = earlier[0]
            version.value, version.size, version.owner = own.value, own.size, own.owner
            return known
        return as_replaced(version, known, options) if outlived(known, version.id) else None

    cdef int issue(
        self, bytes key, Version *version, Record held, Record seen, const Options *options, Local *local
    ) except -1:
        """Give a new version, which has its time, a dot and an expiry. *local* becomes the record's private part."""
        if not options.overwrite:
            self._check_limits(version.size, held, seen)
        if options.retry:
            self._retry_dot(version, seen, options.sent)
        else:
            self._choose_dot(key, version, held, seen, local)
            local.actor = version.actor
            local.boot = self.boot
            local.counter = version.counter
        version.expiry = _expiry_of(version, options)
        return 0

    cdef Record touched(self, Version *version, Record known, Record seen, const Options *options):
        """Return the record after a touch, and fill in the dot of the newest value that it has changed.

        Raises:
            RefusedError: the values that the client has read are not here, have been replaced, or have expired.
        """
        cdef Record record = None
        cdef uint64_t sent = min(options.sent or version.time, version.time)
        version.expiry = _expiry_of(version, options)
        if covers_context(known, seen):     # else a value that has not arrived could pass for a replaced one
            record = with_touch(known, version, seen, sent + lag_of(self.table.clock))
            if record is None and options.retry and not has_marker_of(known, shown_name(seen)):
                # The value has been replaced since the first attempt.
                version.actor, version.counter, record = write_name(version.id), 1, known
        if record is None:
            raise _written_since()
        return record

    cdef int _retry_dot(self, Version *version, Record seen, uint64_t sent) except -1:
        """Give a retried write its dot and time. They follow from the write alone, so every node gives it the same."""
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
                " context, or put with overwrite=True", {"versions": live}, code="too-many-versions",
            )
        if size >= 0 and total + size > _RECORD_MAX:
            raise TooLargeError(
                f"the versions of the key would have {total + size} bytes together, and the limit is {_RECORD_MAX}:"
                " get it, resolve, and put with the context", {"bytes": total + size},
            )
        return 0
