# Part of register.pyx: relays a read or a change of an atomic key, and retries it.
#
# A Redis client cannot stamp its change, or mark a retry. So its node does what the Python client does for its own:
#
# 1. It gives the change a timestamp, and each copy a time after which no node applies it (`Change.until`).
# 2. It sends a retry to the next replica if one falls silent, and keeps listening to that one.
# 3. It reports an unknown outcome only once every copy is too old to be applied.
# 4. It then lets its next request about the key settle that change (`Change.settles`).

from dynafast.protocol import is_uint, meaning

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.codec cimport Cursor, decode_item
from dynafast._ext.data.atomic cimport unpack_replies
from dynafast._ext.data.change cimport RELAY
from dynafast._ext.invariants cimport violated
from dynafast._ext.wire.connection cimport OK

cdef enum:
    # A copy may be applied for so long, plus the time that its request has taken so far. That is shorter than the
    # timeouts after which Redis clients turn to another node by themselves.
    VALID_NS = 1_000_000_000
    # A near replica gets less, plus its latency. The client of a node that is cut off must wait for that time to end.
    NEAR_VALID_NS = 800_000_000
    # The time of another node may lag by so much.
    LAG_NS = 250_000_000
    # This is longer than a round of heartbeats, and shorter than the silence after which a peer is suspected.
    HEARD_NS = 500_000_000
    # A node remembers so many keys with a change whose outcome is unknown.
    UNSETTLED_MAX = 16384

# These refusals of a retry are listed, so they hold for all copies of the change.
cdef tuple _LISTED_REFUSALS = ("conflict", "fenced", "not-a-number")
cdef tuple _SEAT_HAS_MOVED = ("no-seat", "not-replica")


cdef ChangeRelay _new_relay(Proposer proposer, Connection conn, uint64_t id, bytes object_key, Change change):
    cdef ChangeRelay relay = ChangeRelay.__new__(ChangeRelay)
    relay.proposer = proposer
    relay.object_key = object_key
    relay.partition = proposer.table.view.locate(leading_position(object_key))
    relay.kind = ATOMIC_CHANGING if change.name else ATOMIC_READING
    relay.change = change
    relay.awaited = []
    relay.open(proposer.table, conn, id, object_key[8 + len(_ATOMIC):], change.deadline_ns)
    relay.begin_round()
    return relay


cdef int _note_unsettled(Proposer proposer, bytes object_key) except -1:
    cdef dict unsettled = proposer.unsettled
    unsettled.pop(object_key, None)
    unsettled[object_key] = proposer.table.now_ns
    if len(unsettled) > UNSETTLED_MAX:
        del unsettled[next(iter(unsettled))]
    return 0


cdef int _note_settled(Proposer proposer, bytes object_key, int64_t began_ns) except -1:
    """Forget the changes of a key that were given up before a settling request began."""
    if proposer.unsettled.get(object_key, began_ns) < began_ns:
        del proposer.unsettled[object_key]
    return 0


cdef class LocalAttempt(ChangeRequest):
    """A request that this node leads. If that fails, a relay may try the other replicas."""

    cdef Proposer proposer

    cdef int deliver(self, Register register) except -1:
        if self.outcome.code is None and not self.over:
            if self.change.relay_id and (relay := self.table.pending.get(self.change.relay_id)) is not None:
                self.table.pending.remove(relay)
            if self.change.settles and self.change.is_own:
                _note_settled(self.proposer, self.object_key, self.started_ns)
        return ChangeRequest.deliver(self, register)

    cdef int report(self, str code, str message, dict details) except -1:
        cdef RequestTable table = self.table
        cdef ChangeRelay relay = table.pending.get(self.change.relay_id) if self.change.relay_id else None
        cdef bint may_pass = asks_another(code) or meaning(code).unknown
        if relay is not None and relay.current is not table.me:
            violated("a node has led a change outside its relay's turn")
        if relay is None and may_pass and self.change.is_own and self.client.role_code != PEER:
            relay = _new_relay(self.proposer, self.client, self.client_id, self.object_key, self.change)
            relay.memory = self.memory
            relay.arrived_ns = self.started_ns
            relay.left = [peer for peer in relay.left if peer is not table.me]
        if relay is None:
            return ChangeRequest.report(self, code, message, details)
        relay.current = None
        relay.own_refusal = code, message, details
        return relay.refused(code, message, details, is_retry=self.change.unanswered != 0)


pool(LocalAttempt)


