# Part of agreement.pyx: what an `Agreement` can wait for. Each of these objects serves once.

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint32_t

from dynafast._ext.codec cimport ARRAY, Buffer, put_bytes, put_head, put_uint
from dynafast._ext.data.record cimport put_record
from dynafast._ext.pools cimport pool
from dynafast._ext.request.acceptor cimport cast_vote
from dynafast._ext.request.counting cimport Votes, add_vote, begin_votes, count_votes, reaches
from dynafast._ext.request.quorum cimport ASKED, FAILED
from dynafast._ext.request.view cimport expect_response, is_silent
from dynafast._ext.wire.connection cimport ACCEPT, PREPARE

cdef enum:
    # After a refusal, the other seats get this long, plus twice what a vote may usually take, and twice the time
    # that the attempt has taken.
    REFUSED_NS = 50_000_000


cdef class LeaderBallot(Ballot):
    """One PREPARE, ACCEPT or PROPOSE, with its votes."""

    cdef Agreement agreement
    cdef uint64_t number            # the ballot
    cdef Record proposal            # the record that the seats are to accept; None: they are asked for a promise
    cdef list first_tries           # the changes in that proposal that were in no earlier one
    cdef bint spares_disk           # this node does not vote, since it would have to read its record first
    cdef int64_t retry_ns           # when to begin a new attempt, since a seat has refused this one; 0: none has

    cdef int retract(self) except -1:
        """Note that no seat has stored the proposal, or ever will. So it has applied no change."""
        cdef Change change
        for change in self.first_tries:
            change.retract_copy(THIS_NODE)
        return 0

    cdef bint could_win(self, uint32_t voters) noexcept:
        """Whether the reachable nodes among *voters*, which has a bit for each slot, are a majority."""
        cdef Votes votes
        cdef int i
        begin_votes(&votes)
        for i in range(self.count):
            if self.slots[i].state == ASKED and voters >> i & 1:
                add_vote(&votes, self.slots[i].host, self.slots[i].expected)
        return votes.count > 0 and reaches(count_votes(&votes), self.wanted, self.need)

    cdef uint32_t writers(self) noexcept:
        """Return a bit for this node, and for each peer whose disk takes writes."""
        cdef uint32_t bits = 0
        cdef int i
        for i in range(self.count):
            if (<Peer>self.slots[i].peer).me or not (<Peer>self.slots[i].peer).full:
                bits |= <uint32_t>1 << i
        return bits

    cdef bint needs_own_vote(self) noexcept:
        """Whether the other replicas that are up, can write and are neither slow nor silent make no majority."""
        cdef uint32_t others = self.writers()
        cdef Peer peer
        cdef int i
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if peer.me or peer.slow or is_silent(peer):
                others &= ~(<uint32_t>1 << i)
        return not self.could_win(others)

    cdef int begin(self) except -1:
        return self.ask_all()

    cdef int ask_all(self) except -1:
        """Vote. The other seats are asked once the store has accepted that vote."""
        cdef RequestTable table = self.table
        try:
            if cast_vote(table, self.own_vote(), self.partition, self.number, self.epoch, self.proposal, None):
                return table.commits.bound_staged()
            if self.needs_own_vote():       # the record has left the cache
                table.backlog.check_deferred(0)
                return table.backlog.await_read(self)
            self.spares_disk = True
        except RequestError as error:
            self.told_ballot, self.told_epoch = error.details.get("ballot", 0), error.details.get("round", 0)
        except StoreError:
            pass
        return self.ask_without_own_vote()

    cdef int ask_without_own_vote(self) except -1:
        """Continue although this node has a higher promise or epoch, or cannot read the record."""
        self.ask_others()
        return self.fail(self.place(self.table.me))

    cdef int ask_others(self) except -1:
        cdef Buffer out
        if self.count == 1:
            return 0
        out = self.begin_message(PREPARE if self.proposal is None else ACCEPT, fields=3)
        if self.proposal is None:
            put_uint(out, self.number)
        else:
            put_record(out, self.proposal)
        return self.send_to_others(out)

    cdef Buffer begin_message(self, int op, int fields):
        """Return a buffer with a request up to the first two of its *fields*: the key and the GC epoch."""
        cdef Buffer out = self.table.scratch
        out.size = 0
        put_head(out, ARRAY, 2 + fields)
        put_uint(out, op)
        put_uint(out, self.rid)
        put_bytes(out, PyBytes_AS_STRING(self.key), PyBytes_GET_SIZE(self.key))
        put_uint(out, self.epoch)
        return out

    cdef int send_to_others(self, Buffer out) except -1:
        cdef RequestTable table = self.table
        cdef Peer peer
        cdef int i
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if self.slots[i].state == ASKED and not peer.me:
                self.slots[i].sent_ns = table.now_ns
                expect_response(peer, table.now_ns)
                peer.link.send_message(self.rid, out.data, out.size)
        return out.drop(out.size)           # frees the memory of a large message

    cdef int check_quorum(self) except -1:
        self.agreement.check_step(self)
        if self.majority(pending=False, same=False, digest=0):
            self.finish()
            self.agreement.contention.stale_ns = 0
            return self.won()
        if not self.majority(pending=True, same=False, digest=0):
            return self.lost()
        if self.told_ballot or self.told_epoch or self.spares_disk:
            return self.wait_unless_retry_is_faster()
        return 0

    cdef int wait_unless_retry_is_faster(self) except -1:
        """Limit the wait for the remaining seats. A new attempt can get a vote that this one lacks, and spare them."""
        cdef int64_t now_ns = self.table.now_ns
        cdef int64_t distance_ns = 0
        cdef int64_t vote_ns
        cdef Peer peer
        cdef int i
        for i in range(self.count):
            peer = <Peer>self.slots[i].peer
            if self.slots[i].state == ASKED:
                if is_silent(peer) and not self.wins_without(i):
                    return self.lost()
                distance_ns = max(distance_ns, self.table.node.distances_ns.get(peer.id, 0))
        if self.retry_ns == 0 and (self.told_ballot or self.told_epoch):
            vote_ns = max(distance_ns, self.least_latency_ns())
            self.retry_ns = now_ns + REFUSED_NS + 2 * (vote_ns + now_ns - self.agreement.started_ns)
            self.table.pending.remind(self, self.retry_ns)
        return 0

    cdef int64_t least_latency_ns(self) except -1:
        """Return the usual latency of the fastest other seat. One slow disk does not raise that."""
        cdef Peer peer
        return <int64_t>min([peer.latency_ns for peer in self.holders if not peer.me], default=0)

    cdef bint wins_without(self, int place) noexcept:
        """Whether a majority is still possible if the seat in a slot does not respond."""
        cdef bint is_possible
        self.slots[place].state = FAILED
        is_possible = self.majority(pending=True, same=False, digest=0)
        self.slots[place].state = ASKED
        return is_possible

    cdef bint is_retry_due(self) noexcept:
        return 0 < self.retry_ns <= self.table.now_ns + BUCKET_NS

    cdef int won(self) except -1:
        raise NotImplementedError

    cdef int lost(self) except -1:
        if self.told_ballot or self.told_epoch or self.spares_disk:
            return self.agreement.back_off(self)
        return self.agreement.abandon("unavailable", no_majority(self.holders))

    cdef int expired(self) except -1:
        self.agreement.check_step(self)
        return self.lost() if self.is_retry_due() else self.agreement.advance()


