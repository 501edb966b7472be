"""Passes requests on to a replica of their key: what all relays share, and the relay of gets. See also ``routing``."""

from dynafast.protocol import ERRORS, Next

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport strlen

from dynafast._ext.codec cimport (
    ARRAY,
    CBOR_FALSE,
    CBOR_TRUE,
    MAP,
    Buffer,
    Cursor,
    decode_item,
    head_at,
    put_byte,
    put_bytes,
    put_head,
    put_text,
    put_uint,
    read_expect,
)
from dynafast._ext.request.activity cimport BACKPRESSURE, COORDINATOR, waited
from dynafast._ext.request.get cimport DeferredGet, coordinate_get
from dynafast._ext.request.table cimport (
    BUCKET_NS,
    READING,
    NodeOperation,
    RequestTable,
    log_if_slow,
    object_key_of,
    position_in,
)
from dynafast._ext.request.view cimport Peer, expect_response, is_silent
from dynafast._ext.wire.connection cimport CLIENT, ERROR, FOUND, GET, LARGE, PEER, Connection, Options

cdef enum:
    HEDGE_MIN_NS = 2_000_000
    HEDGE_FACTOR = 4                # a second replica is asked after so many times the usual latency of the first
    HEDGE_SHARE = 20                # one in so many relayed gets may ask a second replica
    SLOW_FACTOR = 4                 # a replica that is so many times slower than the fastest is asked last

__all__ = ["leave_silent"]

# Errors of another coordinator after which a relay asks the next one: nothing was done.
_ASK_ANOTHER = frozenset(
    code for code, meaning in ERRORS.items() if meaning.then is not Next.GIVE_UP and not meaning.unknown
)


cdef bint asks_another(object code) except -1:
    return code in _ASK_ANOTHER


def leave_silent(RequestTable table not None, Peer peer not None):
    """Note that *peer* is silent until its next response, and let the relays that wait for it ask another replica."""
    table.commits.commit()
    peer.silent_ns = table.now_ns
    for request in table.pending.all():
        if isinstance(request, Forward) and table.pending.has(request):
            (<Forward>request).fell_silent(peer)


cdef bint relays_writes(RequestTable table, Connection conn, Py_ssize_t partition) except -1:
    """Whether this node, whose store has lately refused a write, leaves a write of its own partition to a peer.

    Native clients try another node after a refusal, which saves a hop. So their writes are relayed only if they would
    otherwise wait for a stalled store.
    """
    cdef Peer peer
    if conn.role_code == PEER or not table.local_view.mine(partition):
        return False
    if conn.fails_over and not table.backlog.store.pauses:
        return False
    for peer in <tuple>table.local_view.holders[partition]:
        if peer.reachable() and not peer.full:
            return True
    return False


cdef str no_majority(tuple holders):
    """Return the message for a request about an atomic key on which *holders* could not agree."""
    cdef Peer peer
    cdef int up = 0, full = 0
    cdef str which = "replicas"
    for peer in holders:
        if peer.remote:
            which = "replicas in all regions"
        if peer.reachable():
            up += 1
            full += peer.full
    message = f"a majority of the {which} cannot be reached: {up} of {len(holders)} {'is' if up == 1 else 'are'} up"
    return f"{message}, but {full} cannot write" if full else message


cdef list by_speed(tuple holders, bint only):
    """Return the holders that can be reached, the best last. Slow ones come first, whatever their preference.

    With *only*, slow ones keep their place in the preference list, because puts with that option are exact while
    one node coordinates all puts of a key. That is not so for a node that is `full` or `slow`, which all nodes avoid.
    """
    cdef double fastest = 0
    cdef Peer peer
    cdef list reachable = []
    for holder in holders:
        peer = holder
        if peer.reachable():
            reachable.append(peer)
            if peer.latency_ns and (fastest == 0 or peer.latency_ns < fastest):
                fastest = peer.latency_ns
    slow = [
        peer for peer in reachable if peer.full or peer.slow or (not only and peer.latency_ns > SLOW_FACTOR * fastest)
    ]
    return [*slow[::-1], *[peer for peer in reversed(reachable) if peer not in slow]]


cdef list silent_last(list replicas):
    """Reorder the result of `by_speed`, so that silent replicas are asked last."""
    cdef Peer peer
    for peer in replicas:
        if is_silent(peer):
            return sorted(replicas, key=_responds)
    return replicas


def _responds(Peer peer):
    return not is_silent(peer)


