"""Puts, deletes and touches at their coordinator.

`Put.run` takes a write through its phases, up to the store. Then `replicate` sends the new record, `compare` looks at
what replicas report, and `conclude` responds. The module ``replication`` counts their responses.

Nothing is changed before `store`. So a write that must wait, ask other replicas or go to its home drops its `Put`, and
starts again later with a new one.
"""

from dynafast.errors import RefusedError, RequestError, StoreBusyError, StoreError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from dynafast._ext.clock cimport MAX_OFFSET, ms_to_time
from dynafast._ext.data.record cimport (
    Local,
    Record,
    Version,
    covers_context,
    floor_of,
    has_expired_unseen,
    read_context,
    top_of,
    with_put,
)
from dynafast._ext.pools cimport pool
from dynafast._ext.request.counting cimport count_bits
from dynafast._ext.request.dots cimport DotIssuer, check_only, check_remembered
from dynafast._ext.request.quorum cimport too_many
from dynafast._ext.request.replication cimport Replication
from dynafast._ext.request.retry cimport inquire, later_put
from dynafast._ext.request.routing cimport Router, is_relayed_by_a_replica
from dynafast._ext.request.rules cimport (
    ASK,
    CONTESTED,
    LATE,
    QUORUM,
    SURE,
    TOO_FEW,
    UNCERTAIN,
    UNSURE,
    Attempt,
    is_contested,
    judge,
    rank_once,
)
from dynafast._ext.request.stamps cimport Stamps
from dynafast._ext.request.table cimport ID_SIZE, Deferred, RequestTable
from dynafast._ext.request.view cimport Peer
from dynafast._ext.request.write cimport WriteRequest, size_of
from dynafast._ext.wire.connection cimport LARGE, Options

cdef enum:
    STALE_MAX = 4096                # writes that a peer refused for an old GC epoch, and that are to be sent again


cdef class Writer:
    """What the puts of one node share."""

    def __init__(self, RequestTable table not None, DotIssuer dots not None, Router router not None):
        self.table = table
        self.dots = dots
        self.router = router
        self.stamps = Stamps(table.clock)
        self.unseen = Record()
        self.stale = []

    cdef int retry_stale(self) except -1:
        """Send writes again that a peer refused for an old GC epoch, once this node has the new one too."""
        cdef list stale = self.stale
        self.stale = []
        for put, place, epoch, since_ns in stale:
            if not (<Put>put).resend(place, epoch, since_ns):
                self.stale.append((put, place, epoch, since_ns))
        return 0


