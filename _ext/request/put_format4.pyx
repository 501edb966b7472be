"""Puts in a cluster that has not switched to data format 5. They follow the rules of the nodes of earlier releases.

Any replica coordinates, and ranks a write above the latest overwrite that it knows of. If a replica then reports a
version that hides the write, the write is stored again under a new dot and a higher rank. Since its first copy may have
been visible, crossed writes can be lost or come back. ``dynafast upgrade`` ends that.
"""

from dynafast.errors import RequestError, StoreError, UnavailableError

from libc.stdint cimport uint64_t

from dynafast._ext.bugs cimport injected
from dynafast._ext.data.record cimport (
    Local,
    Record,
    Version,
    covers_context,
    floor_of,
    forgets,
    is_outranked,
    may_have_hidden,
    name_by_value,
    names_beyond,
    outlived,
    rank_of,
    read_context,
    supersedes,
    write_name,
)
from dynafast._ext.request.dots cimport as_replaced, check_only, check_remembered
from dynafast._ext.request.put cimport PROCEED, RAISED, Put, Step
from dynafast._ext.request.quorum cimport Quorum
from dynafast._ext.request.stamps cimport lag_of
from dynafast._ext.request.table cimport RANKS_FORMAT, Operation, RequestTable
from dynafast._ext.wire.connection cimport Options

cdef enum:                          # what a record tells of a write; the higher value counts
    STANDING                        # nothing has replaced it, unless while it was hidden
    DOUBTFUL                        # it is gone. The record has too few names to tell whether a client replaced it
    REPLACED