cdef bint refuses_second_hop(Connection conn, uint64_t id) except -1:
    """Refuse a request that this node would relay, if it was relayed before. Return whether it was."""
    if conn.role_code == PEER:
        conn.fail(id, "not-replica", "this node is not a replica of the key: the caller's view is stale")
    return conn.role_code == PEER


cdef int put_number_option(Buffer out, const char *name, uint64_t number) except -1:
    """Append an option unless it is 0. Return how many were appended."""
    if number:
        put_text(out, name, strlen(name))
        put_uint(out, number)
    return number != 0


cdef int put_flag_option(Buffer out, const char *name, bint value, bint default) except -1:
    """Append an option unless it has its default. Return how many were appended."""
    if value != default:
        put_text(out, name, strlen(name))
        put_byte(out, CBOR_TRUE if value else CBOR_FALSE)
    return value != default


cdef class Relayer:
    """Starts the relayed gets of one node, and keeps their budget for hedging."""

    def __init__(self, RequestTable table not None):
        self.table = table

    cdef int get(self, Connection conn, uint64_t id, bytes key, Py_ssize_t partition, const Options *options) except -1:
        """Relay a get; return 1, or 0 if it was refused."""
        cdef Relay relay
        if refuses_second_hop(conn, id):
            return 0
        relay = Relay.__new__(Relay)
        relay.relayer = self
        relay.memory = self.table.memory
        relay.client = conn
        relay.client_id = id
        relay.key = key
        relay.options = options[0]
        relay.asked = []
        relay.left = silent_last(by_speed(self.table.local_view.holders[partition], False))
        relay.need = min(options.need or self.table.read_quorum, self.table.view.most)
        relay.started_ns = self.table.now_ns
        relay.arrived_ns = self.table.arrival()
        self.table.enlist_until(relay, options.deadline_ns)
        self.relayed += 1
        relay.begin()
        return 1