cdef class Put(Replication):
    """One attempt of this node to coordinate a write."""

    cdef int begin(self, Writer writer, WriteRequest write) except -1:
        """Run the phases up to `store`, and turn errors into a response. Return 1 if the write is put off."""
        cdef int is_put_off
        self.writer = writer
        self.write = write
        self.memory = writer.table.memory
        _fill_version(self, write)
        try:
            is_put_off = self.put_off(self.run())
        except RequestError as error:
            write.conn.fail(write.id, error.code, str(error), error.details)
            return 0
        except StoreError as error:
            return self.rejected(error)
        writer.table.commits.bound_staged()
        return is_put_off

    cdef Step run(self) except RAISED:
        """Stage the write, or return what keeps it from that."""
        cdef Record seen, held
        cdef Local local
        cdef Step step = self.admit()
        if step != PROCEED:
            return step
        seen = _context_of(self)
        held = self.table.peek_staged(self.object_key, &local, borrow=False)
        step = self.load(held, seen)
        if step != PROCEED:
            return step
        step = self.decide(_learn(self, held), seen, &local)
        if step == PROCEED:
            self.store(held, &local)
        return step

    cdef Step admit(self) except RAISED:
        """Refuse a write that is too old, or for which too few nodes can be reached."""
        cdef RequestTable table = self.writer.table
        cdef WriteRequest write = self.write
        cdef const Options *options = &write.options
        if options.sent and self.writer.dots.is_late(options):
            write.conn.fail(
                write.id, "late", "the write was first sent too long ago: a retry could bring back deleted data",
                {"time": max(table.clock.now(), table.clock.floor(table.replica.epoch))},
            )
            return REFUSED
        if options.retry and write.found is None:
            return ASK_REPLICAS
        if options.durable > table.view.replicas:
            raise too_many(options.durable, table.view.replicas)
        self.start(
            table, write.conn, write.id, write.key, write.position, options.need or table.write_quorum,
            options.primaries, options.strict,
        )
        if options.durable > self.view.replicas:
            self.span_regions()
        elif self.view is not table.view:
            self.enter_other_regions()
        if self.forwarded and is_relayed_by_a_replica(table, write):
            self.forwarded = False          # the client's ring map is right
        self.check_reachable()
        return AWAIT_STORE if table.backlog.stalled else PROCEED

    cdef Step load(self, Record held, Record seen) except RAISED:
        """Check that the write has all that it needs in memory. *held* is None if only the disk has the record."""
        cdef WriteRequest write = self.write
        if held is None:
            return AWAIT_RECORD
        if write.options.touch and write.found is None and _lacks_value(held, seen):
            return ASK_REPLICAS
        self.value_bytes = held.value_bytes() + self.version.size
        if self.value_bytes >= LARGE and not self.table.admit(self, write.conn, write.id, self.value_bytes):
            return AWAIT_MEMORY
        return PROCEED

    cdef Step decide(self, Record known, Record seen, Local *local) except RAISED:
        """Rank the write, and apply the ``rules``. If it may proceed, `record` becomes the key's next record."""
        cdef Writer writer = self.writer
        cdef WriteRequest write = self.write
        cdef Record record, found
        cdef Attempt attempt
        cdef uint64_t stamp
        if self.is_touch(known, seen):
            self.verdict = SURE
            self.record = writer.dots.touched(&self.version, known, seen, &write.options)
            return PROCEED
        if not write.options.overwrite and (write.options.only or floor_of(known).stamp or seen.seen_floor.stamp):
            if writer.router.sends_home(write):
                return SENT_HOME
        found = _describe(&attempt, self, known)
        stamp = writer.stamps.stamp_of(write, known, &attempt)
        rank_once(&self.version, stamp, seen, write.options.overwrite)
        record = writer.dots.settled(&self.version, known, &write.options)
        if record is None and write.options.only:
            check_only(known, seen, self.version.time)
            if writer.stamps.is_reserved(write, known):
                raise RefusedError("the key is about to be overwritten: read it again", code="conflict")
            if found is None and not attempt.at_home:       # the previous home may have taken another update
                return ASK_REPLICAS
        self.verdict = judge(&self.version, known, found, &attempt)
        if self.verdict == ASK:
            return ASK_REPLICAS
        if self.verdict in (LATE, UNCERTAIN):
            writer.stamps.refuse(write, &self.version, known, &attempt)
            return REFUSED
        if record is None:
            if attempt.is_retry and not write.options.overwrite and self.version.rank >= floor_of(known).stamp:
                check_remembered(known, &write.options)     # no floor would drop a second copy
            writer.dots.issue(self.key, &self.version, known, seen, &write.options, local)
            record = with_put(known, &self.version, seen)
        self.record = record
        return PROCEED

    cdef bint is_touch(self, Record known, Record seen) except -1:
        """Whether the write only changes an expiry. Refuses a touch if the key has a version that its read lacked."""
        cdef Options *options = &self.write.options
        if options.touch and not options.retry:
            check_only(known, seen, self.version.time)
        return options.touch

    cdef int store(self, Record held, Local *local) except -1:
        """Stage `record` in the place of *held*. `replicate` follows once the store has accepted it."""
        cdef Record record = self.record
        cdef RequestTable table = self.table
        cdef int stands_in = self.slots[self.place(table.me)].target
        cdef Peer target = None if stands_in < 0 else <Peer>self.slots[stands_in].peer
        self.epoch = table.replica.epoch
        self.replaced = 0
        if record is held or (held.covers(self.version.actor, self.version.counter) and held.relation(record) & 1):
            self.record = held              # nothing new, but the write may still lack replicas
            if target is not None:
                table.replica.merge(self.object_key, held, target.id)
            return table.commits.stage(self)
        if table.commits.keep(self.object_key, held, record, local, 0 if target is None else target.number):
            self.replaced = held.hash() if held.entry_count and not _expires_sooner(record, held) else 0
        return table.commits.stage(self)

    cdef int compare(self, Record theirs) except -1:
        if self.verdict == UNSURE and is_contested(&self.version, self.record, theirs):
            self.verdict = CONTESTED
        return 0

    cdef int conclude(self) except -1:
        """Acknowledge the write, unless it is contested. A receipt that counts a fallback promises no order anyway."""
        if self.verdict == CONTESTED and not _counts_a_fallback(self):
            return self.leave_uncertain("another node has taken a write of this key with a later timestamp", {})
        return Replication.conclude(self)

    # ---- waiting

    cdef bint put_off(self, Step step) except -1:
        """Arrange for the write to start again, if *step* asks for that. Return whether it is yet to be stored."""
        if step == ASK_REPLICAS:
            inquire(self.writer.table, self.write)
        elif step == AWAIT_STORE:
            self.pause()
        elif step == AWAIT_RECORD:
            self.deferred().await_record(size_of(self.write), self.write.options.deadline_ns)
        elif step == AWAIT_MEMORY:
            self.deferred().await_memory(self.value_bytes, self.write.options.deadline_ns)
        return step not in (PROCEED, REFUSED)

    cdef Deferred deferred(self):
        """Return a request that starts this put again."""
        cdef Deferred later = later_put(self.table, self.write)
        later.arrived_ns = self.arrived_ns
        return later

    cdef int pause(self) except -1:
        """Let a put that the store refused, or would refuse now, start again once the store takes writes. Returns 1."""
        cdef RequestTable table = self.table
        cdef Deferred later = self.deferred()
        later.memory = self.memory
        if later.memory is not None:          # its connection has counted the value
            later.deferred_bytes = 0
        try:
            table.backlog.check_deferred(later.deferred_bytes)
        except StoreError as error:
            table.fail_store(self.client, self.client_id, error)
            return 1
        table.enlist_until(later, self.write.options.deadline_ns)
        table.backlog.pause(later)
        return 1

    cdef int rejected(self, object error) except -1:
        """Pause, refuse or relay a put that this node's store has not taken, or whose record it could not read."""
        self.finish()
        if isinstance(error, StoreBusyError):
            return self.pause()
        return self.deferred().arrived(error)

    cdef bint await_epoch(self, int place, uint64_t epoch) except -1:
        if len(self.writer.stale) >= STALE_MAX:
            return False
        self.writer.stale.append((self, place, epoch, self.table.now_ns))
        return True


