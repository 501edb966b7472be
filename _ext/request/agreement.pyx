"""The proposer's side of atomic keys: the agreements that this node leads.

An agreement asks the seats for a promise (PREPARE), applies all waiting changes to the newest state that they have
returned, and has a majority accept the result (ACCEPT). The promise outlasts it, so later changes skip PREPARE until
another node leads or a GC epoch begins. `Agreement.advance` chooses where each attempt starts:

    phase        waits for                            on success                           if outbid
    RESTING      a request                            PREPARING; with a promise, ACCEPTING
    PREPARING    the promises of a majority           ACCEPTING                            PAUSING
    ACCEPTING    the votes of a majority              ANSWERING                            PAUSING
    ANSWERING    nothing, but new requests queue up   the next attempt, or RESTING
    PAUSING      a timer, or a nearby rival's ACCEPT  PREPARING

If no majority can respond, ANSWERING gives every request an error. There are two shortcuts:

- If this node's own vote is a majority, its record is the response to PREPARE, and accepting implies the promise. So it
  proposes at once, with one write and one sync.
- Reads for update go from PREPARING to ANSWERING if the responses show a state that a read in one trip may return.

An agreement has three parts, in ``agreement_parts.pxi``: its `Promise`, its `Queue` and its `Contention`.
"""

from contextlib import suppress

from dynafast.errors import RequestError, StoreError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint64_t

cimport cython

from dynafast._ext.bugs cimport injected
from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport ARRAY, Buffer, Cursor, put_bytes, put_head, put_uint
from dynafast._ext.data.atomic cimport (
    STEPS,
    Register,
    accepted,
    is_decided,
    promise_of,
    promised,
    register_of,
    with_register,
)
from dynafast._ext.data.change cimport READ, Change
from dynafast._ext.data.full_disk cimport is_garbage
from dynafast._ext.data.record cimport Local, Record, put_record
from dynafast._ext.invariants cimport violated
from dynafast._ext.request.acceptor cimport cast_vote
from dynafast._ext.request.activity cimport CONTENTION, NOTABLE_NS, waited
from dynafast._ext.request.ballot cimport Ballot, ChangeRequest, OwnVote
from dynafast._ext.request.counting cimport count_votes, reaches
from dynafast._ext.request.quorum cimport ASKED, FAILED, SLOTS_MAX
from dynafast._ext.request.relay cimport no_majority
from dynafast._ext.request.table cimport (
    BUCKET_NS,
    STALE_WAIT_NS,
    RequestTable,
    deadline_of,
    max_age,
    object_key_of,
    position_in,
)
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport ACCEPT, LARGE, PREPARE

cdef enum:
    AGREE_MS = 5000                 # how long an agreement waits for the seats before it starts again
    TRIP_MAX_NS = 500_000_000       # a longer latency comes from a stall, not from distance
    RIVAL_TRIPS = 2                 # round trips for which a promise to another node is left alone
    CONTESTED_MS = 5000             # for so long after it has met another leader, a node follows the first replica
    BATCH_MAX = 64                  # changes of a key that one agreement takes
    AGREEMENTS_MAX = 16384          # atomic keys whose last state and promise the node remembers


cdef enum Phase:                    # of an `Agreement`
    RESTING = 0
    PREPARING = 1
    ACCEPTING = 2
    ANSWERING = 3
    PAUSING = 4


include "agreement_parts.pxi"


cdef inline bint _may_follow(Phase phase, Phase following) noexcept:
    """Whether an agreement may go from *phase* to *following*.

    Any attempt can time out, and then the next one begins or nobody waits any more. So RESTING and PREPARING may follow
    every phase.
    """
    if following == PAUSING:                # only an attempt can be outbid
        return phase in (PREPARING, ACCEPTING, PAUSING)
    if following in (ACCEPTING, ANSWERING):
        return phase != PAUSING             # a pause gives up the promise, and has no votes to count
    return True