cdef class Forward(NodeOperation):
    """A client's request that a replica coordinates, since this node is none. The base of all relays."""

    cdef int64_t left_ms(self) noexcept:
        """Return the timeout for the next replica; 0: the deadline has passed."""
        cdef int64_t left_ns = self.deadline_ns - self.table.now_ns
        return max(1, left_ns // 1_000_000) if left_ns > 0 else 0

    cdef Peer next_reachable(self):
        """Return the best replica that was not asked yet and can be reached, or None."""
        cdef Peer peer
        while self.left:
            peer = self.left.pop()
            if peer.reachable():
                return peer
        return None

    cdef int fell_silent(self, Peer who) except -1:
        """*who* has stopped responding a moment ago. A read continues as if it were suspected."""
        return self.suspected(who) if self.left else 0

    cdef int note_asked(self, Peer peer) except -1:
        expect_response(peer, self.table.now_ns)
        if self.first is None:
            self.first, self.first_ns = peer, self.table.now_ns
        else:
            self.latest, self.latest_ns = peer, self.table.now_ns
        return 0

    cdef list timeline(self, bint failed):
        cdef int64_t now_ns = self.table.now_ns
        cdef list waits = [waited(BACKPRESSURE, self.first_ns or now_ns)]
        if self.first is not None:
            waits.append(waited(COORDINATOR, self.latest_ns or now_ns, (self.first.name,)))
        if self.latest is not None:
            waits.append(waited(COORDINATOR, now_ns, (self.latest.name,)))
        return waits

    cdef int pass_back(self, int kind, int op, object code, uint64_t fields, Cursor *rest) except -1:
        """Give the client a replica's response, and count it under *kind* or, if it is an ERROR, under *code*."""
        log_if_slow(self, self.client, self.arrived_ns, str(code) if op == ERROR else None)
        if op != ERROR:
            self.table.stats.note(self.client, kind, self.arrived_ns)
        elif self.client.role_code == CLIENT:
            self.table.failed(code)
        return 0 if self.client.lost else self.client.relayed(self.client_id, op, fields, rest)

    cdef int expired(self) except -1:
        return self.fail("timeout", "the replicas of the key did not respond in time", None)

    cdef int fail(self, str code, str message, object details) except -1:
        self.table.pending.remove(self)
        log_if_slow(self, self.client, self.arrived_ns, code)
        self.client.fail(self.client_id, code, message, details)
        return 0


cdef class Relay(Forward):
    """Passes a get on to the best replica of its key, and the response back to the client.

    When a replica fails, it asks the next one. When the first replica is slow, it asks a second one as well, if the
    budget for that allows it. If no replica is left to ask, this node coordinates the get itself, as a fallback.
    """

    cdef tuple subject(self):
        return READING, self.key

    cdef int next(self) except -1:
        """Send the request to the next replica that can be reached; return 0 if there is none."""
        cdef Buffer out = self.table.scratch
        cdef int64_t left_ms = self.left_ms()
        cdef Py_ssize_t head
        cdef int pairs
        cdef Peer peer = self.next_reachable() if left_ms > 0 else None
        if peer is None:
            return 0
        self.asked.append(peer)
        self.note_asked(peer)
        out.size = 0
        put_head(out, ARRAY, 4)
        put_uint(out, GET)
        put_uint(out, self.rid)
        put_bytes(out, PyBytes_AS_STRING(self.key), PyBytes_GET_SIZE(self.key))
        head = out.size
        put_head(out, MAP, 0)
        pairs = put_number_option(out, b"timeout", left_ms)
        pairs += put_number_option(out, b"r", self.options.need)
        pairs += put_number_option(out, b"pr", self.options.primaries)
        pairs += put_flag_option(out, b"sloppy", not self.options.strict, True)
        pairs += put_number_option(out, b"time", self.options.time)
        pairs += put_flag_option(out, b"newest", self.options.newest, False)
        head_at(out.data + head, MAP, pairs)
        peer.link.send_message(self.rid, out.data, out.size)
        if peer.latency_ns and self.left:
            self.table.pending.remind(
                self, self.table.now_ns + max(HEDGE_MIN_NS, <int64_t>(HEDGE_FACTOR * peer.latency_ns))
            )
        return 1

    cdef int begin(self) except -1:
        """Ask the next replica. If none can be asked, coordinate the request here, or refuse it with sloppy=false."""
        if self.next() or _expects_response(self):
            return 0
        if not self.options.strict:
            return self.take_over()
        return self.fail("unavailable", f"needed {self.need} replicas, reachable 0",
                         {"needed": self.need, "reachable": 0})

    cdef int take_over(self) except -1:
        """Coordinate the request at this node, as a fallback: no replica can be asked, and none has done anything."""
        cdef uint64_t position = position_in(self.table, self.key)
        self.table.pending.remove(self)
        log_if_slow(self, self.client, self.arrived_ns, None)
        return coordinate_get(self.table, self.client, self.client_id, self.key, position, &self.options, None)

    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1:
        cdef uint64_t fields = 0
        cdef Py_ssize_t size
        if who not in self.asked:
            return 0
        message = decode_item(body.at, body.end - body.at) if op == ERROR else None
        read_expect(body, ARRAY, &fields)
        if op == ERROR and fields == 5 and isinstance(message[2], str):
            if message[2] in _ASK_ANOTHER:
                self.asked.remove(who)
                if self.next() or _expects_response(self):
                    return 0
                if not self.options.strict:
                    return self.take_over()
        elif op != FOUND or fields != 6:
            raise ValueError("no response to the request")
        else:
            who.answered(self.table.now_ns - self.started_ns)
            self.table.stats.sample(self.table.now_ns - self.started_ns)
            size = rest.end - rest.at
            if size >= LARGE and not self.table.admit(self, self.client, self.client_id, size):
                return self.await_memory(size)
        self.pass_back(READING, op, message and message[2], fields, rest)    # if it raises, this stays pending
        self.table.pending.remove(self)
        return 0

    cdef int await_memory(self, Py_ssize_t size) except -1:
        """End a get whose response does not fit into memory. It starts again once it does."""
        cdef DeferredGet later = DeferredGet.__new__(DeferredGet)
        later.options = self.options
        later.arrived_ns = self.arrived_ns
        self.table.pending.remove(self)
        object_key = object_key_of(position_in(self.table, self.key), self.key)
        later.bind(self.table, self.client, self.client_id, self.key, object_key)
        return later.await_memory(size, self.deadline_ns)

    cdef int gone(self, Peer who) except -1:
        if who not in self.asked:
            return 0
        self.asked.remove(who)
        return self.begin()

    cdef int suspected(self, Peer who) except -1:
        return self.begin() if who in self.asked else 0

    cdef int expired(self) except -1:
        cdef RequestTable table = self.table
        if table.now_ns + BUCKET_NS < self.deadline_ns:
            if len(self.asked) == 1 and self.relayer.hedged * HEDGE_SHARE < self.relayer.relayed:
                self.relayer.hedged += self.next()
            return 0
        return self.fail("timeout", f"needed {self.need} replicas, none responded in time",
                         {"needed": self.need, "answered": 0})


cdef bint _expects_response(Relay relay) except -1:
    """Whether a replica that was asked is worth waiting for. If all are suspected, this node may be cut off."""
    cdef Peer peer
    for peer in relay.asked:
        if not peer.suspected:
            return True
    return False
