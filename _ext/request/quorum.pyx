"""Quorums: which nodes a request asks, which have answered, with which seats, and whether that is enough.

`counting` has the rules. At most one fallback counts for the seat of the node that it stands in for.

A change of the members takes no fallback away. A host that awaits a seat is a fallback like any other. A seat that has
lost its owner gets one, as it did while that owner was down. And a host that is leaving is the last resort.

With regions, a quorum of up to N counts only the seats of this node's region, and only those seats get fallbacks. A
larger quorum *spans regions*. It counts all seats, and must include a local quorum and a node of another region.
Without the first, ``r=4`` could miss a write that ``r=2`` must see.

A region with a single host holds only the seats that the cluster's own quorums need (`dynafast.core.cluster.regions`).
A request that wants more of them, such as ``r=3``, also asks the node in another region that keeps the rest.
"""

from dynafast.text.advice import Lack
from dynafast.errors import BadRequestError, UnavailableError

from cpython.mem cimport PyMem_Free, PyMem_Malloc
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, memset

from dynafast._ext.codec cimport ARRAY, HEAD_MAX, UINT, Buffer, head_at, reserve
from dynafast._ext.data.atomic cimport is_atomic
from dynafast._ext.request.activity cimport BACKPRESSURE, DISK, FSYNC, REPLICA, Cause, waited
from dynafast._ext.request.counting cimport (
    NO_GAP,
    OTHER_REGION,
    Gap,
    SeatMask,
    Tally,
    Votes,
    add_vote,
    begin_votes,
    count_bits,
    count_votes,
    gap_across_regions,
    hosts_needed,
    missing,
    reaches,
)
from dynafast._ext.request.table cimport NodeOperation, RequestTable, log_if_slow, object_key_of
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport PEER, Connection


cdef object too_many(int asked, int replicas):
    return BadRequestError(
        f"a quorum of {asked} is more than the {replicas} replicas of this cluster", {"replicas": replicas}
    )