@cython.final
cdef class Prepare(LeaderBallot):
    """Asks for a promise. Each vote has the voter's record from before it."""

    cdef uint64_t previous          # this node's last ballot before this one
    cdef Py_ssize_t early           # how many of the waiting requests had arrived when it was sent

    cdef void skip_full_disks(self) noexcept:
        cdef uint32_t writers = self.writers()
        cdef int i
        for i in range(self.count):
            if not writers >> i & 1:
                self.slots[i].state = FAILED

    cdef int arrived(self, object error) except -1:
        return self.agreement.prepare(read_ns=self.table.now_ns)

    cdef int won(self) except -1:
        cdef Record record, newest = None
        cdef uint64_t digest = 0
        cdef int i
        # If GC has begun since the promise, the seats would refuse the state.
        if self.epoch != self.table.replica.epoch:
            reached("promise-outdated-by-gc")
            return self.agreement.back_off(self)
        for i in range(self.count):
            record = self.records[i]
            if record is None:
                continue
            if promised(record) > self.previous:
                self.agreement.note_rival()
            if newest is None or accepted(record) > accepted(newest):
                newest, digest = record, self.slots[i].digest
        return self.agreement.prepared(newest, self.read_for_update(newest, digest))

    cdef Register read_for_update(self, Record newest, uint64_t digest):
        """Return the state for the requests that wait, if the responses to PREPARE are enough for them; else None.

        *newest* is the newest record among them, and has *digest*.
        """
        cdef list waiting = self.agreement.queue.waiting
        cdef bint late = len(waiting) > self.early    # a change may have ended since a response
        cdef bint same = self.majority(pending=False, same=True, digest=digest)
        cdef ChangeRequest request
        if late or not same:
            return None
        for request in waiting:
            if not request.change.for_update or request.change.settles:
                return None
        return readable(newest, self.table.clock.now())


@cython.final
cdef class Accept(LeaderBallot):
    """Asks the seats to accept a state."""

    cdef bint implies_promise       # PREPARE was skipped, since this node's vote is a majority

    cdef int arrived(self, object error) except -1:
        self.read_ns = self.table.now_ns
        if self.implies_promise:            # without a promise, the record may have changed meanwhile
            self.retract()
            return self.agreement.back_off(self)
        return self.ask_all()

    cdef int ask_without_own_vote(self) except -1:
        if self.told_ballot and self.count > 1:     # the other seats would refuse too, a round trip later
            reached("outbid-proposal-not-sent")
            self.retract()
            return self.agreement.back_off(self)
        return LeaderBallot.ask_without_own_vote(self)

    cdef int won(self) except -1:
        return self.agreement.chosen(self)

    cdef int retract(self) except -1:
        cdef int i
        for i in range(self.count):
            if self.slots[i].sent_ns:
                violated("an ACCEPT that was sent would count as not applied")
        return LeaderBallot.retract(self)

    cdef int lost(self) except -1:
        if self.implies_promise:            # the store has refused the only vote, so the outcome is known
            self.retract()
        return LeaderBallot.lost(self)


@cython.final
cdef class AgreementPause(NodeOperation):
    """Leaves the key to another leader for a moment."""

    cdef Agreement agreement

    cdef int expired(self) except -1:
        self.agreement.check_step(self)
        return self.agreement.advance()


pool(Prepare)
pool(Accept)
