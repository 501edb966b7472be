"""Puts and deletes, from the client's request to the last acknowledgement or hint.

A coordinator sends its whole merged record, never the new version alone, with the GC epoch that its node had when it
read the record.
"""

from dynafast.errors import RequestError, StoreBusyError, StoreError, UnavailableError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from dynafast._ext.bugs cimport injected, wrong
from dynafast._ext.codec cimport Buffer, Cursor, decode_item, put_uint, read_null, read_uint
from dynafast._ext.data.record cimport (
    Local,
    Record,
    Version,
    covers_context,
    decode_record,
    forgets,
    is_outranked,
    may_have_hidden,
    outlived,
    rank_of,
    read_context,
    supersedes,
    write_name,
)
from dynafast._ext.invariants cimport violated
from dynafast._ext.request.counting cimport hosts_needed, reaches
from dynafast._ext.request.dots cimport DotIssuer, written_since
from dynafast._ext.request.messages cimport (
    DIRECT_MAX,
    STORED_KEPT,
    STORED_SYNCED,
    put_given,
    put_replace,
    put_store,
    put_written,
)
from dynafast._ext.request.quorum cimport ASKED, DONE, FAILED, Quorum, Slot, too_many
from dynafast._ext.request.retry cimport inquire, later_put
from dynafast._ext.request.table cimport (
    ID_SIZE,
    REMOVING,
    STALE_WAIT_NS,
    WRITING,
    Deferred,
    Operation,
    RequestTable,
    check_synced,
    deadline_of,
    log_if_slow,
    position_in,
)
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport DURABLE, ERROR, LARGE, REPAIR, REPORT, STORED, Connection, Options

cdef enum:
    STALE_MAX = 4096                # writes that a peer refused for an old round number, and that are to be sent again

cdef enum:                          # what a record tells of a write; the higher value counts
    STANDING                        # nothing has replaced it, unless while it was hidden
    DOUBTFUL                        # it is gone, and too many names are too, to tell whether it was hidden then
    REPLACED


cdef class Writer:
    """Coordinates the puts of one node."""

    def __init__(self, RequestTable table not None, DotIssuer dots not None):
        self.table = table
        self.dots = dots
        self.unseen = Record()
        self.stale = []

    cdef int coordinate(
        self, Connection conn, uint64_t id, bytes key, uint64_t position, object value, bytes context,
        const uint8_t *write_id, const Options *options, Record remote,
    ) except -1:
        """Coordinate a put at this node. *remote*: for a repeated put, the record that other nodes have; else None."""
        cdef RequestTable table = self.table
        cdef Deferred later
        cdef Put put
        cdef Record seen, held
        cdef Local local
        cdef Py_ssize_t needed
        if remote is not None and options.strict and not table.view.mine(table.view.locate(position)):
            # This node has lost its seat while it asked other nodes, and sloppy=false allows no fallback.
            return table.begin_put(conn, id, key, value, context, write_id, options)
        if options.sent and self.dots.is_late(options):
            conn.fail(id, "late", "the write was first sent too long ago: a retry could bring back deleted data",
                      {"time": max(table.clock.now(), table.clock.floor(table.replica.round))})
            return 0
        if injected("ask-nobody") and options.retry: remote = self.unseen
        if options.retry and remote is None:
            return inquire(table, conn, id, key, position, value, context, write_id, options)
        put = Put.__new__(Put)
        put.writer = self
        put.memory = table.memory
        put.options = options[0]
        put.options.touch = options.touch and table.has_ranks
        if injected("touch-rewrites"): put.options.touch = False
        put.value = value
        put.context = context
        put.remote = remote
        put.patience_ms = options.timeout_ms
        _fill_version(&put.version, value, write_id)
        try:
            if options.durable > table.view.replicas:
                raise too_many(options.durable, table.view.replicas)
            put.start(
                table, conn, id, key, position, options.need or table.write_quorum, options.primaries,
                options.strict,
            )
            put.check_reachable()
            if table.backlog.stalled:
                return put.pause()
            seen = self.unseen if context is None else read_context(context, key, table.seal)
            if injected("nameless-context"): seen.named = None
            if injected("endless-context"): seen.last = 0
            held = table.peek_staged(put.object_key, &local)
            if held is None:
                later = put.deferred()
                later.await_record(later.deferred_bytes, options.timeout_ms)
                return 1
            if put.options.touch and remote is None and not covers_context(held, seen):     # others have the value
                return inquire(table, conn, id, key, position, value, context, write_id, options)
            needed = held.value_bytes() + put.version.size
            if needed >= LARGE and not table.admit(put, conn, id, needed):
                return put.deferred().await_memory(needed, options.timeout_ms)
            put.write(held, &local, seen, remote)
        except RequestError as error:
            conn.fail(id, error.code, str(error), error.details)
            return 0
        except StoreBusyError:
            return put.pause()
        except StoreError as error:
            return _store_failed(put, error)
        table.commits.bound_staged()
        return 0

    cdef int retry_stale(self) except -1:
        """Send writes again that a peer refused for an old round number, once this node has the new number too.

        The records are read again.
        """
        cdef list stale = self.stale
        cdef Put put
        cdef Record held
        cdef Local local
        self.stale = []
        for request, place, number, since in stale:
            put = request
            if not self.table.pending.has(put) or put.slots[<int>place].state != ASKED:
                continue
            if self.table.replica.round < number:
                if self.table.now_ns - since >= STALE_WAIT_NS:
                    self.table.node.follow_round(number)  # this node was not asked to agree to that round
                self.stale.append((put, place, number, since))
                continue
            try:
                held = self.table.replica.load(put.object_key, &local)
            except StoreError:
                continue                    # it ends at its deadline
            if not held.covers(put.version.actor, put.version.counter):
                put.fail(place)             # the record here was damaged, and restored from replicas without this write
                continue
            put.record = held
            put.epoch = self.table.replica.round
            put.send(place, put.record)
        return 0