cdef class Quorum(NodeOperation):
    """A client's request that this node coordinates. It has a slot for each node that it asks."""

    def __cinit__(self):
        self.slots = self.usual

    def __dealloc__(self):
        if self.slots != self.usual:
            PyMem_Free(self.slots)

    cdef int start(
        self, RequestTable table, Connection conn, uint64_t id, bytes key, uint64_t position, int need, int primaries,
        bint strict,
    ) except -1:
        """Fill in the nodes that a request asks: the partition's holders, and this node as a fallback if it is none."""
        cdef Py_ssize_t partition = table.view.locate(position)
        cdef int target
        if need > table.view.replicas or primaries > table.view.replicas:
            raise too_many(max(need, primaries), table.view.replicas)
        self.table = table
        self.client = conn
        self.client_id = id
        self.forwarded = conn.role_code == PEER
        self.strict = strict
        self.key = key
        self.object_key = object_key_of(position, key)
        self.partition = partition
        if table.local_view is table.view:
            self.view = table.view
        elif is_atomic(self.object_key):
            self.view = table.voters
        else:
            self.view = table.local_view
        self.enter_holders()
        self.wanted = need
        self.need = hosts_needed(need, self.hosts)
        if not strict:
            self.enter_vacancies()
        self.wanted_primaries = primaries
        self.primaries = hosts_needed(primaries, self.hosts)
        if self.started_ns == 0:
            self.started_ns = table.now_ns
            self.arrived_ns = table.arrival()
            self.awaited_record = table.awaited_record
        if self.view.mine(partition) == 0:
            if self.count == 0:
                details = self.view.explain(partition, {"needed": need, "reachable": 0})
                raise UnavailableError("no known node serves the key", details)
            target = _first_failed(self)
            self.enter(table.me, self.slots[target].expected, target)
        if max(need, primaries) > self.view.replicas:
            self.span_regions()
        elif self.view is not table.view and max(need, primaries) > table.local_quorum:
            _enter_keepers(self)
        return 0

    cdef int check_reachable(self) except -1:
        """Add fallbacks for the holders that cannot be asked.

        Raises:
            UnavailableError: even so, the quorum cannot be met; nothing was done.
        """
        cdef int full
        _add_fallbacks(self)
        if self.hopeless():
            what, needed, could = self.lacking(pending=True)
            full = self.full_disks()
            details = self.view.explain(self.partition, {"needed": needed, "reachable": could, **what.details()})
            if full:
                raise UnavailableError(
                    f"needed {needed} {what}, reachable {could}: the disks of {full} more refuse writes",
                    {**details, "full": full},
                )
            raise UnavailableError(f"needed {needed} {what}, reachable {could}", details)
        return 0

    cdef int full_disks(self) noexcept:
        """Return how many of the nodes cannot take this request because their disk is full."""
        return 0

    cdef int move_slots(self) except -1:
        """Move the slots out of this object, into memory for SLOTS_MAX of them. Pointers to slots are invalid then."""
        cdef Slot *slots
        if self.slots == self.usual:
            slots = <Slot *>PyMem_Malloc(SLOTS_MAX * sizeof(Slot))
            if slots == NULL:
                raise MemoryError
            memcpy(slots, self.usual, sizeof(self.usual))
            self.slots = slots
        return 0

    cdef bint can_ask(self, Peer who) noexcept:
        """Whether a node can take this kind of request."""
        return who.reachable()

    cdef int place(self, Peer who) noexcept:
        """Return the index of a node's slot, or -1."""
        cdef int i
        for i in range(self.count):
            if self.slots[i].peer == <PyObject *>who:
                return i
        return -1

    cdef int enter(self, Peer who, SeatMask expected, int target) except -2:
        """Add a slot for a node to ask; return its index, or -1 if there is no room."""
        if self.count == SLOTS_MAX:
            return -1
        if self.count == SLOTS_USUAL:
            self.move_slots()
        _fill(&self.slots[self.count], self, who, expected, target)
        self.others = [who] if self.others is None else [*self.others, who]
        self.count += 1
        return self.count - 1

    cdef int enter_holders(self) except -1:
        """Fill in the nodes that serve the partition, and count their hosts."""
        cdef const SeatMask *masks = self.view.row(self.partition)
        cdef tuple holders = self.view.holders[self.partition]
        cdef int i, j
        self.scope = self.view.scope
        self.holders = holders
        self.others = None
        self.count = len(holders)
        self.hosts = 0
        if self.count > SLOTS_USUAL:
            self.move_slots()
        for i in range(self.count):
            _fill(&self.slots[i], self, <Peer>holders[i], masks[i], target=-1)
            for j in range(i):
                if self.slots[j].host == self.slots[i].host:
                    break
            else:
                self.hosts += 1
        return 0

    cdef int enter_other_regions(self) except -1:
        """Add the nodes that serve the seats of other regions. They count only if the request spans regions."""
        cdef const SeatMask *masks = self.table.view.row(self.partition)
        cdef int i, at
        self.all_holders = self.table.view.holders[self.partition]
        self.move_slots()
        for i in range(len(self.all_holders)):
            # A local node that only keeps seats of other regions may be needed as a fallback, and has just one slot.
            if not (masks[i] & self.view.scope or (<Peer>self.all_holders[i]).remote):
                _add_fallbacks(self)
            at = self.place(self.all_holders[i])
            if at < 0 and self.count < SLOTS_MAX:
                _fill(&self.slots[self.count], self, self.all_holders[i], masks[i], target=-1)
                self.count += 1
            elif at >= 0 and self.slots[at].target < 0:
                self.slots[at].expected = masks[i]      # a local node may keep the seats of an empty region
        return 0

    cdef int span_regions(self) except -1:
        """Let the seats of all regions count."""
        cdef Peer peer
        self.enter_other_regions()
        self.scope = self.table.view.scope
        self.remote_hosts = len({peer.host for peer in self.all_holders if peer.remote})
        self.need = self.hosts_for(self.wanted)
        self.primaries = self.hosts_for(self.wanted_primaries)
        return 0

    cdef int hosts_for(self, int wanted) noexcept:
        """Return on how many distinct hosts *wanted* seats must be."""
        return hosts_needed(wanted, self.hosts + (self.remote_hosts if wanted > self.view.replicas else 0))

    cdef int enter_vacancies(self) except -1:
        """If the holders have too few seats for the quorum, add a failed slot for each seat that lacks an owner."""
        cdef SeatMask served = 0
        cdef int i
        for i in range(self.count):
            served |= self.slots[i].expected
        if count_bits(served & self.view.scope) >= min(self.wanted, self.view.replicas):
            return 0
        for absent, seats in self.table.node.vacancies(self.partition):
            self.enter(absent, seats, target=-1)
            self.hosts += self.hosts < self.view.most
        self.need = self.hosts_for(self.wanted)
        return 0

    cdef int stand_in(self, int place) except -2:
        """Add a fallback for the holder in slot *place*: the next healthy host of the preference list.

        Return the index of the fallback's slot, or -1 if there is no such host.
        """
        cdef SeatMask seats = self.slots[place].expected & self.view.scope
        cdef Peer peer
        if self.strict or not seats:                    # a region that is cut off would use up the local fallbacks
            return -1
        peer = _first_unasked(self, self.view.orders[self.partition])
        if peer is None and self.needs_suspected():     # a leaving node is on no list: hints would delay its departure
            peer = _first_unasked(self, self.view.peers)
        return -1 if peer is None else self.enter(peer, seats, target=place)

    cdef bint counted(self, int place) noexcept:
        """Whether the answer in a slot counts.

        It does if it states a seat. The answer of a fallback counts if its target has not answered with a seat, and if
        it is the target's first fallback to answer.
        """
        cdef Slot *slot = &self.slots[place]
        cdef int i
        if slot.state != DONE:
            return False
        if slot.target < 0:
            return slot.stated != 0
        if not slot.kept or (self.slots[slot.target].state == DONE and self.slots[slot.target].stated):
            return False
        for i in range(place):
            if self.slots[i].state == DONE and self.slots[i].kept and self.slots[i].target == slot.target:
                return False
        return True

    cdef int seats(self, bint primaries, bint pending, bint synced) noexcept:
        """Return the distinct seats on distinct hosts of `tally`."""
        return self.tally(self.scope, primaries, pending, synced).replicas

    cdef Tally tally(self, SeatMask scope, bint primaries, bint pending, bint synced) noexcept:
        """Count the responses.

        Args:
            scope: the seats to count.
            primaries: leave out fallbacks.
            pending: include nodes that may still answer, with the seats that this node's view has for them.
            synced: of the answers, include only those of nodes that have fsynced the write.
        """
        cdef Votes votes
        cdef Slot *slot
        cdef int i
        cdef SeatMask mask
        begin_votes(&votes)
        for i in range(self.count):
            slot = &self.slots[i]
            mask = 0
            if slot.target < 0:
                if slot.state == DONE:
                    mask = slot.stated if slot.synced or not synced else 0
                elif pending and slot.state == ASKED:
                    mask = slot.expected
            elif not primaries and (
                (pending and slot.state == ASKED) or (self.counted(i) and (slot.synced or not synced))
            ):
                mask = slot.expected
            add_vote(&votes, slot.host, mask & scope)
        return count_votes(&votes)

    cdef int count_in(self, State state) noexcept:
        """Return how many of the nodes are in *state*."""
        cdef int i, total = 0
        for i in range(self.count):
            total += self.slots[i].state == <int>state
        return total

    cdef bint waits(self) noexcept:
        """Whether a node may still answer."""
        return self.count_in(ASKED) > 0

    cdef bint has(self, int least, int wanted, bint pending, bint primaries, bint synced) noexcept:
        """Whether `tally` has *wanted* seats, of which *least* are on distinct hosts."""
        if wanted <= self.view.replicas:
            return reaches(self.tally(self.view.scope, primaries, pending, synced), wanted, least)
        return _gap(self, least, wanted, pending, primaries, synced) == NO_GAP

    cdef bint enough(self, bint primaries, bint pending) noexcept:
        """Whether the answers make the quorum; with *primaries*, the part of it that may not come from fallbacks.

        *pending*: include the answers that may still come.
        """
        cdef int least = self.primaries if primaries else self.need
        cdef int wanted = self.wanted_primaries if primaries else self.wanted
        return least == 0 or self.has(least, wanted, pending, primaries, synced=False)

    cdef bint met(self) noexcept:
        return self.enough(primaries=False, pending=False) and self.enough(primaries=True, pending=False)

    cdef bint hopeless(self) noexcept:
        return not (self.enough(primaries=False, pending=True) and self.enough(primaries=True, pending=True))

    cdef object lacking(self, bint pending):
        """Return ``(Lack, number needed, number there)`` for the part of the quorum that is not met.

        *pending*: include the answers that may still come.
        """
        replicas = self.short_of("replicas", self.need, self.wanted, pending, primaries=False, synced=False)
        return replicas or self.short_of(
            "primaries", self.primaries, self.wanted_primaries, pending, primaries=True, synced=False
        )

    cdef object short_of(self, str what, int least, int wanted, bint pending, bint primaries, bint synced):
        """Return the result of `lacking` unless the request `has` that many seats and hosts; else None."""
        cdef bint spans = wanted > self.view.replicas
        cdef Tally tally = self.tally(self.scope if spans else self.view.scope, primaries, pending, synced)
        cdef tuple numbers = missing(tally, wanted, least)
        cdef int local = self.table.local_quorum
        if tally.replicas < least <= min(tally.seats, tally.nodes):
            what = "hosts"
        if numbers is not None:
            return (Lack(what, "all-regions" if spans else ""), *numbers)
        if not spans:
            return None
        if _gap(self, least, wanted, pending, primaries, synced) == OTHER_REGION:
            return Lack(what, "other-region"), 1, 0
        numbers = self.short_of(what, self.hosts_for(local), local, pending, primaries, synced)
        return numbers and (numbers[0]._replace(scope="own-region"), *numbers[1:])

    cdef int check_quorum(self) except -1:
        """Answer the client as soon as the outcome is certain. End the request when no node can answer any more."""
        if not self.replied:
            if self.met():
                return self.conclude()
            if self.hopeless():
                return self.give_up()
            if _awaits_suspected(self) and self.needs_suspected():
                return self.send_away()
        if self.replied and not self.waits():
            return self.settle()
        return 0

    cdef int fail(self, int place) except -1:
        """Note that a node will not answer, or has refused."""
        if self.slots[place].state == ASKED:
            self.slots[place].state = FAILED
            self.ask_fallback(place)
            return self.check_quorum()
        return 0

    cdef int ask(self, int place) except -1:
        return 0

    cdef int ask_fallback(self, int place) except -1:
        """Ask a fallback in the place of a node that failed or is silent."""
        cdef Slot *slot = &self.slots[place]
        cdef int origin = place if slot.target < 0 else slot.target
        cdef int other
        if slot.covered or slot.expected == 0:
            return 0
        slot.covered = True
        if self.slots[origin].state == DONE and self.slots[origin].stated:
            return 0
        other = self.stand_in(origin)
        if other >= 0:
            return self.ask(other)
        return 0

    cdef int reroute(self) except -1:
        """Ask the nodes that serve the partition now, after a node answered that it has no seat any more."""
        cdef const SeatMask *masks = self.view.row(self.partition)
        cdef tuple holders = self.view.holders[self.partition]
        cdef int i, at
        for i in range(len(holders)):
            at = self.place(holders[i])
            if at < 0:
                at = self.enter(holders[i], masks[i], target=-1)
                if at >= 0 and self.slots[at].state == ASKED:
                    self.ask(at)
        return 0

    cdef int conclude(self) except -1:
        """Answer the client, because the quorum is met; go on while other nodes may still answer."""
        self.replied = True
        self.table.stats.sample(self.table.now_ns - self.started_ns)
        log_if_slow(self, self.client, self.arrived_ns, None)
        if not self.client.lost:
            self.reply()
        if self.memory is not None:
            self.memory = None                # now, because late answers may take as long as a node hangs
        if not self.waits():
            return self.settle()
        return 0

    cdef int reply(self) except -1:
        return 0

    cdef int give_up(self) except -1:
        return 0

    cdef int settle(self) except -1:
        return self.finish()

    cdef int finish(self) except -1:
        self.table.pending.remove(self)
        return 0

    cdef int gone(self, Peer who) except -1:
        cdef int place = self.place(who)
        return self.fail(place) if place >= 0 else 0

    cdef int suspected(self, Peer who) except -1:
        """Ask a fallback meanwhile; the suspected node may still answer.

        If the quorum needs suspected nodes, this node may be the one that is cut off: let the client ask another one.
        """
        cdef int place = self.place(who)
        if place >= 0 and self.slots[place].state == ASKED:
            self.ask_fallback(place)
            if not self.replied and self.needs_suspected():
                return self.send_away()
        return 0

    cdef bint needs_suspected(self) noexcept:
        """Whether the nodes that are not suspected cannot make the quorum, whatever they answer."""
        cdef bint[SLOTS_MAX] silent
        cdef bint hopeless
        cdef int i
        for i in range(self.count):
            silent[i] = self.slots[i].state == ASKED and (<Peer>self.slots[i].peer).suspected
            if silent[i]:
                self.slots[i].state = FAILED
        hopeless = self.hopeless()
        for i in range(self.count):
            if silent[i]:
                self.slots[i].state = ASKED
        return hopeless

    cdef int send_away(self) except -1:
        """Answer without the suspected nodes. That fails, unless they were awaited beyond a quorum that is met."""
        cdef int i
        for i in range(self.count):
            if self.slots[i].state == ASKED and (<Peer>self.slots[i].peer).suspected:
                self.slots[i].state = FAILED
        return self.conclude() if self.met() else self.give_up()

    cdef int refuse(self, str code, str message, object details) except -1:
        self.finish()
        log_if_slow(self, self.client, self.arrived_ns, code)
        if code == "unavailable":
            details = self.view.explain(self.partition, details)
        self.client.fail(self.client_id, code, message, details)
        return 0

    cdef list timeline(self, bint failed):
        return [waited(DISK if self.awaited_record else BACKPRESSURE, self.started_ns), *self.quorum_timeline(failed)]

    cdef Cause own_work(self) noexcept:
        """Return what this node's own response waits for."""
        return FSYNC

    cdef list quorum_timeline(self, bint failed):
        """Return the waits since the nodes were asked.

        They work at the same time, so a replica is blamed only for the time after this node's own response. That goes
        to the replica that completed the quorum. But if that one was asked late, in the place of silent replicas, the
        time before goes to those.
        """
        cdef int64_t now_ns = self.table.now_ns, own_ns = 0, silent_ns
        cdef Slot *last = NULL
        cdef Slot *slot
        cdef list silent = [], waits
        cdef int i
        for i in range(self.count):
            slot = &self.slots[i]
            if (<Peer>slot.peer).me:
                own_ns = slot.done_ns or now_ns
            elif slot.state == DONE and slot.expected & self.scope and (last == NULL or slot.done_ns > last.done_ns):
                last = slot
        silent_ns = now_ns if failed or last == NULL or last.done_ns < now_ns else last.sent_ns
        for i in range(self.count):
            slot = &self.slots[i]
            if slot.state != DONE and 0 < slot.sent_ns < silent_ns and slot.expected & self.scope:
                silent.append((<Peer>slot.peer).name)
        waits = [waited(self.own_work(), own_ns)]
        if silent:
            waits.append(waited(REPLICA, silent_ns, tuple(sorted(silent))))
        waits.append(waited(REPLICA, now_ns, () if last == NULL else ((<Peer>last.peer).name,)))
        return waits

    cdef int receipt(self, Buffer out, int flags) except -1:
        cdef int i, fallbacks = 0, synced = _primary_nodes(self, synced=True)
        for i in range(self.count):
            if self.slots[i].target >= 0 and self.counted(i):
                fallbacks += 1
                synced += self.slots[i].synced
        flags |= FLAG_FORWARDED if self.forwarded else 0
        return put_receipt(out, self.need, _primary_nodes(self, synced=False), fallbacks, synced, flags)