cdef class Format4Put(Put):
    """A `Put` that may be written twice. Formats 2 and 3 use it too, without ranks."""

    cdef Step decide(self, Record known, Record seen, Local *local) except RAISED:
        cdef Record record
        cdef uint64_t name
        if self.is_touch(known, seen):
            name = name_by_value(known, &self.version, seen, self.table.clock.now())
            record = self.writer.dots.touched(&self.version, known, seen, &self.write.options, name)
        else:
            record = self.settled(known)
        if record is None:
            if self.write.options.only:
                check_only(known, seen)
            record = self.new_version(known, seen, local)
        self.record = record
        return PROCEED

    cdef bint is_touch(self, Record known, Record seen) except -1:
        """See `Put`. Earlier releases also send a touch after a read that found siblings, and expect an update of them.

        Only a record that has all that the client has seen can show siblings. One that lags may hold two values that
        the touched value has replaced. An update would then write that value again, and could undo its delete.
        """
        cdef Options *options = &self.write.options
        if Put.is_touch(self, known, seen) and not options.retry and covers_context(known, seen):
            options.touch = known.live_count(self.table.clock.now()) <= 1
        return options.touch

    cdef Record settled(self, Record known):
        """Do as `DotIssuer.settled`, also for a retry whose name *known* may have forgotten."""
        cdef const Options *options = &self.write.options
        cdef Record record = self.writer.dots.settled(&self.version, known, options)
        if record is not None or not options.retry:
            return record
        if not options.overwrite:
            check_remembered(known, options)
            return None
        if not forgets(known, options.sent):
            return None
        if self.table.enabled_format >= RANKS_FORMAT and floor_of(known).stamp < options.sent:
            return None                     # whatever had replaced this overwrite would have its rank as a floor
        return as_replaced(&self.version, known, options)   # even if it took effect, later writes have replaced it

    cdef Record new_version(self, Record held, Record seen, Local *local):
        cdef const Options *options = &self.write.options
        cdef Record replaced = seen
        if options.overwrite and seen.entry_count == 0:
            replaced = held
        elif options.overwrite:             # it replaces what the client was not shown too
            replaced = seen.merged(held)
            replaced.named = names_beyond(held, seen) + (seen.named or b"")
        self.version.ranked_once, self.version.floor_name = False, 0
        self.writer.dots.issue(self.key, &self.version, held, replaced, options, local)
        self.rank(held, seen)
        return self.writer.dots.added(&self.version, held, replaced)

    cdef int rank(self, Record held, Record seen) except -1:
        """Rank the new version above the latest overwrite that this node or the client knows of.

        An overwrite ranks by when it was first sent, so that a copy that arrives late hides no more than the first.
        """
        cdef Version *version = &self.version
        cdef const Options *options = &self.write.options
        cdef uint64_t rank, floor = max(floor_of(held).stamp, floor_of(seen).stamp)
        cdef uint64_t lag = lag_of(self.table.clock) if self.table.enabled_format >= RANKS_FORMAT else 0
        cdef Py_ssize_t i
        if options.overwrite and self.table.enabled_format >= RANKS_FORMAT:
            version.rank = version.floor = max(min(options.sent or version.time, version.time) + lag, floor + 1)
            return 0
        rank = max(version.time + lag, floor + 2)   # a late overwrite may take floor + 1
        version.rank = 0 if rank == version.time else rank
        version.floor = seen.seen_floor.stamp
        for i in range(held.dot_count):
            if options.overwrite or supersedes(seen, &held.dots[i]):
                version.floor = max(version.floor, held.dots[i].floor)
        return 0

    cdef int compare(self, Record theirs) except -1:
        """Remember the record of a replica if an unseen version there hides this write, or this is an overwrite."""
        cdef Py_ssize_t i
        cdef Version *dot
        for i in range(theirs.dot_count):
            dot = &theirs.dots[i]
            if self.record.covers(dot.actor, dot.counter):
                continue
            if self.write.options.overwrite or dot.floor >= rank_of(&self.version):
                self.told = theirs if self.told is None else self.told.merged(theirs)
        return 0

    cdef int conclude(self) except -1:
        cdef int fate = STANDING
        if self.rewrites or self.write.options.touch:
            return Quorum.conclude(self)
        if self.told is None and self.record.dot_count > 1 and is_outranked(self.record, self.version.id):
            self.told = self.record         # a retry has found its first copy, which was not written again
        if injected("ack-hidden") and not self.write.options.overwrite: self.told = None
        if self.told is None or (fate := self.fate()) == REPLACED:
            return Quorum.conclude(self)
        if fate == STANDING and (self.write.options.overwrite or self.told.find_write(self.version.id) != NULL):
            return self.again()
        return self.refuse("uncertain", "a concurrent write has replaced this one, perhaps before it was visible", {})

    cdef int fate(self) except -1:
        """Return what has become of this write. If it was replaced, or a retry has overtaken it, it must not win."""
        cdef Local local
        cdef int fate = _fate_in(self.told, &self.version)
        if fate == REPLACED or (not self.write.options.retry and self.told.counter_of(write_name(self.version.id))):
            return REPLACED
        try:
            return max(fate, _fate_in(self.table.replica.load(self.object_key, &local), &self.version))
        except StoreError:
            return fate

    cdef int again(self) except -1:
        """Write once more, above the versions that replicas have reported. An overwrite also covers them.

        No write that was acknowledged before this one was sent may hide it. One more round is enough for that. Any two
        write quorums meet, so the first responses have reported all such versions. What later responses report was
        written at the same time, and either value may win.
        """
        cdef RequestTable table = self.table
        cdef Local local
        cdef Record held, known, told = self.told, seen = self.seen_again()
        self.rewrites += 1
        table.clock.observe(self.told.newest())
        self.told = None
        self.finish()
        try:
            self.start(
                table, self.client, self.client_id, self.key, self.write.position, self.wanted,
                self.wanted_primaries, self.strict,
            )
            if self.strict and table.view.mine(self.partition) == 0:     # this node would be a fallback
                raise UnavailableError("this node is no longer a replica of the key", {"needed": self.need})
            self.check_reachable()
            held = table.replica.load(self.object_key, &local)   # rarely from the disk: the key was just written
            self.write.options.retry = False     # the dot of a repeat is used up
            self.version.time = table.clock.tick()
            known = held if self.write.options.overwrite else held.merged(told)
            self.record = self.new_version(known, seen, &local)
            self.store(held, &local)
        except (StoreError, RequestError) as error:
            return self.rejected(error)
        return 0

    cdef Record seen_again(self):
        """Return what the second version of this write replaces: at least the first one."""
        cdef Record seen
        if self.write.options.overwrite:
            return self.told.merged(self.record)
        seen = Record() if self.write.context is None else read_context(self.write.context, self.key, self.table.seal)
        seen.named = (<object>write_name(self.version.id)).to_bytes(8, "big") + (seen.named or b"")
        return seen

    cdef Operation voter(self):
        return Vote(self) if self.rewrites else self

    cdef int covered(self) except -1:
        return 0 if self.rewrites else Put.covered(self)

    cdef int rejected(self, object error) except -1:
        if self.rewrites:
            return self.refuse("uncertain", f"a concurrent write won, and the retry failed: {error}", {})
        return Put.rejected(self, error)


cdef class Vote(Operation):
    """Counts this node's own record for a put that was written again, once an fsync covers it."""

    cdef Put put

    def __init__(self, Put put not None):
        self.put = put

    cdef int covered(self) except -1:
        return self.put.vote(synced=True) if self.put.table.pending.has(self.put) else 0


cdef int _fate_in(Record record, const Version *version) except -1:
    """Return what *record* tells of the write of *version*."""
    if outlived(record, version.id):
        return REPLACED
    if injected("names-alone"): return STANDING
    if record.find_write(version.id) != NULL or not record.covers(version.actor, version.counter):
        return STANDING
    if injected("gone-is-replaced"): return REPLACED
    if not may_have_hidden(record, version):
        return REPLACED
    if injected("rewrite-in-doubt"): return STANDING
    return DOUBTFUL if forgets(record, 0) else STANDING