pool(Put)


cdef inline Record _context_of(Put put):
    """Return what the client has seen of the key. Raises BadContextError."""
    cdef Record seen = put.writer.unseen
    if put.write.context is not None:
        seen = read_context(put.write.context, put.key, put.table.seal)
    return seen


cdef inline bint _lacks_value(Record held, Record seen) noexcept:
    """Whether only other replicas may have a value that a client with the context *seen* has read."""
    return not covers_context(held, seen) or has_expired_unseen(held, seen)


cdef inline bint _expires_sooner(Record record, Record held) noexcept:
    """Whether a write shortens the TTL of its key. A replica must then read *held*, to index the key again."""
    cdef uint64_t before = held.expiry()
    return before != UINT64_MAX and record.expiry() < before


cdef inline Record _learn(Put put, Record held):
    """Return *held* with what other replicas have reported, and give the write a time after all of that."""
    cdef Record found = put.write.found
    cdef Record known = held if found is None or held.relation(found) & 1 else held.merged(found)
    put.table.clock.observe(known.newest())
    put.version.time = put.table.clock.tick()
    return known


cdef inline Record _describe(Attempt *attempt, Put put, Record known):
    """Fill in *attempt*. Return what replicas have reported, or None. With ``w=1``, this node is a quorum by itself."""
    cdef WriteRequest write = put.write
    cdef Record found = write.found
    memset(attempt, 0, sizeof(Attempt))
    attempt.is_retry = write.options.retry
    attempt.at_home = put.writer.router.is_settled_home(write)
    attempt.far_future = ms_to_time(put.table.clock.steady_ms + MAX_OFFSET)
    if found is not None:
        attempt.asked = QUORUM if write.found_by_quorum else TOO_FEW
    elif put.need <= 1 and put.wanted <= count_bits(put.view.mine(put.partition)):
        attempt.asked, found = QUORUM, known
    if found is not None:
        attempt.bound.top, attempt.bound.source = top_of(found), attempt.asked
    return found


cdef bint _counts_a_fallback(Put put) noexcept:
    cdef int i
    for i in range(put.count):
        if put.slots[i].target >= 0 and put.counted(i):
            return True
    return False


cdef inline void _fill_version(Put put, WriteRequest write) noexcept:
    """Give the version of a put its write id and its value. The put holds the value, since the version points to it."""
    cdef Version *to = &put.version
    put.value = write.value
    to.size = -1
    if put.value is not None:
        to.size = PyBytes_GET_SIZE(put.value)
        to.value = <uint8_t *>PyBytes_AS_STRING(put.value)
        to.owner = <PyObject *>put.value
    memcpy(to.id, write.write_id, ID_SIZE)