cdef class Put(Quorum):
    """One put or delete. It answers after W acknowledgements, and goes on until each replica, or a hint, has the write.

    Source: Dynamo, sections 4.5 and 4.6.
    """

    cdef int start(
        self, RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, int need, int primaries,
        bint strict,
    ) except -1:
        """See `Quorum`. A put also goes to the targets that have no seat yet."""
        Quorum.start(self, table, conn, id, key, position, need, primaries, strict)
        for peer in <tuple>table.view.extras[self.partition]:
            if peer is not table.me and (<Peer>peer).reachable():
                self.enter(peer, 0, target=-1, extra=True)
        return 0

    cdef int write(self, Record held, Local *local, Record seen, Record remote) except -1:
        """Issue the dot and store the new record, or find that the write has taken effect already.

        *remote*: for a repeated put, the record that other nodes have; else None.
        """
        cdef RequestTable table = self.table
        cdef Record known = held if remote is None or remote.entry_count == 0 else held.merged(remote)
        cdef Record record = None
        cdef int mine = self.place(table.me)
        cdef uint64_t target = 0
        if self.slots[mine].target >= 0:
            target = (<Peer>self.slots[self.slots[mine].target].peer).number
        if self.options.touch and not self.options.retry:
            _check_only(known, seen)
            self.options.touch = known.live_count(table.clock.now()) <= 1   # else it is an update of the siblings
        if self.options.touch:
            record = self.writer.dots.touched(&self.version, known, seen, &self.options)
        elif not self.rewrites:
            record = self.writer.dots.settled(&self.version, known, &self.options)
        self.epoch = table.replica.round
        self.replaced = 0
        if injected("found-is-done") and record is not None: self.wanted, self.need, self.primaries = 1, 1, 0
        if record is None:
            if injected("ignore-only"): self.options.only = False
            if self.options.only:
                _check_only(known, seen)
            self.record = self.writer.dots.new_version(self.key, &self.version, known, seen, &self.options, local)
            if injected("trim-early"): self.record = wrong.trimmed(self.record)
            if injected("nameless-version"): self.record = Record(self.record.context, self.record.versions)
            if injected("send-before-write"): self.replicate()
        elif record is held or held.relation(record) & 1:
            self.record = held               # nothing new, but the write may still lack replicas
            if target:
                table.replica.merge(self.object_key, held, (<Peer>self.slots[self.slots[mine].target].peer).id)
            return table.commits.stage(self)
        else:
            self.record = record
        if table.commits.keep(self.object_key, held, self.record, local, target) and held.entry_count:
            self.replaced = held.hash()
        return table.commits.stage(self)

    cdef Deferred deferred(self):
        """Return a request that starts this put again."""
        cdef Deferred later = later_put(self.key, self.value, self.context, self.version.id, &self.options, self.remote)
        later.arrived_ns = self.arrived_ns
        later.bind(self.table, self.client, self.client_id, self.key, self.object_key)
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
        table.enlist(later, self.options.timeout_ms)
        table.backlog.pause(later)
        return 1

    cdef int keep_hint(self, Peer target) except -1:
        """Keep the record as a hint for a holder that does not have it. This does not count for the quorum."""
        cdef RequestTable table = self.table
        if injected("drop-hint"): return 0
        if target.me:
            return 0
        try:
            table.replica.add_hint(self.object_key, target.id)
        except StoreError:
            pass                            # too many hints, or the disk refuses: anti-entropy brings the record
        return 0

    cdef int full_disks(self) noexcept:
        cdef int i, full = 0
        for i in range(self.count):
            full += (<Peer>self.slots[i].peer).full and not (<Peer>self.slots[i].peer).me
        return full

    cdef bint can_ask(self, Peer who) noexcept:
        return who.reachable() and (who.me or not who.full)

    cdef bint met(self) noexcept:
        if injected("ack-before-w"): return self.seats(primaries=False, pending=False, synced=False) >= 1
        return Quorum.met(self) and self.synced_enough(pending=False)

    cdef bint synced_enough(self, bint pending) noexcept:
        """Whether enough nodes have synced the write (option dw). *pending*: count the responses that may come."""
        cdef int wanted = self.options.durable
        return wanted == 0 or reaches(
            self.tally(primaries=False, pending=pending, synced=True), wanted, hosts_needed(wanted, self.hosts)
        )

    cdef bint hopeless(self) noexcept:
        return Quorum.hopeless(self) or not self.synced_enough(pending=True)

    def lacking(self, bint pending):
        """See `Quorum`; if nothing else is lacking, it is nodes that have fsynced the write."""
        cdef int wanted = self.options.durable
        return Quorum.lacking(self, pending) or self.short_of(
            "synced replicas", hosts_needed(wanted, self.hosts), wanted, pending, primaries=False, synced=True
        )

    cdef int vote(self, bint synced) except -1:
        """Count this node's own record as its answer."""
        cdef int place = self.place(self.table.me)
        cdef Slot *slot
        if place < 0 or self.slots[place].state != ASKED:
            return 0
        if synced:
            check_synced(self)
        slot = &self.slots[place]
        slot.state = DONE
        slot.done_ns = self.table.now_ns
        slot.synced = synced
        if slot.target < 0:
            slot.stated = self.table.view.mine(self.partition)
        else:
            slot.kept = True
        return self.check_quorum()

    cdef int ask(self, int place) except -1:
        return self.send(place, self.record)

    cdef int send(self, int place, Record record) except -1:
        """Send the whole merged record to one node."""
        cdef Buffer out = self.table.scratch
        cdef Slot *slot = &self.slots[place]
        cdef Peer peer = <Peer>self.slots[place].peer
        cdef Peer target
        cdef int flags = (REPORT if self.options.overwrite else 0) | (DURABLE if self.options.durable else 0)
        if slot.state != ASKED or peer.me:
            return 0
        slot.sent_ns = self.table.now_ns
        out.size = 0
        if slot.target >= 0:
            target = <Peer>self.slots[slot.target].peer
            put_store(out, self.rid, self.key, target.number, flags, self.epoch, record)
        else:
            put_store(out, self.rid, self.key, 0, REPAIR if slot.extra else flags, self.epoch, record)
        return peer.link.send_message(self.rid, out.data, out.size)

    cdef int ask_fallback(self, int place) except -1:
        """Ask a fallback in the place of a node. If there is none, this node keeps a hint, which does not count."""
        cdef Slot *slot = &self.slots[place]
        cdef int origin = place if slot.target < 0 else slot.target
        cdef int i
        if slot.covered or slot.extra or slot.expected == 0:
            return 0
        Quorum.ask_fallback(self, place)
        if self.slots[origin].state == DONE and self.slots[origin].stated:
            return 0
        for i in range(self.count):
            if self.slots[i].target == origin and self.slots[i].state in (ASKED, DONE) and not self.slots[i].covered:
                return 0
        return self.keep_hint(<Peer>self.slots[origin].peer)

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        cdef uint64_t seats = 0, flags = 0
        cdef Slot *slot
        cdef int place = self.place(who)
        if place < 0 or self.slots[place].state != ASKED:
            return 0
        slot = &self.slots[place]
        if op == ERROR:
            message = decode_item(body.at, body.end - body.at)
            if len(message) == 5 and message[2] == "stale-round" and isinstance(message[4], dict):
                number = message[4].get("round")
                if isinstance(number, int) and 0 <= number < 2**63 and len(self.writer.stale) < STALE_MAX:
                    self.writer.stale.append((self, place, number, self.table.now_ns))
                    return 0
            who.full = len(message) == 5 and message[2] == "store-error"    # until a heartbeat tells otherwise
            return self.fail(place)
        if op != STORED or not read_uint(rest, &seats) or seats > 0xFF or not read_uint(rest, &flags):
            return self.fail(place)
        who.answered(self.table.now_ns - slot.sent_ns)
        if read_null(rest):
            if not read_null(rest):
                self.compare(decode_record(PyBytes_FromStringAndSize(<const char *>rest.at, rest.end - rest.at)))
        else:
            message = decode_item(body.at, body.end - body.at)
            self.take_owners(message[4] if len(message) > 4 else None)
            slot = &self.slots[place]       # `take_owners` may have moved the slots
        slot.state = DONE
        slot.done_ns = self.table.now_ns
        slot.stated = <uint8_t>seats
        slot.synced = flags & STORED_SYNCED
        slot.kept = slot.target >= 0 and flags & STORED_KEPT
        if slot.target >= 0 and not slot.kept:
            slot.state = FAILED
            self.ask_fallback(place)
        elif seats == 0 and slot.target < 0 and not slot.extra:
            self.reroute()
        return self.check_quorum()

    cdef int take_owners(self, object owners) except -1:
        """Ask the *owners* of the partition's seats too, which a node without a seat has named in its answer."""
        cdef int at
        if not isinstance(owners, list):
            raise ValueError("owners must be a list")
        for owner in owners:
            if not isinstance(owner, list) or len(owner) != 2 or type(owner[1]) is not int or not 0 < owner[1] < 256:
                raise ValueError("owners must be [node id, seats]")
            peer = self.table.node.peers.get(owner[0]) if isinstance(owner[0], bytes) else None
            if peer is not None and self.place(peer) < 0:
                at = self.enter(peer, owner[1], target=-1, extra=False)
                if at >= 0:
                    self.ask(at)
        return 0

    cdef int compare(self, Record theirs) except -1:
        """Remember the record of a replica if an unseen version there hides this write, or this is an overwrite."""
        cdef Py_ssize_t i
        cdef Version *dot
        for i in range(theirs.dot_count):
            dot = &theirs.dots[i]
            if self.record.covers(dot.actor, dot.counter):
                continue
            if self.options.overwrite or dot.floor >= rank_of(&self.version):
                self.told = theirs if self.told is None else self.told.merged(theirs)
        return 0

    cdef int conclude(self) except -1:
        cdef int fate = STANDING
        if self.rewrites or self.options.touch:
            return Quorum.conclude(self)
        if self.told is None and self.record.dot_count > 1 and is_outranked(self.record, self.version.id):
            self.told = self.record         # a retry has found its first copy, which was not written again
        if injected("ack-hidden") and not self.options.overwrite: self.told = None
        if self.told is None or (fate := self.fate()) == REPLACED:
            return Quorum.conclude(self)
        if fate == STANDING and (self.options.overwrite or self.told.find_write(self.version.id) != NULL):
            return self.again()
        return self.refuse("uncertain", "a concurrent write has replaced this one, perhaps before it was visible", {})

    cdef int fate(self) except -1:
        """Return what has become of this write. If it was replaced, or a retry has overtaken it, it must not win."""
        cdef Local local
        cdef int fate = _fate_in(self.told, &self.version)
        if fate == REPLACED or (not self.options.retry and self.told.counter_of(write_name(self.version.id))):
            return REPLACED
        try:
            return max(fate, _fate_in(self.table.replica.load(self.object_key, &local), &self.version))
        except StoreError:
            return fate

    cdef tuple subject(self):
        return REMOVING if self.value is None else WRITING, self.key

    cdef int reply(self) except -1:
        if self.count_in(DONE) < self.need:
            violated("a write would be acknowledged with fewer responses than its quorum")
        self.table.stats.note(self.client, REMOVING if self.value is None else WRITING, self.arrived_ns)
        cdef bint large = self.options.returns and self.record.value_bytes() >= DIRECT_MAX
        return self.client.written(self.client_id, self, large)

    cdef int fields(self, Buffer out) except -1:
        cdef bint give = self.options.returns
        cdef uint64_t now = self.table.clock.now()
        if injected("put-context"): give = True
        put_written(out, self.record, &self.version, self.key, give, self.table.seal, now)
        self.receipt(out, 0)
        put_uint(out, self.table.clock.now())
        return put_given(out, self.record, self.options.returns, now)

    cdef int again(self) except -1:
        """Write once more, above the versions that replicas have reported. An overwrite also covers them.

        No write that was acknowledged before this one was sent may hide it. One more round is enough for that. Any two
        write quorums meet, so the first responses have reported all such versions. What later responses report was
        written at the same time, and either value may win.
        """
        cdef RequestTable table = self.table
        cdef Local local
        cdef Record held, told = self.told, seen = self.seen_again()
        cdef int64_t left_ms = (self.deadline_ns - table.now_ns) // 1_000_000
        self.rewrites += 1
        self.patience_ms = max(left_ms, 1)
        table.clock.observe(self.told.newest())
        self.told = None
        self.finish()
        try:
            self.start(
                table, self.client, self.client_id, self.key, position_in(self.table, self.key), self.wanted,
                self.wanted_primaries, self.strict,
            )
            if self.strict and table.view.mine(self.partition) == 0:     # this node would be a fallback
                raise UnavailableError("this node is no longer a replica of the key", {"needed": self.need})
            self.check_reachable()
            held = table.replica.load(self.object_key, &local)   # rarely from the disk: the key was just written
            self.options.retry = False     # the dot of a repeat is used up
            self.options.only = False
            self.write(held, &local, seen, None if self.options.overwrite else told)
        except (StoreError, RequestError) as error:
            return self.rejected(error)
        return 0

    cdef Record seen_again(self):
        """Return what the second version of this write replaces: at least the first one."""
        cdef Record seen
        if self.options.overwrite:
            return self.told.merged(self.record)
        seen = Record() if self.context is None else read_context(self.context, self.key, self.table.seal)
        seen.named = (<object>write_name(self.version.id)).to_bytes(8, "big") + (seen.named or b"")
        return seen

    cdef int accepted(self) except -1:
        """Replicate the write. This node's own record counts once a sync covers it."""
        cdef RequestTable table = self.table
        cdef bint sync = table.group or self.options.durable
        if injected("ack-before-flush"): sync = False
        if self.count > 1 or sync:          # else there is nothing to wait for
            self.replicate()
        if sync:
            return table.commits.await_sync(Vote(self) if self.rewrites else self)
        return self.vote(synced=table.group)

    cdef bint can_replace(self) noexcept:
        """Whether the replicas are sent the digest of the replaced record, so that they need not read theirs.

        They have about as much data as this node, so that pays only if this node keeps digests too.
        """
        cdef int i
        if not self.table.replica.keeps_digests() or self.options.retry or not self.replaced:
            return False
        if injected("replace-to-earlier-release"): return True
        for i in range(self.count):
            if not ((<Peer>self.slots[i].peer).me or (<Peer>self.slots[i].peer).knows_replace):
                return False
        return True

    cdef int replicate(self) except -1:
        """Send the whole merged record to the other nodes."""
        cdef RequestTable table = self.table
        cdef Buffer out = table.scratch
        cdef Peer peer
        cdef Record sent = self.record
        cdef int i, flags = (REPORT if self.options.overwrite else 0) | (DURABLE if self.options.durable else 0)
        if not table.pending.has(self):
            table.enlist(self, self.patience_ms)
        if injected("new-version-only"): sent = wrong.version_alone(sent, self.version.actor, self.version.counter)
        out.size = 0
        if self.can_replace():
            put_replace(out, self.rid, self.key, self.replaced, flags, self.epoch, sent)
        else:
            put_store(out, self.rid, self.key, 0, flags, self.epoch, sent)
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if self.slots[i].state == ASKED and self.slots[i].target < 0 and not self.slots[i].extra and not peer.me:
                self.slots[i].sent_ns = table.now_ns
                peer.link.send_message(self.rid, out.data, out.size)
        for i in range(self.count):
            if self.slots[i].state == ASKED and (self.slots[i].target >= 0 or self.slots[i].extra):
                self.send(i, sent)
            elif self.slots[i].state == FAILED:
                self.ask_fallback(i)
        return out.drop(out.size)           # frees the memory of a large message

    cdef int covered(self) except -1:
        return self.vote(synced=True) if self.rewrites == 0 and self.table.pending.has(self) else 0

    cdef int rejected(self, object error) except -1:
        if self.rewrites:
            return self.refuse("uncertain", f"a concurrent write won, and the retry failed: {error}", {})
        self.finish()
        if isinstance(error, StoreBusyError):
            return self.pause()
        return _store_failed(self, error)

    cdef int give_up(self) except -1:
        """Answer that the outcome is unknown: too few replicas are left, but this node and perhaps others have it."""
        what, needed, have = self.lacking(pending=False)
        return self.refuse(
            "uncertain", f"write not confirmed: needed {needed} {what}, {have} responded",
            {"needed": needed, "answered": have},
        )

    cdef int send_away(self) except -1:
        """Answer that the outcome is unknown, and go on, so that each replica or a hint has the write."""
        what, needed, have = self.lacking(pending=False)
        self.replied = True
        self.memory = None
        log_if_slow(self, self.client, self.arrived_ns, "uncertain")
        self.client.fail(
            self.client_id, "uncertain",
            f"write not confirmed: needed {needed} {what}, {have} responded, the others did not",
            {"needed": needed, "answered": have},
        )
        return 0

    cdef int expired(self) except -1:
        cdef int i
        for i in range(self.count):
            if self.slots[i].state == ASKED:
                self.slots[i].state = FAILED
                if self.slots[i].target < 0 and self.slots[i].expected and not self.slots[i].covered:
                    self.keep_hint(<Peer>self.slots[i].peer)
        if self.replied:
            return self.finish()
        what, needed, have = self.lacking(pending=False)
        return self.refuse(
            "timeout", f"write not confirmed in time: needed {needed} {what}, {have} responded",
            {"needed": needed, "answered": have},
        )