cdef Register readable(Record record, uint64_t now):
    """Return the state in the record of a majority; None if it is only half agreed on, or its value has expired."""
    cdef Register register
    cdef bint in_flight = record is not None and not is_decided(record)
    if injected("read-below-promise"): in_flight = False
    if in_flight:
        return None
    try:
        register = Register() if record is None else register_of(record)
    except StoreError:
        return None
    if injected("end-alone") and register.is_over(now): register = Register(version=register.version)
    return None if register.is_over(now) else register


cdef Register apply_change(ChangeRequest request, Register register, uint64_t now, uint64_t epoch):
    """Give a request its outcome, and return the state after it. *epoch*: the GC epoch of the promise."""
    if injected("nameless-change"): request.change.name = request.table.random64()
    if injected("old-change"): request.change.sent = now
    if injected("forget-refusal") and request.change.repeat: request.tried, request.change.repeat = True, False
    if request.only_copy and not request.tried:
        request.change.sent = max(now, epoch, register.newest())
    request.outcome = register.apply(request.change, now, _floor(request.change, now, epoch), request.tried)
    request.tried = request.change.name != 0
    return request.outcome.register


cdef uint64_t _floor(Change change, uint64_t now, uint64_t epoch) noexcept:
    """Return the time before which a change is late: GC may have taken its traces, or its TTL is used up."""
    cdef uint64_t age = max_age(change.ttl_ms)
    if injected("ttl-from-past"): return epoch
    return epoch if now < age else max(epoch, now - age)


cdef bint release(Proposer proposer, bytes object_key) except -1:
    """Forget the promise for a key, so that its record can be changed directly. False: an agreement is in flight."""
    cdef Agreement agreement = proposer.agreements.get(object_key)
    if agreement is not None:
        if agreement.phase != RESTING:
            return False
        del proposer.agreements[object_key]
    return True


cdef class Proposer:
    """The agreements that one node leads, by key."""

    def __init__(self, RequestTable table not None):
        self.table = table
        self.agreements = {}

    cdef int agree(self, bytes object_key, ChangeRequest request) except -1:
        """Have the nodes agree on a change, or on what a read shows. The answer goes to the client of *request*."""
        cdef Agreement agreement = self.agreements.get(object_key)
        if agreement is None:
            if len(self.agreements) >= AGREEMENTS_MAX:
                self._forget_agreements()
            agreement = self.agreements[object_key] = Agreement.__new__(Agreement)
            agreement.address(self.table, object_key)
        agreement.queue.waiting.append(request)
        request.ballot = agreement
        return agreement.advance() if agreement.phase == RESTING else 0

    cdef bint leads(self, bytes object_key, Record own) except -1:
        """Whether this node's record *own* is from its last agreement, whose promise will serve the next change."""
        cdef Agreement agreement = self.agreements.get(object_key)
        if agreement is None or agreement.phase != RESTING or agreement.promise.status == ABSENT:
            return False
        return accepted(own) == agreement.promise.ballot and agreement.may_step() and agreement.promise.matches(own)

    cdef bint is_contested(self, bytes object_key) except -1:
        """Whether this node and another one have lately led agreements about a key at the same time."""
        cdef Agreement agreement = self.agreements.get(object_key)
        return agreement is not None and self.table.now_ns < agreement.contention.contested_ns

    cdef int take_turn(self, bytes key) except -1:
        """End the pause of an agreement about *key*, if this node has now accepted the state of its rival.

        On a fast network, the rival could make more changes than a state lists before a timer fires. Then nobody could
        tell whether the outbid attempt has taken effect. On a slow network, the random pause must run its course, or
        the nearest leader would win every turn.
        """
        cdef Agreement agreement = self.agreements.get(object_key_of(position_in(self.table, key), key))
        cdef Record own = None
        cdef Local local
        if injected("pause-outlasts-rival"): return 0
        if agreement is None or agreement.phase != PAUSING or agreement.round_trip_ns() >= BUCKET_NS:
            return 0
        with suppress(StoreError):
            own = self.table.peek_staged(agreement.object_key, &local)
        return agreement.advance() if own is not None and is_decided(own) else 0

    cdef int _forget_agreements(self) except -1:
        """Forget the promises for atomic keys that nobody changes at the moment. It costs the next change one trip."""
        cdef Agreement agreement
        self.agreements = {key: agreement for key, agreement in self.agreements.items() if agreement.phase != RESTING}
        return 0