cdef inline void _fill(Slot *slot, Quorum quorum, Peer who, SeatMask expected, int target) noexcept:
    memset(slot, 0, sizeof(Slot))
    slot.state = ASKED if quorum.can_ask(who) else FAILED
    slot.host = who.host
    slot.target = target
    slot.expected = expected
    slot.peer = <PyObject *>who


cdef int _add_fallbacks(Quorum quorum) except -1:
    """Add a fallback for each holder that cannot be asked, unless it has one."""
    cdef int i, j, holders = quorum.count
    cdef bint stood
    for i in range(holders):
        if quorum.slots[i].target < 0 and quorum.slots[i].state == FAILED and not (<Peer>quorum.slots[i].peer).me:
            stood = False
            for j in range(quorum.count):
                stood = stood or quorum.slots[j].target == i
            quorum.slots[i].covered = stood or quorum.stand_in(i) >= 0
    return 0


cdef int _enter_keepers(Quorum quorum) except -1:
    """Add the nodes of other regions that keep seats of this region."""
    cdef const SeatMask *masks = quorum.table.view.row(quorum.partition)
    cdef tuple holders = quorum.table.view.holders[quorum.partition]
    cdef int i
    for i in range(len(holders)):
        if (<Peer>holders[i]).remote and masks[i] & quorum.scope:
            quorum.enter(holders[i], masks[i], target=-1)
    return 0


