"""The proposer's side of atomic keys: the agreements that this node leads."""

from contextlib import suppress

from dynafast.errors import RequestError, StoreError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.bugs cimport injected
from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport ARRAY, Buffer, put_bytes, put_head, put_uint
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
from dynafast._ext.data.record cimport Local, Record, put_record
from dynafast._ext.request.acceptor cimport cast_vote
from dynafast._ext.request.activity cimport CONTENTION, NOTABLE_NS, waited
from dynafast._ext.request.ballot cimport Ballot, ChangeRequest, OwnVote
from dynafast._ext.request.quorum cimport ASKED, FAILED
from dynafast._ext.request.relay cimport no_majority
from dynafast._ext.request.table cimport BUCKET_NS, STALE_WAIT_NS, RequestTable, max_age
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
            agreement.line, agreement.batch = [], []
        agreement.line.append(request)
        request.ballot = agreement
        return agreement.advance() if agreement.phase == RESTING else 0

    cdef bint leads(self, bytes object_key, Record own) except -1:
        """Whether this node's record *own* is from its last agreement, whose promise will serve the next change."""
        cdef Agreement agreement = self.agreements.get(object_key)
        return (
            agreement is not None and agreement.phase == RESTING and (agreement.shed or agreement.register is not None)
            and accepted(own) == agreement.ballot and agreement.may_step() and agreement.is_current(own)
        )

    cdef bint is_contested(self, bytes object_key) except -1:
        """Whether this node and a distant one have lately led agreements about a key at the same time."""
        cdef Agreement agreement = self.agreements.get(object_key)
        return agreement is not None and self.table.now_ns < agreement.contested_ns

    cdef int _forget_agreements(self) except -1:
        """Forget the promises for atomic keys that nobody changes at the moment. It costs the next change one trip."""
        cdef Agreement agreement
        self.agreements = {key: agreement for key, agreement in self.agreements.items() if agreement.phase != RESTING}
        return 0

    def end_value(self, bytes object_key not None):
        """Delete the value of an atomic key if it has ended, by an agreement, so that it never comes back."""
        cdef ChangeRequest request = ChangeRequest.__new__(ChangeRequest)
        request.change = Change(READ)
        request.started_ns = self.table.now_ns
        self.table.enlist(request, AGREE_MS)
        self.agree(object_key, request)