cdef class Agreement(Ballot):
    """The agreements about one key that this node leads, one after the other."""

    cdef Phase phase
    cdef Promise promise
    cdef Queue queue
    cdef Contention contention
    cdef Record proposal            # while ACCEPTING: the record that the seats are to accept
    cdef list preparation           # the timeline of this attempt's PREPARE; None: it was short, or not needed

    def __cinit__(self):
        self.promise = Promise.__new__(Promise)
        self.queue = Queue.__new__(Queue)
        self.contention = Contention.__new__(Contention)

    cdef int set_phase(self, Phase phase) except -1:
        if not _may_follow(self.phase, phase):
            violated(f"an agreement would go from phase {self.phase} to phase {phase}")
        self.phase = phase
        return 0

    cdef list timeline(self, bint failed):
        """Until this attempt began, a request has waited for other changes of its key, here or at a rival leader."""
        if self.phase == PAUSING:
            return [waited(CONTENTION, self.table.now_ns)]
        return [waited(CONTENTION, self.started_ns), *(self.preparation or ()), *Ballot.timeline(self, failed)]

    cdef int advance(self) except -1:
        """Begin the next agreement, if anybody waits for one."""
        self.preparation = None
        self.started_ns = self.table.now_ns
        self.queue.rewind()
        self.promise.is_implied = False
        self.finish()
        if not self.queue.waiting:
            return self.rest()
        if self.promise.status == SHED:
            self.promise.recall(self.table, self.object_key)
        if self.promise.status == HELD and self.may_step() and self.expects_majority(from_reserve=False):
            return self.propose(self.promise.register, self.promise.ballot + 1)
        return self.prepare()

    cdef bint may_step(self) noexcept:
        """Whether the promise allows another proposal: no GC has begun since, and its ballots are not used up."""
        return self.round == self.table.replica.round and (self.promise.ballot + 1) % STEPS != 0

    cdef bint expects_majority(self, bint from_reserve) except -1:
        """Whether a majority of the replicas is up and takes writes, as far as this node knows.

        If not, nothing is sent. A failed ACCEPT leaves the outcome unknown, and a failed PREPARE leaves promises that
        keep the key from being read. Peers that cannot write are marked as failed, unless they may vote
        *from_reserve*.
        """
        cdef Peer peer
        cdef int i
        self.enter_holders()
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if peer.full and not (peer.me or from_reserve):
                self.slots[i].state = FAILED
        return self.majority(pending=True, same=False, digest=0)

    cdef bint reads_garbage(self, Record own) except -1:
        """Whether only reads wait, and this node has no valid value. Full disks can vote in such an agreement."""
        if injected("full-disk-refuses-reads"): return False
        return own is not None and (own.entry_count == 0 or is_garbage(own, self.table.clock)) and self.only_reads()

    cdef bint only_reads(self) except -1:
        cdef ChangeRequest request
        cdef Change change
        for request in self.queue.waiting:
            change = request.change
            if change.name or (change.action != READ and change.argument is None):  # see `settle`
                return False
        return True

    cdef uint64_t timestamp(self) except? 0:
        """Return a new timestamp. Raises StoreError if it cannot be saved, unless no change is to get it."""
        try:
            return self.table.clock.tick()
        except StoreError:
            if not (self.table.replica.disk.full and self.only_reads()):
                raise
            self.table.me.full = True
            return self.table.clock.now()

    cdef int rest(self) except -1:
        """Wait for the next change, without large values in memory."""
        self.set_phase(RESTING)
        self.contention.tries = self.contention.yielding_ns = 0
        self.proposal = None
        self.records = None
        return self.promise.shed()

    cdef int prepare(self) except -1:
        """Ask for a promise that is above all ballots heard of."""
        cdef RequestTable table = self.table
        cdef Local local
        cdef Record own = None
        cdef int64_t rival_ns
        cdef bint alone
        self.promise.drop()
        self.set_phase(PREPARING)
        try:
            self.open(deadline_of(table.now_ns, AGREE_MS))
            own = table.peek(self.object_key, &local)
            if own is None:
                table.backlog.check_deferred(0)
                return table.backlog.await_read(self)
            self.contention.hear(max(promised(own), accepted(own)))
        except RequestError as error:
            return self.abandon(error.code, str(error))
        except StoreError:
            pass                            # a record that cannot be read has no vote; the other seats may be enough
        rival_ns = 0 if own is None else self.rival_ns(own)
        if injected("leaders-race"): rival_ns = 0
        if self.contention.yields(own, rival_ns, table.now_ns):
            return self.pause(BUCKET_NS)
        self.round = table.replica.round
        try:
            self.promise.ballot = promise_of(max(self.timestamp(), self.contention.highest, self.round)) + STEPS
        except StoreError as error:
            return self.refuse_all(error)
        # `need` does not tell: it is also 1 if several workers on one host serve the seats.
        alone = self.count == 1 and self.majority(pending=True, same=False, digest=0)
        if injected("alone-by-need"): alone = self.need == 1
        if alone and own is not None:
            self.promise.is_implied = True
            return self.propose_over(own)
        if not self.expects_majority(from_reserve=self.reads_garbage(own)):
            return self.abandon("unavailable", no_majority(self.holders))
        self.queue.early = len(self.queue.waiting)
        return self.ask_all(None)

    cdef Register read_for_update(self, Record newest, uint64_t digest, uint64_t now):
        """Return the state for the requests that wait, if the responses to PREPARE are enough for them; else None.

        The responses have the records from before the promise. *newest* is the newest one, and has *digest*.
        """
        cdef bint late = len(self.queue.waiting) > self.queue.early    # a change may have ended since a response
        cdef bint same = self.majority(pending=False, same=True, digest=digest)
        cdef ChangeRequest request
        if injected("for-update-joins-late"): late = False
        if injected("for-update-of-a-minority"): same = True
        if late or not same:
            return None
        for request in self.queue.waiting:
            if not request.change.for_update:
                return None
        if injected("for-update-below-promise") and newest is not None: return register_of(newest)
        return readable(newest, now)

    cdef int prepared(self) except -1:
        """Continue with the promise of a majority."""
        cdef Record newest = None
        cdef Record record
        cdef ChangeRequest request
        cdef Register register
        cdef uint64_t digest = 0, now
        cdef int i
        for i in range(self.count):
            record = self.records[i]
            if record is not None and (newest is None or accepted(record) > accepted(newest)):
                newest, digest = record, self.slots[i].digest
        now = self.table.clock.now()
        register = self.read_for_update(newest, digest, now)
        if register is None:
            if self.table.now_ns - self.started_ns >= NOTABLE_NS:
                self.preparation = Ballot.timeline(self, False)
            return self.propose_over(newest)
        self.promise.hold(register, 0 if newest is None else accepted(newest))
        self.set_phase(ANSWERING)
        for request in self.queue.take_all():
            request.outcome = register.apply(request.change, now, floor=0, tried=False)
            request.answer(register)
        return self.advance()

    cdef int propose_over(self, Record newest) except -1:
        """Propose the first state under a new promise. *newest* is the newest record of a majority, or None."""
        try:
            return self.propose(Register() if newest is None else register_of(newest), self.promise.ballot + 1)
        except StoreError as error:
            return self.abandon("corrupt", str(error))

    cdef int arrived(self, object error) except -1:
        self.read_ns = self.table.now_ns
        if self.phase == ACCEPTING and self.promise.status == HELD:
            self.queue.unsent = []          # the read may be that of an earlier attempt, and this proposal sent already
            return self.ask_all(self.proposal)
        return self.prepare() if self.phase == PREPARING else self.again()

    cdef int propose(self, Register register, uint64_t ballot) except -1:
        """Apply the changes that wait to *register*, and ask the seats to accept the result."""
        cdef RequestTable table = self.table
        cdef ChangeRequest request
        cdef uint64_t now
        if table.view.mine(self.partition) == 0:    # before any change counts as tried, so that it can go elsewhere
            return self.abandon("no-seat", "this node serves no seat of the key's partition")
        try:
            now = self.timestamp()
        except StoreError as error:
            return self.refuse_all(error)
        unsure = register.is_over(now) and not table.clock.verified
        if injected("expire-unverified"): unsure = False
        if unsure:
            return self.abandon("unavailable", f"{table.me.name} cannot tell whether the value has expired")
        register = register.ended(now, max(now, self.round + 1))
        for request in self.queue.next_batch():
            register = apply_change(request, register, now, self.round)
        self.promise.ballot = ballot
        self.promise.hold(register, ballot)
        self.set_phase(ACCEPTING)
        try:
            self.open(deadline_of(table.now_ns, AGREE_MS))
        except RequestError as error:
            return self.abandon(error.code, str(error))
        return self.ask_all(with_register(register, ballot, now))

    cdef int ask_all(self, Record proposal) except -1:
        """Vote, and send PREPARE, or ACCEPT with *proposal*."""
        cdef RequestTable table = self.table
        cdef OwnVote vote = self.own_vote()
        self.proposal = proposal
        try:
            if cast_vote(table, vote, self.partition, self.promise.ballot, self.round, proposal):
                return table.commits.bound_staged()
            if self.needs_own_vote():       # the record has left the cache
                if self.promise.is_implied:     # without a promise, the record may change meanwhile: start again
                    self.promise.drop()
                table.backlog.check_deferred(0)
                return table.backlog.await_read(self)
        except (RequestError, StoreError) as error:
            if isinstance(error, RequestError):
                self.told_ballot = max(self.told_ballot, error.details.get("ballot", 0))
                if injected("drop-own-epoch"): error.details.pop("round", None)
                self.told_round = max(self.told_round, error.details.get("round", 0))
        if self.phase == ACCEPTING and self.told_ballot and self.count > 1:
            self.contention.hear(self.told_ballot)
            if injected("unsent-change-is-tried"): self.queue.unsent = []
            self.queue.retract()
            return self.again()             # another node leads: the other seats would refuse too, a round trip later
        self.ask_others()                   # this node has a higher promise or epoch, or cannot read the record
        return self.fail(self.place(table.me))

    cdef bint needs_own_vote(self) except -1:
        """Whether the other replicas that are up, can write and are not slow make no majority."""
        cdef uint8_t[SLOTS_MAX] masks
        cdef int[SLOTS_MAX] hosts
        cdef Peer peer
        cdef int i, votes = 0
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if self.slots[i].state == ASKED and not (peer.me or peer.full or peer.slow):
                masks[votes], hosts[votes] = self.slots[i].expected, peer.host
                votes += 1
        return votes == 0 or not reaches(count_votes(masks, hosts, votes), self.wanted, self.need)

    cdef int ask_others(self) except -1:
        cdef RequestTable table = self.table
        cdef Buffer out = table.scratch
        cdef Peer peer
        cdef int i
        if self.count == 1:
            return 0
        out.size = 0
        put_head(out, ARRAY, 5)
        put_uint(out, PREPARE if self.phase == PREPARING else ACCEPT)
        put_uint(out, self.rid)
        put_bytes(out, PyBytes_AS_STRING(self.key), PyBytes_GET_SIZE(self.key))
        put_uint(out, self.round)
        if self.phase == PREPARING:
            put_uint(out, self.promise.ballot)
        else:
            put_record(out, self.proposal)
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if self.slots[i].state == ASKED and not peer.me:
                self.slots[i].sent_ns = table.now_ns
                peer.link.send_message(self.rid, out.data, out.size)
        return out.drop(out.size)           # frees the memory of a large message

    cdef int check_quorum(self) except -1:
        cdef ChangeRequest request
        if self.majority(pending=False, same=False, digest=0):
            self.contention.stale_ns = 0
            if self.phase == ACCEPTING:
                self.contention.tries = 0   # not after a promise: duelling leaders win every one, and must back off
                self.set_phase(ANSWERING)
                for request in self.queue.take_batch():
                    request.answer(request.outcome.register)
                return self.advance()
            outdated = self.round != self.table.replica.round
            if injected("drop-own-epoch"): outdated = False
            if outdated:
                return self.again()         # GC has begun since the promise: the seats would refuse the state
            return self.prepared()
        if self.majority(pending=True, same=False, digest=0):
            return 0
        if injected("retract-sent-change") and self.phase == ACCEPTING: self.queue.retract()
        if self.promise.is_implied:         # the store has refused the only vote, so the outcome is known
            self.queue.retract()
        self.contention.hear(self.told_ballot)
        if self.told_ballot or self.told_round:
            return self.again()
        return self.abandon("unavailable", no_majority(self.holders))

    cdef int again(self) except -1:
        """Start again, after a pause that grows, since another node leads too or a round has begun."""
        cdef int64_t pause_ns = self.contention.back_off(self.table, self.told_round)
        self.promise.drop()
        return self.advance() if pause_ns < BUCKET_NS else self.pause(pause_ns)

    cdef int pause(self, int64_t pause_ns) except -1:
        self.finish()
        self.set_phase(PAUSING)
        return self.table.enlist(self, pause_ns // 1_000_000)

    cdef int64_t round_trip_ns(self) noexcept:
        """Return the usual latency of the farthest replica."""
        cdef int64_t trip_ns = 0
        cdef Peer peer
        cdef int i
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if not peer.me:
                trip_ns = max(trip_ns, <int64_t>min(peer.latency_ns, TRIP_MAX_NS))
        return trip_ns

    cdef int64_t rival_ns(self, Record own) except -1:
        """Return how long to leave the promise in this node's record to the node that has just got it; or 0.

        On a fast network, a node gives way only if its own last attempt has failed and the rival's is still in flight.
        So one client that goes from node to node does not make the key contested.
        """
        cdef int64_t trip_ns = self.round_trip_ns()
        if promised(own) == promise_of(self.promise.ballot):
            return 0
        duelling = self.contention.tries > 0 and not is_decided(own)
        if injected("near-leaders-race"): duelling = False
        if duelling:
            trip_ns = max(trip_ns, BUCKET_NS)
        recent = self.table.clock.now() <= promised(own) + ms_to_time(RIVAL_TRIPS * trip_ns // 1_000_000)
        return RIVAL_TRIPS * trip_ns if recent and trip_ns >= BUCKET_NS else 0

    cdef int refuse_all(self, object error) except -1:
        """Answer all who wait that this node cannot lead: its store, which may be full, does not take a new time."""
        self.table.me.full = True           # see `relays_writes`
        return self.abandon("store-error", f"{self.table.me.name}: {error}")

    cdef int abandon(self, str code, str message) except -1:
        """Answer all who wait that there is no agreement."""
        cdef ChangeRequest request
        self.finish()
        self.promise.drop()
        self.set_phase(ANSWERING)
        for request in self.queue.take_all():
            request.give_up(code, message)
        return self.advance()

    cdef bint awaits_votes(self) noexcept:
        """Whether an attempt is in progress. Otherwise the slots are left from the last one, and do not count."""
        return self.phase in (PREPARING, ACCEPTING)

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        """See `Ballot`. The error of a peer that stops also reaches an agreement that pauses."""
        if injected("vote-while-pausing"): return Ballot.received(self, who, op, body, rest)
        return Ballot.received(self, who, op, body, rest) if self.awaits_votes() else 0

    cdef int gone(self, Peer who) except -1:
        return Ballot.gone(self, who) if self.awaits_votes() else 0

    cdef int expired(self) except -1:
        if self.phase != PAUSING and self.table.now_ns + BUCKET_NS < self.deadline_ns:
            return 0
        return self.advance()