cdef inline bint _awaits_suspected(Quorum quorum) noexcept:
    """Whether a node has come under suspicion since it was asked."""
    cdef int i
    for i in range(quorum.count):
        if quorum.slots[i].state == ASKED and (<Peer>quorum.slots[i].peer).suspected:
            return True
    return False


cdef Gap _gap(Quorum quorum, int least, int wanted, bint pending, bint primaries, bint synced) noexcept:
    """Judge a quorum above N. The arguments are those of `Quorum.has`."""
    cdef int local = quorum.table.local_quorum
    return gap_across_regions(
        quorum.tally(quorum.scope, primaries, pending, synced),
        wanted,
        least,
        quorum.tally(quorum.view.scope, primaries, pending, synced),
        local,
        quorum.hosts_for(local),
        _has_remote_vote(quorum, pending, synced),
    )


cdef bint _has_remote_vote(Quorum quorum, bint pending, bint synced) noexcept:
    """Whether a node of another region has responded for a seat, or no such node serves the partition."""
    cdef Slot *slot
    cdef int i
    for i in range(quorum.count):
        slot = &quorum.slots[i]
        if (<Peer>slot.peer).remote:
            if (pending and slot.state == ASKED) or (quorum.counted(i) and (slot.synced or not synced)):
                return True
    return quorum.remote_hosts == 0