cdef class Agreement(Ballot):
    """The agreements about one key that this node leads, one after the other.

    Each asks the seats for a promise (PREPARE), applies all waiting changes to the newest state that they have told,
    and has a majority accept the result (ACCEPT). After that the promise still holds, so the next changes need only the
    second step, until another node leads or a round begins. Between two changes, a large state is not kept here: the
    record of this node has it.

    Of several leaders, a distant one would lose every race. So on a slow network a node that has just promised to
    another one lets it finish, and relays new requests to the key's first replica for a while.

    If this node's own vote is a majority, its record is the response to PREPARE, and accepting implies the promise. So
    it proposes at once, with one write and one sync.

    Reads for update need only the first step, if the responses to it show a state that a read in one trip may return.
    """

    cdef int phase
    cdef list line                  # `ChangeRequest`s that wait
    cdef list batch                 # those whose changes are in `register`
    cdef uint64_t ballot
    cdef uint64_t high              # the highest ballot heard of
    cdef Record proposal            # the record that the seats are to accept; None: they are asked for a promise
    cdef Register register          # the state that is being accepted, or the last one; None: there is no promise
    cdef uint64_t state_ballot      # the ballot of `register`: `ballot`, or an earlier one after a read for update
    cdef bint shed                  # `register` was the last state agreed on, and is in the record of this node alone
    cdef list unsent                # if the promise is only implied: the changes of `batch` that no other node has seen
    cdef Py_ssize_t early           # how many requests of `line` had arrived when PREPARE was sent
    cdef int tries
    cdef int64_t contested_ns       # until when new requests go to the first replica
    cdef int64_t waiting_ns         # since when it waits for the ACCEPT of another node; 0: it does not
    cdef int64_t stale_ns           # since when other nodes have a higher round number; 0: they have not
    cdef list preparation           # the timeline of this attempt's PREPARE; None: it was short, or not needed

    cdef list timeline(self, bint failed):
        """Until this attempt began, a request has waited for other changes of its key, here or at a rival leader."""
        if self.phase == PAUSING:
            return [waited(CONTENTION, self.table.now_ns)]
        return [waited(CONTENTION, self.started_ns), *(self.preparation or ()), *Ballot.timeline(self, failed)]

    cdef int advance(self) except -1:
        """Begin the next agreement, if anybody waits for one."""
        self.unsent = self.preparation = None
        self.started_ns = self.table.now_ns
        if self.batch:                      # the last agreement has failed
            self.line = self.batch + self.line
            self.batch = []
        while self.line and (<ChangeRequest>self.line[0]).over:
            del self.line[0]
        self.finish()
        if not self.line:
            return self.rest()
        if self.shed:
            self.recall()
        if self.register is not None and self.may_step() and self.expects_majority():
            return self.propose(self.register, self.ballot + 1)
        return self.prepare()

    cdef bint may_step(self) noexcept:
        """Whether the promise allows another proposal: no GC has begun since, and its ballots are not used up."""
        return self.round == self.table.replica.round and (self.ballot + 1) % STEPS != 0

    cdef bint expects_majority(self) except -1:
        """Whether a majority of the replicas is up and takes writes, as far as this node knows.

        If not, nothing is sent. A failed ACCEPT leaves the outcome unknown, and a failed PREPARE leaves promises that
        keep the key from being read. Peers that cannot write are marked as failed.
        """
        cdef Peer peer
        cdef int i
        self.enter_holders()
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if peer.full and not peer.me:
                self.slots[i].state = FAILED
        return self.majority(pending=True, same=False, digest=0)

    cdef bint is_current(self, Record own) noexcept:
        """Whether a record has the last state, and no promise to another node."""
        return accepted(own) == self.state_ballot and promised(own) == promise_of(self.ballot)

    cdef int rest(self) except -1:
        """Wait for the next change, without large values in memory."""
        self.phase = RESTING
        self.tries = self.waiting_ns = 0
        self.proposal = None
        self.records = None
        if self.register is not None and self.register.value is not None and len(self.register.value) >= LARGE:
            self.register, self.shed = None, True
        return 0

    cdef int recall(self) except -1:
        """Take the state back that `rest` has shed, unless the record has changed since, or is on the disk."""
        cdef Local local
        cdef Record own = None
        self.shed = False
        with suppress(StoreError):
            own = self.table.peek(self.object_key, &local)
            if own is not None and self.is_current(own):
                self.register = register_of(own)
        return 0

    cdef int prepare(self) except -1:
        """Ask for a promise that is above all ballots heard of."""
        cdef RequestTable table = self.table
        cdef Local local
        cdef Record own = None
        cdef int64_t rival_ns
        cdef bint alone
        self.register = None
        self.phase = PREPARING
        try:
            self.open(AGREE_MS)
            own = table.peek(self.object_key, &local)
            if own is None:
                table.backlog.check_deferred(0)
                return table.backlog.await_read(self)
            self.high = max(self.high, promised(own), accepted(own))
        except RequestError as error:
            return self.abandon(error.code, str(error))
        except StoreError:
            pass                            # a record that cannot be read has no vote; the other seats may be enough
        rival_ns = 0 if own is None else self.rival_ns(own)
        if injected("leaders-race"): rival_ns = 0
        if rival_ns:
            self.contested_ns = table.now_ns + CONTESTED_MS * <int64_t>1_000_000
            self.waiting_ns = self.waiting_ns or table.now_ns
            if not is_decided(own) and table.now_ns < self.waiting_ns + rival_ns:
                return self.pause(BUCKET_NS)        # its ACCEPT may be on its way
        self.waiting_ns = 0
        self.round = table.replica.round
        try:
            self.ballot = promise_of(max(table.clock.tick(), self.high, self.round)) + STEPS
        except StoreError as error:
            return self.refuse_all(error)
        # `need` does not tell: it is also 1 if several workers on one host serve the seats.
        alone = self.count == 1 and self.majority(pending=True, same=False, digest=0)
        if injected("alone-by-need"): alone = self.need == 1
        if alone and own is not None:
            self.unsent = [request for request in self.line if not (<ChangeRequest>request).tried]
            return self.propose_over(own)
        if not self.expects_majority():
            return self.abandon("unavailable", no_majority(self.holders))
        self.early = len(self.line)
        return self.ask_all(None)

    cdef Register read_for_update(self, Record newest, uint64_t digest, uint64_t now):
        """Return the state for the requests that wait, if the responses to PREPARE are enough for them; else None.

        The responses have the records from before the promise. *newest* is the newest one, and has *digest*.
        """
        cdef bint late = len(self.line) > self.early    # a change may have ended between a response and that request
        cdef bint same = self.majority(pending=False, same=True, digest=digest)
        cdef ChangeRequest request
        if injected("for-update-joins-late"): late = False
        if injected("for-update-of-a-minority"): same = True
        if late or not same:
            return None
        for request in self.line:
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
        cdef list readers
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
        self.register, self.state_ballot = register, 0 if newest is None else accepted(newest)
        readers, self.line = self.line, []
        self.phase = ANSWERING
        for request in readers:
            request.outcome = register.apply(request.change, now, floor=0, tried=False)
            request.answer(register)
        return self.advance()

    cdef int propose_over(self, Record newest) except -1:
        """Propose the first state under a new promise. *newest* is the newest record of a majority, or None."""
        try:
            return self.propose(Register() if newest is None else register_of(newest), self.ballot + 1)
        except StoreError as error:
            return self.abandon("corrupt", str(error))

    cdef int arrived(self, object error) except -1:
        self.read_ns = self.table.now_ns
        if self.phase == ACCEPTING and self.register is not None:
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
            now = table.clock.tick()
        except StoreError as error:
            return self.refuse_all(error)
        unsure = register.is_over(now) and not table.clock.verified
        if injected("expire-unverified"): unsure = False
        if unsure:
            return self.abandon("unavailable", f"{table.me.name} cannot tell whether the value has expired")
        self.batch, self.line = [request for request in self.line if not request.over], []
        if len(self.batch) > BATCH_MAX:
            self.batch, self.line = self.batch[:BATCH_MAX], self.batch[BATCH_MAX:]
        register = register.ended(now, max(now, self.round + 1))
        for request in self.batch:
            register = apply_change(request, register, now, self.round)
        self.register = register
        self.ballot = self.state_ballot = ballot
        self.phase = ACCEPTING
        try:
            self.open(AGREE_MS)
        except RequestError as error:
            return self.abandon(error.code, str(error))
        return self.ask_all(with_register(register, ballot, now))

    cdef int ask_all(self, Record proposal) except -1:
        """Vote, and send PREPARE, or ACCEPT with *proposal*."""
        cdef RequestTable table = self.table
        cdef OwnVote vote = self.own_vote()
        self.proposal = proposal
        try:
            if cast_vote(table, vote, self.partition, self.ballot, self.round, proposal):
                return table.commits.bound_staged()
            if self.count <= self.need:     # the record has left the cache, and there is no majority without this vote
                if self.unsent is not None:     # without a promise, the record may change meanwhile: start again
                    self.register = None
                table.backlog.check_deferred(0)
                return table.backlog.await_read(self)
        except (RequestError, StoreError) as error:
            if isinstance(error, RequestError):
                self.told_ballot = max(self.told_ballot, error.details.get("ballot", 0))
                if injected("drop-own-epoch"): error.details.pop("round", None)
                self.told_round = max(self.told_round, error.details.get("round", 0))
        if proposal is not None and self.told_ballot and self.count > 1:
            self.high = max(self.high, self.told_ballot)
            return self.again()             # another node leads: the other seats would refuse too, a round trip later
        self.ask_others()                   # this node has a higher promise or epoch, or cannot read the record
        return self.fail(self.place(table.me))

    cdef int ask_others(self) except -1:
        cdef RequestTable table = self.table
        cdef Buffer out = table.scratch
        cdef Peer peer
        cdef int i
        if self.count == 1:
            return 0
        out.size = 0
        put_head(out, ARRAY, 5)
        put_uint(out, PREPARE if self.proposal is None else ACCEPT)
        put_uint(out, self.rid)
        put_bytes(out, PyBytes_AS_STRING(self.key), PyBytes_GET_SIZE(self.key))
        put_uint(out, self.round)
        if self.proposal is None:
            put_uint(out, self.ballot)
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
        cdef list batch
        if self.majority(pending=False, same=False, digest=0):
            self.tries = 0
            self.stale_ns = 0
            if self.phase == ACCEPTING:
                batch, self.batch = self.batch, []
                self.phase = ANSWERING
                for request in batch:
                    request.answer(request.outcome.register)
                return self.advance()
            outdated = self.round != self.table.replica.round
            if injected("drop-own-epoch"): outdated = False
            if outdated:
                return self.again()         # GC has begun since the promise: the seats would refuse the state
            return self.prepared()
        if self.majority(pending=True, same=False, digest=0):
            return 0
        for request in self.unsent or ():   # the store has refused the only vote, so the outcome is known
            request.tried = False
        self.high = max(self.high, self.told_ballot)
        if self.told_ballot or self.told_round:
            return self.again()
        return self.abandon("unavailable", no_majority(self.holders))

    cdef int again(self) except -1:
        """Start again, after a pause that grows, since another node leads too or a round has begun."""
        cdef RequestTable table = self.table
        cdef int64_t pause_ns = (table.random64() % (BUCKET_NS << min(self.tries, 4))) if self.tries else 0
        cdef uint64_t round = self.told_round
        if round > table.replica.round:     # this node may yet be asked to agree to that round
            self.stale_ns = self.stale_ns or table.now_ns
            if table.now_ns - self.stale_ns >= STALE_WAIT_NS:
                table.node.follow_round(round)
            else:
                pause_ns = max(pause_ns, BUCKET_NS)
        self.tries += 1
        self.register = None
        return self.advance() if pause_ns < BUCKET_NS else self.pause(pause_ns)

    cdef int pause(self, int64_t pause_ns) except -1:
        self.finish()
        self.phase = PAUSING
        return self.table.enlist(self, pause_ns // 1_000_000)

    cdef int64_t rival_ns(self, Record own) except -1:
        """Return how long to leave the promise in this node's record to the node that has just got it; or 0.

        It is 0 on a fast network, where nobody loses every race.
        """
        cdef int64_t trip_ns = 0
        cdef Peer peer
        cdef int i
        if promised(own) == promise_of(self.ballot):
            return 0
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if not peer.me:
                trip_ns = max(trip_ns, <int64_t>min(peer.latency_ns, TRIP_MAX_NS))
        recent = self.table.clock.now() <= promised(own) + ms_to_time(RIVAL_TRIPS * trip_ns // 1_000_000)
        return RIVAL_TRIPS * trip_ns if recent and trip_ns >= BUCKET_NS else 0

    cdef int refuse_all(self, object error) except -1:
        """Answer all who wait that this node cannot lead: its store, which may be full, does not take a new time."""
        self.table.me.full = True           # see `relays_writes`
        return self.abandon("store-error", f"{self.table.me.name}: {error}")

    cdef int abandon(self, str code, str message) except -1:
        """Answer all who wait that there is no agreement."""
        cdef ChangeRequest request
        cdef list waiting = self.batch + self.line
        self.finish()
        self.batch, self.line = [], []
        self.register = None
        self.phase = ANSWERING
        for request in waiting:
            request.give_up(code, message)
        return self.advance()

    cdef int gone(self, Peer who) except -1:
        return Ballot.gone(self, who) if self.phase in (PREPARING, ACCEPTING) else 0

    cdef int expired(self) except -1:
        if self.phase != PAUSING and self.table.now_ns + BUCKET_NS < self.deadline_ns:
            return 0
        return self.advance()