cdef class ChangeRelay(Forward):
    """Asks one replica after the other for a CHANGE, and passes the response back. This node may be one of them.

    The outcome of a retry is listed in the key's state, so it holds for all copies. That of a first attempt may not be.
    So it counts only once all other copies are known to have done nothing.

    Every event ends in `proceed`, which responds, asks the next replica, or waits.
    """

    cdef Proposer proposer
    cdef Change change
    cdef Py_ssize_t partition
    cdef Peer current               # the replica whose turn it is; None: the relay is between two turns
    cdef list awaited               # the replicas that have a copy, and may still respond
    cdef Peer first_attempt         # the one of them whose copy is not marked as a retry, or None
    cdef list result                # a success that cannot be passed on yet, or None
    cdef bint is_result_listed      # that result holds for all copies
    cdef bint is_applied            # the key's state lists the change, but only another node knows its replies
    cdef bint is_unknown            # a copy that is not awaited any more may have taken effect
    cdef bint is_moving             # in this round, a seat of the key was in transit
    cdef bint may_be_cut_off        # another worker of this machine has failed while members were cut off from it
    cdef int64_t void_ns            # when all copies that were sent are too old to be applied
    cdef int64_t lost_until_ns      # the same for the copies whose connection has ended
    cdef int64_t rest_until_ns      # when the next round begins; 0: a round is in progress
    cdef tuple own_refusal          # the code, message and details with which this node has refused, or None

    cdef tuple subject(self):
        return self.kind, _ATOMIC + self.key

    # ---- what to do next

    cdef int advance(self) except -1:
        """End the turn of the present replica."""
        self.current = None
        return self.proceed()

    cdef int proceed(self) except -1:
        if self.current is self.table.me:
            return 0
        if self.result is not None and (self.is_result_listed or not self.has_copies()):
            return self.respond(self.result)
        if self.current is not None:
            return 0
        if self.is_stranded():
            return self.wait_until_void()
        if self.change.unanswered & RELAY and not (self.has_copies() or self.is_applied):
            reached("relay-starts-afresh")
            self.change.retract_copy(RELAY)
            self.begin_round()
        if not self.is_applied and self.hand_on():
            return 0
        return self.rest() if self.is_worth_waiting() else self.fail_unavailable()

    cdef bint has_copies(self) except -1:
        """Whether a copy of the change may have taken effect, or may still do so."""
        return self.change.name != 0 and (self.is_unknown or len(self.awaited) > 0 or is_tried(self.change))

    cdef bint is_stranded(self) except -1:
        """Whether this node hears no other machine, so that further copies would only keep its Redis client here."""
        return self.change.is_own and not self.is_applied and self.has_copies() and self.table.node.is_isolated

    cdef int wait_until_void(self) except -1:
        """Report an unknown outcome as soon as no copy can be applied any more."""
        cdef int64_t now_ns = self.table.now_ns
        if now_ns >= self.void_ns or now_ns + BUCKET_NS >= self.deadline_ns:
            return self.fail_unavailable()
        if self.rest_until_ns == 0:
            self.rest_until_ns = now_ns + 2 * BUCKET_NS
            self.table.pending.remind(self, self.rest_until_ns)
        return 0

    cdef bint is_worth_waiting(self) except -1:
        """Whether to keep a change whose client cannot retry it, although no replica is left to ask."""
        cdef int64_t now_ns = self.table.now_ns
        if not self.change.is_own or self.client.lost or now_ns + BUCKET_NS >= self.deadline_ns:
            return False
        if self.change.name and self.awaited:
            return True
        return not self.is_applied and (now_ns < self.lost_until_ns or self.awaits_seat())

    cdef bint awaits_seat(self) except -1:
        return self.is_moving or self.table.voters.is_moving(self.partition)

    cdef int begin_round(self) except -1:
        self.left = silent_last(by_speed(self.table.voters.holders[self.partition], only=True))
        self.is_moving = False
        self.rest_until_ns = 0
        return 0

    cdef int rest(self) except -1:
        """Begin the next round after a pause, which grows."""
        cdef int64_t now_ns = self.table.now_ns
        if self.rest_until_ns == 0:
            reached("relay-waits")
            self.rest_until_ns = now_ns + 2 * BUCKET_NS + (now_ns - self.arrived_ns) // 8
            self.table.pending.remind(self, self.rest_until_ns)
        return 0

    # ---- asking

    cdef bint ask(self, Peer peer) except -1:
        if peer in self.awaited or (peer.me and not self.table.voters.mine(self.partition)):
            return False
        if self.change.is_own and self.change.name and (self.valid_ns(peer) <= 0 or self.is_beyond_cut(peer)):
            return False
        return Forward.ask(self, peer)

    cdef bint is_beyond_cut(self, Peer peer) noexcept:
        """Whether a copy would be stranded. Another worker can notice a cut of this machine before this node does."""
        return self.may_be_cut_off and not peer.me and self.table.now_ns - peer.heard_ns >= HEARD_NS

    cdef int64_t valid_ns(self, Peer peer) noexcept:
        """Return for how long a copy that leaves now may be applied. That ends before the deadline on every clock."""
        cdef int64_t now_ns = self.table.now_ns
        cdef int64_t lag_ns = min(<int64_t>LAG_NS, (self.deadline_ns - self.arrived_ns) // 8)
        cdef int64_t base_ns = min(<int64_t>VALID_NS, NEAR_VALID_NS + <int64_t>peer.latency_ns)
        return min(base_ns + now_ns - self.arrived_ns, self.deadline_ns - lag_ns - now_ns)

    cdef int send(self, Peer peer, int64_t left_ms) except -1:
        cdef Change change = self.change
        if self.current is not None:
            violated("a relay would begin a turn before the last one has ended")
        if self.is_applied or self.is_result_listed:
            violated("a relay would send a change whose outcome it knows")
        if change.is_last_try and is_tried(change):
            violated("a relay would retry a change that the key's state does not list")
        if change.name and (self.awaited or self.is_unknown):
            reached("relay-leaves-copy-behind")
            change.note_copy(RELAY)
        if not change.unanswered and (self.has_copies() or self.first_attempt is not None):
            violated("a second copy of a change would travel as a first attempt")
        self.current = peer
        if peer.me:
            return self.lead()
        if change.is_own and change.name:
            self.stamp(peer)
        if change.name and not change.unanswered:
            self.first_attempt = peer
        self.awaited.append(peer)
        return Forward.send(self, peer, left_ms)

    cdef int stamp(self, Peer peer) except -1:
        """Give the next copy its times. A retry keeps the timestamp, and so does a change that was refused for it."""
        cdef Change change = self.change
        cdef uint64_t now = self.table.clock.now()
        cdef int64_t valid_ns = self.valid_ns(peer)
        if valid_ns <= 0:
            violated("a copy of a change could be applied after its deadline")
        if not change.unanswered and self.first is None:
            change.sent = now
        change.until = max(now, change.sent) + ms_to_time(valid_ns // 1_000_000)
        self.void_ns = max(self.void_ns, self.table.now_ns + valid_ns + LAG_NS)
        return 0

    cdef int encode(self, Buffer out, int64_t left_ms) except -1:
        cdef bint for_update = self.change.for_update
        put_head(out, ARRAY, 4 if for_update else 7)
        put_uint(out, GET_FOR_UPDATE if for_update else CHANGE)
        put_uint(out, self.rid)
        put_bytes(out, PyBytes_AS_STRING(self.key), PyBytes_GET_SIZE(self.key))
        if for_update:
            return self.change.write_options(out, <uint64_t>left_ms)
        return self.change.write(out, <uint64_t>left_ms)

    cdef int lead(self) except -1:
        """Take this node's own turn. A `LocalAttempt` responds if it succeeds, and otherwise reports to this relay."""
        reached("relay-takes-change-back")
        self.change.stays = True
        self.change.relay_id = self.rid
        if self.change.is_own:
            self.change.until = 0
        return self.defer().start()

    cdef Deferred defer(self):
        cdef Deferred later = later_change(self.table, self.client, self.client_id, self.object_key, self.change)
        later.memory = self.memory
        later.arrived_ns = self.arrived_ns
        return later

    # ---- events

    cdef bint awaits(self, Peer who) except -1:
        return who in self.awaited

    cdef bint release(self, Peer who) except -1:
        """Stop waiting for a replica. Return whether its copy was marked as a retry."""
        self.awaited.remove(who)
        if who is self.current:
            self.current = None
        if who is not self.first_attempt:
            return True
        self.first_attempt = None
        return False

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        cdef bint has_rivals = len(self.awaited) > 1 or self.is_unknown
        cdef bint must_wait = self.current is self.table.me or (who is self.first_attempt and has_rivals)
        if not (op == OK and must_wait and self.awaits(who)):
            return Forward.received(self, who, op, body, rest)
        result = decode_item(body.at, body.end - body.at)[2]
        if not (isinstance(result, list) and len(result) == 4):
            raise ValueError("the result of a change must be [result, version, end, time]")
        reached("relay-keeps-result")
        is_listed = self.release(who)
        if is_listed or not self.is_result_listed:
            self.result = result
            self.is_result_listed = is_listed
        return self.proceed()

    cdef int note_success(self, Peer who) except -1:
        self.check_may_respond()
        if self.change.name:
            self.proposer.count_relayed(self.object_key)
        if self.change.settles and self.change.is_own:
            _note_settled(self.proposer, self.object_key, self.arrived_ns)
        return 0

    cdef bint recover(self, Peer who, str code, object message, object details) except -1:
        if not (isinstance(message, str) and isinstance(details, dict)):
            raise ValueError("an ERROR must be [11, id, code, message, details]")
        if code in ("late", "future-time") and self.change.is_own and who is self.first_attempt:
            if len(self.awaited) == 1 and not self.change.unanswered and is_uint(details.get("time")):
                reached("relay-takes-new-time")
                self.change.sent = details["time"]
                self.left.append(who)
                self.release(who)
                self.proceed()
                return True
        self.may_be_cut_off |= who.host == self.table.me.host and "cut_off" in details
        is_retry = self.release(who)
        if self.current is not self.table.me:
            self.refused(code, message, details, is_retry)
        elif meaning(code).unknown and not details.get("skipped"):
            self.is_unknown = True
        return True

    cdef int refused(self, str code, str message, dict details, bint is_retry) except -1:
        """Continue after a replica has refused its copy, or cannot tell what became of it."""
        cdef bint is_unknown = meaning(code).unknown
        cdef bint is_only_copy = not (self.has_copies() or self.change.unanswered & RELAY)
        if is_retry and code in _LISTED_REFUSALS:
            return Forward.fail(self, code, message, details)
        if is_only_copy and not asks_another(code) and not (is_unknown and self.change.is_own and self.change.name):
            return Forward.fail(self, code, message, details)
        self.is_unknown |= is_unknown and not details.get("skipped")
        self.is_moving |= code in _SEAT_HAS_MOVED or details.get("moving") is True
        if "listed" in details:
            self.learn(details["listed"])
        return self.proceed()

    cdef int learn(self, object listed) except -1:
        """Look for the replies of Redis commands that the key's state lists. Another node has failed to find them."""
        if not (isinstance(listed, list) and len(listed) == 4 and all([type(number) is int for number in listed])):
            return 0
        time, mark, version, expiry = listed
        self.is_applied = True
        replies = (self.change.replies or {}).get((time, mark))
        if replies is not None:
            reached("follower-finds-replies")
        elif not self.change.unanswered & CALLER:
            replies = unpack_replies(mark)
        if replies is not None:
            self.result = [replies, version, expiry, self.table.clock.now()]
            self.is_result_listed = True
        return 0

    cdef int gone(self, Peer who) except -1:
        if not self.awaits(who):
            return 0
        self.release(who)
        if self.change.name:
            self.is_unknown = True
            self.lost_until_ns = self.void_ns
        return self.proceed()

    cdef int suspected(self, Peer who) except -1:
        return self.advance() if who is self.current else 0

    cdef int expired(self) except -1:
        cdef int64_t soon_ns = self.table.now_ns + BUCKET_NS
        if self.current is self.table.me:
            # That attempt has a deadline of its own. It may also end without a word, if its client has gone.
            if soon_ns >= self.deadline_ns + VALID_NS:
                return self.table.pending.remove(self)
            return self.table.pending.remind(self, self.deadline_ns + VALID_NS)
        if soon_ns >= self.deadline_ns:
            return self.fail_unavailable() if self.current is None else Forward.expired(self)
        if self.current is None and 0 < self.rest_until_ns <= soon_ns:
            self.begin_round()
            if self.client.lost:
                self.left = []
            self.proceed()
        return 0

    # ---- responding

    cdef int check_may_respond(self) except -1:
        if not self.table.pending.has(self):
            violated("a change would get a second response")
        if self.current is self.table.me:
            violated("a relay would respond while its own node leads the change")
        return 0

    cdef int respond(self, list result) except -1:
        self.note_success(None)
        self.table.pending.remove(self)
        log_if_slow(self, self.client, self.arrived_ns, None)
        if not self.client.lost:
            self.table.stats.note(self.client, self.kind, self.arrived_ns)
            self.client.reply(self.client_id, result)
        return 0

    cdef int fail_unavailable(self) except -1:
        if self.is_applied:
            return self.fail("uncertain", "the change was applied, but only a node that is lost knows its reply", None)
        if self.own_refusal is not None and (self.change.is_own or meaning(self.own_refusal[0]).unknown):
            return self.fail(self.own_refusal[0], self.own_refusal[1], self.own_refusal[2])
        details = {"moving": True} if self.awaits_seat() else None
        return self.fail("unavailable", no_majority(self.table.voters.holders[self.partition]), details)

    cdef int fail(self, str code, str message, object details) except -1:
        self.check_may_respond()
        if self.has_copies() and not meaning(code).unknown:
            code, message = "uncertain", f"the change may or may not have been applied: {message}"
        if self.has_copies() and self.change.is_own and not self.is_applied:
            _note_unsettled(self.proposer, self.object_key)
        return Forward.fail(self, code, message, details)