cdef int _first_failed(Quorum quorum) noexcept:
    """Return the slot that a coordinator without a seat stands in for: the first that cannot be asked, or else 0.

    A fallback and its target count as one, so standing in for a holder that responds would waste a vote.
    """
    cdef int i
    for i in range(quorum.count):
        if quorum.slots[i].state == FAILED:
            return i
    return 0


cdef Peer _first_unasked(Quorum quorum, tuple peers):
    """Return the first of *peers* that can take the request, and whose host has no slot yet; None if there is none."""
    cdef Peer peer
    cdef int i
    for peer in peers:
        if quorum.can_ask(peer):
            for i in range(quorum.count):
                if quorum.slots[i].host == peer.host:
                    break
            else:
                return peer
    return None


cdef inline int _primary_nodes(Quorum quorum, bint synced) noexcept:
    """Return how many nodes have responded for distinct seats. *synced*: count only those that have fsynced the write.

    This is the count of `Quorum.tally`, by node instead of by host, so a receipt never shows less than the quorum.
    While a seat moves, its old and its new owner may both state it. They count as two if one has another seat too.
    """
    cdef Votes votes
    cdef Slot *slot
    cdef int i
    begin_votes(&votes)
    for i in range(quorum.count):
        slot = &quorum.slots[i]
        if slot.target < 0 and slot.state == DONE and (slot.synced or not synced):
            add_vote(&votes, i, slot.stated)
    return count_votes(&votes).replicas


cdef int put_receipt(Buffer out, int need, int primaries, int fallbacks, int synced, int flags) except -1:
    cdef uint8_t *to
    if fallbacks:
        flags |= FLAG_SLOPPY
    if primaries == 0:
        flags |= FLAG_NO_PRIMARY
    reserve(out, 7 * HEAD_MAX)
    to = head_at(head_at(head_at(out.data + out.size, ARRAY, 6), UINT, need), UINT, primaries + fallbacks)
    to = head_at(head_at(head_at(head_at(to, UINT, primaries), UINT, fallbacks), UINT, synced), UINT, flags)
    out.size = to - out.data
    return 0