cdef class Vote(Operation):
    """Counts this node's own record for a put that was written again, once an fsync covers it."""

    cdef Put put

    def __init__(self, Put put not None):
        self.put = put

    cdef int covered(self) except -1:
        return self.put.vote(synced=True) if self.put.table.pending.has(self.put) else 0


cdef int _store_failed(Put put, object error) except -1:
    """Refuse or relay a put that this node's store has not taken, like one whose record could not be read."""
    cdef Deferred later = put.deferred()
    later.deadline_ns = deadline_of(put.table.now_ns, put.options.timeout_ms)
    return later.arrived(error)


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


cdef int _check_only(Record held, Record seen) except -1:
    """Refuse a put with the option ``only`` when there is a version that its client was not shown."""
    cdef Py_ssize_t i
    for i in range(held.dot_count):
        if not supersedes(seen, &held.dots[i]):
            raise written_since()
    return 0


cdef int _fill_version(Version *to, object value, const uint8_t *write_id) noexcept:
    """Fill a version without its dot. It points into *value*, which must live longer; None makes a tombstone."""
    to.size = -1 if value is None else PyBytes_GET_SIZE(value)
    to.value = NULL if value is None else <uint8_t *>PyBytes_AS_STRING(value)
    to.owner = NULL if value is None else <PyObject *>value
    to.expiry = 0
    memcpy(to.id, write_id, ID_SIZE)
    return 0
