"""One connection without its socket: cuts frames, parses requests, hands them to the node and collects the answers.

Hostile input ends here. Whatever the bytes are, the outcome is a typed error frame, or a closed connection if the
framing is lost. Frequent requests are parsed straight from the received bytes. If that fails, the message is decoded by
the general decoder, encoded canonically, and parsed again. So one parser accepts every valid CBOR encoding.

Memory is bounded here too. Large values count against a limit per connection and one per node, from the moment when a
request has them in memory until they are sent (`Held`, `has_room`). A request that finds no room is put off, and begins
anew once there is room; until then, nothing more is read from its connection. One request of each connection always has
room, so no connection waits for others, however slowly those read.

The same goes for large messages of which only a part has come. If all of them together are above a limit, clients send
the rest of theirs one after the other. Small requests of others are served meanwhile.

May not: touch a socket, a clock or a store, or know what a record means.
"""

from dynafast.errors import PeerProtocolError, RequestError
from dynafast.limits import KEY_MAX, REPLICAS_MAX_COUNT, TIMEOUT_MAX_MS, TTL_MAX_MS, VALUE_MAX, WIRE_VERSION
from dynafast.protocol import DATABASE_PREFIX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.string cimport memcmp

cimport cython

from dynafast._ext.data.change cimport Change
from dynafast._ext.data.record cimport Record
from dynafast._ext.codec cimport (
    ARRAY,
    MAP,
    TEXT,
    close_frame,
    decode_item,
    emit_message,
    encode_item,
    load_be,
    open_frame,
    put_head,
    put_raw,
    put_uint,
    read_bool,
    read_bytes,
    read_expect,
    read_null,
    read_uint,
)
from dynafast._ext.keys cimport item_begins_with, name_offset

cdef enum:
    PIECES = 44                     # of `dynafast.protocol.Op`
    RANGE = 45                      # of `dynafast.protocol.Op`
    SLICE = 46                      # of `dynafast.protocol.Op`
    STREAM = 47                     # of `dynafast.protocol.Op`
    ID_SIZE = 16                    # of a write id
    NODE_ID_SIZE = 8
    CONTEXT_MAX = 1024 * 1024
    HELLO_MAX = 16 * 1024
    OUTSTANDING_MAX = 1024          # requests that wait for answers on a client's connection
    PEER_OUTSTANDING_MAX = 65536    # on a peer's connection: it carries the requests of many clients, and bounds them
    RETRY_AFTER_MS = 50
    HELD_MAX = 16 * 1024 * 1024     # bytes of large values that one connection's requests hold, and of its output
    NODE_HELD_MAX = 64 * 1024 * 1024    # the same, of all connections together; with more, each has one large answer
    NODE_MOST = 256 * 1024 * 1024   # of all connections together; with more, no large answer is begun
    BEGUN_MAX = 64 * 1024 * 1024    # of large messages of which a part has come, of all connections together

cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _VALUE_MAX = VALUE_MAX
cdef int _TIMEOUT_MAX_MS = TIMEOUT_MAX_MS
cdef uint64_t _TTL_MAX_MS = TTL_MAX_MS
cdef int _REPLICAS_MAX = REPLICAS_MAX_COUNT
cdef bytes _DATABASE = DATABASE_PREFIX

cdef enum:
    UPGRADE = 50
    COMPACT = 52

__all__ = ["Connection", "Handler", "Held", "Outcome"]


cdef bint _reject(Problem *why, const char *code, const char *text) noexcept:
    why.code = code
    why.text = text
    return False


cdef inline bint _is(const uint8_t *text, Py_ssize_t size, const char *name, Py_ssize_t length) noexcept:
    return size == length and memcmp(text, name, length) == 0


cdef bint _read_small(Cursor *c, int low, int high, int *value) noexcept:
    cdef uint64_t n
    if not read_uint(c, &n) or n < <uint64_t>low or n > <uint64_t>high:
        return False
    value[0] = <int>n
    return True


cdef bint _read_option(Cursor *c, bint is_put, Options *to, Problem *why) noexcept:
    cdef uint64_t size
    cdef const uint8_t *name
    if not read_expect(c, TEXT, &size) or size > <uint64_t>(c.end - c.at):
        return _reject(why, b"bad-request", b"option names must be text")
    name = c.at
    c.at += size
    if _is(name, size, b"timeout", 7):
        return _read_small(c, 1, _TIMEOUT_MAX_MS, &to.timeout_ms) or _reject(
            why, b"bad-request", b"option timeout must be an integer in 1..60000 (milliseconds)")
    if _is(name, size, b"time", 4):
        return read_uint(c, &to.time) or _reject(why, b"bad-request", b"option time must be an unsigned integer")
    if _is(name, size, b"w" if is_put else b"r", 1):
        return _read_small(c, 1, _REPLICAS_MAX, &to.need) or _reject(
            why, b"bad-request", b"options r and w must be integers in 1..8")
    if _is(name, size, b"pw" if is_put else b"pr", 2):
        return _read_small(c, 1, _REPLICAS_MAX, &to.primaries) or _reject(
            why, b"bad-request", b"options pr and pw must be integers in 1..8")
    if not is_put and _is(name, size, b"newest", 6):
        return read_bool(c, &to.newest) or _reject(why, b"bad-request", b"option newest must be a boolean")
    if is_put and _is(name, size, b"dw", 2):
        return _read_small(c, 1, _REPLICAS_MAX, &to.durable) or _reject(
            why, b"bad-request", b"option dw must be an integer in 1..8")
    if _is(name, size, b"sloppy", 6):
        if not read_bool(c, &to.strict):
            return _reject(why, b"bad-request", b"option sloppy must be a boolean")
        to.strict = not to.strict
        return True
    if is_put and _is(name, size, b"ttl", 3):
        return (read_uint(c, &to.ttl_ms) and 0 < to.ttl_ms <= _TTL_MAX_MS) or _reject(
            why, b"bad-request", b"option ttl must be an integer in 1..3153600000000 (milliseconds)")
    if is_put and _is(name, size, b"overwrite", 9):
        return read_bool(c, &to.overwrite) or _reject(why, b"bad-request", b"option overwrite must be a boolean")
    if is_put and _is(name, size, b"return", 6):
        return read_bool(c, &to.give) or _reject(why, b"bad-request", b"option return must be a boolean")
    if is_put and _is(name, size, b"repeat", 6):
        return read_bool(c, &to.repeat) or _reject(why, b"bad-request", b"option repeat must be a boolean")
    if is_put and _is(name, size, b"only", 4):
        return read_bool(c, &to.only) or _reject(why, b"bad-request", b"option only must be a boolean")
    return _reject(why, b"bad-request", b"unknown option")


cdef bint _read_options(Cursor *c, bint is_put, Options *to, Problem *why) noexcept:
    cdef uint64_t pairs, i
    to.need = to.primaries = to.durable = 0
    to.strict = False
    to.timeout_ms = DEFAULT_TIMEOUT_MS
    to.time = to.sent = to.ttl_ms = 0
    to.overwrite = to.give = to.repeat = to.newest = to.only = False
    if not read_null(c):
        if not read_expect(c, MAP, &pairs):
            return _reject(why, b"bad-request", b"options must be a map or null")
        for i in range(pairs):
            if not _read_option(c, is_put, to, why):
                return False
    if c.at != c.end:
        return _reject(why, b"bad-request", b"too many fields")
    to.sent = to.time
    if to.repeat and to.time == 0:
        return _reject(why, b"bad-request", b"a put with repeat needs the time at which it was first sent")
    if to.only and to.overwrite:
        return _reject(why, b"bad-request", b"a put has either overwrite or only")
    return True


cdef bint _read_key(Cursor *c, const uint8_t **key, Py_ssize_t *size, Problem *why) noexcept:
    if not read_bytes(c, key, size):
        return _reject(why, b"bad-request", b"the key must be a byte string")
    if size[0] == 0:
        return _reject(why, b"bad-request", b"the key must not be empty")
    if size[0] > _KEY_MAX:
        return _reject(why, b"too-large", b"the key must have at most 4096 bytes")
    return True


@cython.no_gc_clear                 # else the garbage collector could clear the fields before __dealloc__ uses them
cdef class Held:

    def __dealloc__(self):
        self.connection.held -= self.size
        self.handler.count(-self.size)
        if self.connection.full and self.connection.handler is not None:    # there may be room again
            self.connection.touch()


cdef class Outcome:
    """The interface of results; `dynafast._ext.request.coordinator` implements it."""

    cdef int fields(self, Buffer out) except -1:
        raise NotImplementedError

    cdef Record versions(self):
        raise NotImplementedError

    cdef bytes context(self):
        raise NotImplementedError


cdef class Handler:
    """The interface of a node for its connections; `dynafast._ext.request.coordinator` implements it."""

    def __cinit__(self):
        self.queue = []
        self.count(0)

    cdef void count(self, Py_ssize_t change) noexcept:
        """Add *change* to `held`. While that is above the node's limit, a connection has one large answer at a time."""
        self.held += change
        self.output_max = READ_BELOW if self.held <= NODE_HELD_MAX else LARGE

    cdef int let_in(self) except -1:
        """Let clients in the queue send the rest of their large messages: as many as there is room for.

        If messages that will not be complete soon take all room, one client at a time may go on nevertheless. But if the
        store takes nothing now, all wait for that.
        """
        cdef Connection next
        while self.queue and (
            self.begun + self.paused_bytes <= BEGUN_MAX or (self.receiving is None and self.paused_bytes == 0)
        ):
            next = self.queue.pop(0)
            next.queued = False
            next.touch()                    # the shell calls `resume`
            self.receiving = next
        return 0

    cdef int proceed(self, Connection conn) except -1:
        raise NotImplementedError

    cdef int get(self, Connection conn, uint64_t id, bytes key, const Options *options) except -1:
        raise NotImplementedError

    cdef int put(
        self, Connection conn, uint64_t id, bytes key, object value, bytes context, const uint8_t *write_id,
        const Options *options,
    ) except -1:
        raise NotImplementedError

    cdef int fetch(self, Connection conn, uint64_t id, bytes key, bint has_digest, uint64_t digest) except -1:
        raise NotImplementedError

    cdef int store(
        self, Connection conn, uint64_t id, bytes key, uint64_t target, int flags, uint64_t round, bytes record
    ) except -1:
        raise NotImplementedError

    cdef int change(self, Connection conn, uint64_t id, bytes key, Change change) except -1:
        raise NotImplementedError

    cdef int prepare(self, Connection conn, uint64_t id, bytes key, uint64_t round, uint64_t ballot) except -1:
        raise NotImplementedError

    cdef int accept(self, Connection conn, uint64_t id, bytes key, uint64_t round, bytes proposal) except -1:
        raise NotImplementedError

    cdef int answer(self, Connection conn, int op, uint64_t id, Cursor *body, Cursor *rest) except -1:
        raise NotImplementedError

    cdef int touched(self, Connection conn) except -1:
        raise NotImplementedError

    cdef int failed(self, str code) except -1:
        return 0

    cdef int sent(self, int64_t now_ns) noexcept:
        return 0

    cdef uint64_t hybrid_now(self) noexcept:
        return 0

    cdef int turn(self, int64_t now_ns, int64_t wall_ms) except -1:
        raise NotImplementedError

    cdef list dirtied(self):
        raise NotImplementedError

    cdef bint awaits_flush(self) noexcept:
        return False

    cdef bint wants_reads(self) noexcept:
        return False

    cdef bint awaits_gap(self) noexcept:
        return False


cdef class Connection:
    """One end of a connection.

    Duties of the shell:

    * It calls `feed` with the bytes that it received, and sends what `take` returns.
    * It calls `left` to say how much of that the socket has not taken.
    * It reads from the socket only while `may_read` is true.
    * It calls `resume` when all output is sent and `full` is set.
    * It closes the socket when `closing` is set and all output is sent, and calls `drop` when the transport ends.

    ``node`` has a method for each rare event: ``hello(connection, fields)`` returns the fields of the answer or raises
    RequestError; ``cold(connection, op, id, fields)`` handles a rare request; ``linked(connection, fields)`` and
    ``refused(connection, code, message, details)`` get the answer to this node's own HELLO; ``dropped(connection)``
    tells that the transport has ended.

    The node sets ``level`` and ``prefix``, the rights of the caller. Without access control everybody has all rights.
    """

    def __cinit__(self):
        self.level = MAY_ALL

    def __init__(self, Handler handler not None, node, *, hello=None):
        cdef Py_ssize_t start
        self.handler = handler
        self.node = node
        self.splitter = FrameSplitter()
        self.parts = PartJoiner()
        self.out = Buffer()
        if hello is None:
            self.role_code = NEW
        else:
            self.role_code = DIALLING
            self.request(HELLO, 0, [hello])

    @property
    def role(self):
        """``new``, ``client``, ``peer``, ``dialling``, ``link`` or ``joiner``."""
        return ("new", "client", "peer", "dialling", "link", "joiner")[self.role_code]

    @property
    def unsent(self):
        """Number of bytes of output that wait for `take`."""
        return self.out.size

    @property
    def unfinished(self):
        """Whether more input must come soon: the HELLO is missing, or a frame or a message in parts is incomplete."""
        return not self.full and (self.role_code == NEW or self.role_code == DIALLING or self._begun())

    def give_up(self):
        """Close a connection that was `unfinished` for too long. If a message has begun, send an error first."""
        if self._begun():
            self.refuse(0, "bad-request", "silence in the middle of a frame", {})
        self.close()

    cdef bint _begun(self) noexcept:
        return self.splitter.rest.size > 0 or self.parts.size > 0

    def feed(self, bytes data not None):
        """Handle all frames that *data* completes."""
        self.feed_raw(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    cdef int feed_raw(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Do as `feed`; *data* is not used any more after the return."""
        cdef Cursor body
        if self.closing or self.lost or self.ending:
            return 0
        if self.role_code == NEW and self._is_long(data, size):
            self.refuse(0, "too-large", f"a HELLO must have at most {HELLO_MAX} bytes", {})
            self.close()
            return 0
        try:
            self.splitter.begin(data, size)
            while not self.closing and not self.full and self.splitter.next(&body):
                self._frame(&body)
                self.full = self.crowded()
            self.splitter.finish()
            if self.splitter.rest.size >= LARGE or self.begun:
                self.count_input(self.splitter.rest.size)
        except PeerProtocolError as error:
            self.refuse(0, "bad-request", str(error), {})
            self.close()
        return 0

    cdef bint _is_long(self, const uint8_t *data, Py_ssize_t size) noexcept:
        """Whether the first frame, of which *data* is the next part, is too long for a HELLO.

        The caller may be anybody, and must not make the node keep or parse much.
        """
        cdef Buffer rest = self.splitter.rest
        cdef uint8_t[4] head
        cdef Py_ssize_t i
        if rest.size + size < 4:
            return False
        for i in range(4):
            head[i] = rest.data[i] if i < rest.size else data[i - rest.size]
        return load_be(head, 4) > HELLO_MAX

    cpdef int resume(self) except -1:
        """Go on with the input that had to wait while the connection was `full`. Call this when all output is sent.

        The connection can stay `full`, because its requests wait. Then call this again when it is dirty again.
        """
        if self.put_off and not self.closing:
            self.handler.proceed(self)
        self.full = self.crowded()
        return self.feed_raw(<const uint8_t *>b"", 0)

    cpdef void left(self, Py_ssize_t stuck) noexcept:
        """Tell that the socket has not taken *stuck* bytes yet of the output that the shell took."""
        self.stuck = stuck
        self.count_output()

    cpdef bint may_read(self) noexcept:
        """Whether the shell may receive more.

        It always may from a link, which brings the answers to this node's requests. Otherwise two nodes that both have
        much to send would wait for each other.
        """
        return self.role_code == LINK or (not self.full and self.stuck + self.out.size <= self.handler.output_max)

    def take(self):
        """Return all output so far, and empty it."""
        cdef bytes output = self.out.take()
        self.dirty = False
        self.count_output()
        return output

    def close(self):
        """Let the shell close the connection after the output is sent; no more input is handled."""
        self.closing = True
        self.touch()

    def finish(self):
        """Handle no more input, and let a client close the connection.

        The other side is told that what has no answer was not done. That is not true of requests under way. If there are
        any, the connection closes at once: their outcome is unknown. Connections from nodes close in any case, since
        nodes of release 0.1 do not understand what they are told.
        """
        if self.ending:
            return
        self.ending = True
        self.full = False
        if self.role_code != NEW and not self.outstanding:
            self.refuse(0, "stopping", "this node is stopping: unanswered requests were not executed", {})
        if self.role_code != CLIENT or self.outstanding:
            self.close()

    def drop(self):
        """Tell that the transport has ended. The output is dropped, and so are answers that come later."""
        if not self.lost:
            self.lost = True
            self.closing = True
            self.out = Buffer()
            self.put_off = None
            self.stuck = self.ready_bytes = 0
            self.count_output()
            self.count_input(0)
            self.node.dropped(self)

    def request(self, int op, uint64_t id, list fields not None):
        """Send ``[op, id, *fields]`` to the other node."""
        cdef Buffer body = Buffer()
        encode_item(body, [op, id, *fields], 0)
        self.send_message(id, body.data, body.size)

    def reply(self, uint64_t id, result):
        """Answer a request with OK."""
        cdef Buffer body = Buffer()
        encode_item(body, [<int>OK, id, result], 0)
        self.send_message(id, body.data, body.size)
        self.settle()

    def fail(self, uint64_t id, str code not None, str message not None, details=None):
        """Answer a request with a typed error."""
        if self.role_code == CLIENT:
            self.handler.failed(code)
        self.refuse(id, code, message, details)
        self.settle()

    # ---- room

    @cython.final
    cdef bint crowded(self) noexcept:
        """Whether the rest of the input must wait."""
        if self.out.size <= self.handler.output_max and self.held == 0 and self.put_off is None and not self.queued:
            return False                    # the usual case
        if self.role_code == LINK:
            return False
        return (
            self.out.size > self.handler.output_max or bool(self.put_off) or self.queued
            or self.held >= (HELD_MAX if self.handler.held <= NODE_HELD_MAX else LARGE)
        )

    cdef void count_output(self) noexcept:
        """Tell the handler how much output is unsent; but not on links, whose output `Peer.reachable` bounds."""
        cdef Py_ssize_t unsent = self.stuck + self.out.size + self.ready_bytes
        if unsent != self.counted and self.role_code != LINK:
            self.handler.count(unsent - self.counted)
            self.counted = unsent

    cdef int count_input(self, Py_ssize_t size) except -1:
        """Tell the handler that *size* bytes of a message have come, but not its rest.

        With too many such bytes in the node, this connection may have to wait until it receives more.
        """
        cdef Handler handler = self.handler
        if size < LARGE:
            size = 0
        handler.begun += size - self.begun
        self.begun = size
        if size == 0 and handler.receiving is self:
            handler.receiving = None
        if size == 0 and self.queued:
            self.queued = False
            handler.queue.remove(self)
        handler.let_in()
        if handler.begun + handler.paused_bytes > BEGUN_MAX and size and self.role_code == CLIENT and not self.queued:
            if handler.receiving is None and handler.paused_bytes == 0:
                handler.receiving = self
            elif handler.receiving is not self:
                self.queued = self.full = True
                handler.queue.append(self)
        return 0

    cdef bint in_turn(self, uint64_t id) noexcept:
        """Whether the answer to a request can be sent next: here always, since answers have no order."""
        return True

    cdef bint has_room(self, uint64_t id, Py_ssize_t size) noexcept:
        """Whether a request may take *size* bytes of values into memory, to answer with them."""
        cdef Py_ssize_t moving          # bytes that are freed in any case, which wakes the requests that were put off
        self.count_output()
        moving = self.held + self.counted - self.ready_bytes
        if self.handler.held > NODE_MOST:
            return False
        if moving < LARGE and (self.ready_bytes < LARGE or self.in_turn(id)):
            return True
        return self.held + self.counted + size <= HELD_MAX and self.handler.held + size <= NODE_HELD_MAX

    cdef Held hold(self, Py_ssize_t size):
        """Count values of *size* bytes for as long as the returned object exists."""
        cdef Held held = Held.__new__(Held)
        held.connection = self
        held.handler = self.handler     # the garbage collector may clear the connection's own field first
        held.size = size
        self.held += size
        self.handler.count(size)
        return held

    cdef int wait_for_room(self, object request) except -1:
        """Put *request* off: the handler's `proceed` begins it anew once there is room. Until then no input is read."""
        if self.lost:
            return 0
        if self.put_off is None:
            self.put_off = []
        self.put_off.append(request)
        self.full = True
        return self.touch()

    # ---- output

    cdef int touch(self) except -1:
        if not self.dirty:
            self.dirty = True
            self.handler.touched(self)
        return 0

    cdef Py_ssize_t begin_message(self, int fields, int op, uint64_t id) except -1:
        cdef Py_ssize_t start = open_frame(self.out)
        put_head(self.out, ARRAY, fields)
        put_uint(self.out, op)
        put_uint(self.out, id)
        return start

    cdef int end_answer(self, Py_ssize_t start) except -1:
        close_frame(self.out, start)
        if self.out.size - start >= LARGE:
            self.count_output()
        self.settle()
        return self.touch()

    cdef int end_request(self, Py_ssize_t start) except -1:
        close_frame(self.out, start)
        return self.touch()

    cdef int send_message(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1:
        if self.lost:
            return 0
        emit_message(self.out, id, item, size)
        if size >= LARGE:
            self.count_output()
        return self.touch()

    cdef int settle(self) except -1:
        """Note that one request of the other side has its answer."""
        if self.outstanding > 0:
            self.outstanding -= 1
        return 0

    cdef int found(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Answer a get; *large*: the answer may be too large for one frame."""
        return self._answer(id, 6, FOUND, outcome, large)

    cdef int written(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Answer a put; *large* as for `found`."""
        return self._answer(id, 8, WRITTEN, outcome, large)

    cdef int _answer(self, uint64_t id, int fields, int op, Outcome outcome, bint large) except -1:
        """Write an answer straight into the output, or, if it may need PART frames, into a buffer of its own first."""
        cdef Buffer out
        cdef Py_ssize_t start
        if not large:
            start = self.begin_message(fields, op, id)
            outcome.fields(self.out)
            return self.end_answer(start)
        out = Buffer()
        put_head(out, ARRAY, fields)
        put_uint(out, op)
        put_uint(out, id)
        outcome.fields(out)
        self.settle()
        return self.send_message(id, out.data, out.size)

    cdef int changed(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Answer a request about an atomic key; *large* as for `found`."""
        return self._answer(id, 3, OK, outcome, large)

    cdef int relayed(self, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1:
        """Pass on the answer of another coordinator: FOUND, WRITTEN or ERROR; *rest* has its fields after the id."""
        cdef Buffer out = Buffer()
        put_head(out, ARRAY, fields)
        put_uint(out, op)
        put_uint(out, id)
        put_raw(out, rest.at, rest.end - rest.at)
        self.settle()
        return self.send_message(id, out.data, out.size)

    cdef int refuse(self, uint64_t id, object code, object message, object details) except -1:
        cdef Buffer body = Buffer()
        encode_item(body, [<int>ERROR, id, code, message, details or {}], 0)
        return self.send_message(id, body.data, body.size)

    # ---- input

    cdef int _frame(self, Cursor *body) except -1:
        """Handle one message, or answer with the reason why it is refused."""
        cdef Problem why
        cdef Cursor again
        cdef Buffer canonical
        cdef uint64_t id = 0
        _reject(&why, b"bad-request", b"a frame must hold one CBOR array [op, id, ...]")
        if self._handle(body, &id, &why):
            return 0
        canonical = _canonical(body)
        if canonical is not None:
            again.at = canonical.data
            again.end = canonical.data + canonical.size
            if self._handle(&again, &id, &why):
                return 0
        if self.role_code == CLIENT:
            self.handler.failed((<bytes>why.code).decode())
        self.refuse(id, (<bytes>why.code).decode(), (<bytes>why.text).decode(), {})
        if self.role_code == NEW or self.role_code == DIALLING:
            self.close()
        return 0

    cdef bint _handle(self, Cursor *body, uint64_t *id, Problem *why) except -1:
        """Parse and handle one message. If it is refused as it is encoded, return False; *why* has the reason."""
        cdef Cursor c = body[0]
        cdef uint64_t fields, op
        if not read_expect(&c, ARRAY, &fields) or fields < 2 or not read_uint(&c, &op) or not read_uint(&c, id):
            return False
        if self.role_code == NEW or self.role_code == DIALLING:
            return self._hello(body, op, why)
        if op == PART and (self.role_code == PEER or self.role_code == LINK):
            return self._part(&c, id[0], fields, why)
        if self.role_code == LINK:
            self.handler.answer(self, <int>op if op < 0xFF else 0xFF, id[0], body, &c)
            return True
        if (self.level < MAY_ALL or self.prefix is not None) and not self._may(op, c, why):
            return False
        if op == GET and fields == 4:
            return self._get(&c, id[0], why)
        if op == PUT and fields == 7:
            return self._put(&c, id[0], why)
        if self.role_code == PEER and op == FETCH and fields == 4:
            return self._fetch(&c, id[0], why)
        if self.role_code == PEER and op == STORE and fields == 7:
            return self._store(&c, id[0], why)
        if op == CHANGE and fields == 7 and self.role_code != JOINER:
            return self._change(&c, id[0], why)
        if self.role_code == PEER and op in (PREPARE, ACCEPT) and fields == 5:
            return self._ballot(&c, <int>op, id[0], why)
        if (
            op in (PING, RING, STATUS, SCAN, LEAVE, REMOVE, WEIGHT, PLAN, COMPACT, CHECK, UPGRADE)
            or (self.role_code == PEER and (op == GOSSIP or CLAIM <= op <= HINT or PERMIT <= op <= LIST))
            or (self.role_code == PEER and op in (PUBLISH, SAME, PIECES, SLICE, STREAM))
            or (self.role_code != JOINER and op == RANGE)
            or (self.role_code == JOINER and op == JOIN)
        ):
            return self._pass_to_node(body, <int>op, id[0])
        if op in (GET, PUT, CHANGE) or (self.role_code == PEER and op in (FETCH, STORE, PREPARE, ACCEPT)):
            return _reject(why, b"bad-request", b"wrong number of fields")
        return _reject(why, b"unknown-op", b"no such operation for this role")

    cdef bint _may(self, uint64_t op, Cursor c, Problem *why) noexcept:
        """Whether the caller has the right to a request. *c* is at its first field.

        What cannot be read here is refused: it may be another encoding of a forbidden key. The message is then encoded
        canonically, and comes again.
        """
        cdef const uint8_t *key = NULL
        cdef const uint8_t *action = NULL
        cdef Py_ssize_t size = 0
        cdef uint64_t action_size = 0
        cdef int needed = MAY_READ
        cdef bint about_key = op in (GET, PUT, CHANGE) or (op == RING and not read_null(&c))
        cdef bint has_key = about_key and read_bytes(&c, &key, &size)
        if op in (LEAVE, REMOVE, WEIGHT, PLAN, COMPACT, CHECK, UPGRADE):
            needed = MAY_ALL
        elif op == PUT:
            needed = MAY_WRITE
        elif op == CHANGE:
            needed = MAY_WRITE
            if has_key and read_expect(&c, TEXT, &action_size) and action_size == 3 and c.end - c.at >= 3:
                action = c.at
                if memcmp(action, b"get", 3) == 0:
                    needed = MAY_READ
        if self.level == 0:
            return _reject(why, b"unauthenticated", b"there is no valid token: it is missing, expired or revoked")
        if self.level < needed:
            return _reject(why, b"forbidden", b"the token does not allow this request")
        if self.prefix is not None and about_key and not (has_key and self.owns(key, size)):
            return _reject(why, b"forbidden", b"the token is for keys with another prefix")
        return True

    cdef bint owns(self, const uint8_t *key, Py_ssize_t size) noexcept:
        """Whether a key begins with the prefix to which the caller is bound, as an item or in a Redis database."""
        cdef Py_ssize_t length = PyBytes_GET_SIZE(self.prefix), skipped = PyBytes_GET_SIZE(_DATABASE) + 1
        if name_offset(key, size):
            return item_begins_with(key, size, self.prefix)
        if size > skipped and memcmp(key, PyBytes_AS_STRING(_DATABASE), skipped - 1) == 0:
            key += skipped
            size -= skipped
        return size >= length and memcmp(key, PyBytes_AS_STRING(self.prefix), length) == 0

    cdef bint _admit(self, uint64_t id) except -1:
        """Count a request of the other side. If too many wait already, answer `overloaded` and return False."""
        cdef int most = PEER_OUTSTANDING_MAX if self.role_code == PEER else OUTSTANDING_MAX
        self.outstanding += 1
        if self.outstanding <= most:
            return True
        self.fail(id, "overloaded", f"more than {most} requests of this connection are waiting",
                  {"retry_after_ms": RETRY_AFTER_MS})
        return False

    cdef bint _get(self, Cursor *c, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef Py_ssize_t size
        cdef Options options
        if not _read_key(c, &key, &size, why) or not _read_options(c, False, &options, why):
            return False
        if self._admit(id):
            self.handler.get(self, id, PyBytes_FromStringAndSize(<const char *>key, size), &options)
        return True

    cdef bint _put(self, Cursor *c, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef const uint8_t *value = NULL
        cdef const uint8_t *context = NULL
        cdef const uint8_t *write_id
        cdef Py_ssize_t key_size, size = 0, context_size = 0, id_size
        cdef Options options
        if not _read_key(c, &key, &key_size, why):
            return False
        if not read_null(c) and not read_bytes(c, &value, &size):
            return _reject(why, b"bad-request", b"the value must be a byte string, or null to delete")
        if size > _VALUE_MAX:
            return _reject(why, b"too-large", b"the value must have at most 8388608 bytes")
        if not read_null(c) and not read_bytes(c, &context, &context_size):
            return _reject(why, b"bad-request", b"the context must be a byte string or null")
        if context_size > CONTEXT_MAX:
            return _reject(why, b"bad-context", b"the context is too long to be one of ours")
        if not read_bytes(c, &write_id, &id_size) or id_size != ID_SIZE:
            return _reject(why, b"bad-request", b"the write id must be a byte string of 16 bytes")
        if not _read_options(c, True, &options, why):
            return False
        if value == NULL and context == NULL:
            return _reject(why, b"bad-request", b"a delete needs the context of a get")
        if self._admit(id):
            self.handler.put(
                self, id, PyBytes_FromStringAndSize(<const char *>key, key_size),
                None if value == NULL else PyBytes_FromStringAndSize(<const char *>value, size),
                None if context == NULL else PyBytes_FromStringAndSize(<const char *>context, context_size),
                write_id, &options,
            )
        return True

    cdef bint _fetch(self, Cursor *c, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef Py_ssize_t size
        cdef uint64_t digest = 0
        cdef bint has_digest
        if not _read_key(c, &key, &size, why):
            return False
        has_digest = read_uint(c, &digest)
        if (not has_digest and not read_null(c)) or c.at != c.end:
            return _reject(why, b"bad-request", b"FETCH must be [16, id, key, digest or null]")
        if self._admit(id):
            self.handler.fetch(self, id, PyBytes_FromStringAndSize(<const char *>key, size), has_digest, digest)
        return True

    cdef bint _store(self, Cursor *c, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef Py_ssize_t size
        cdef const uint8_t *target = NULL
        cdef Py_ssize_t target_size = NODE_ID_SIZE
        cdef int flags
        cdef uint64_t round = 0
        if not _read_key(c, &key, &size, why):
            return False
        if (
            not (read_null(c) or read_bytes(c, &target, &target_size)) or target_size != NODE_ID_SIZE
            or not _read_small(c, 0, REPORT | DURABLE | REPAIR, &flags) or not read_uint(c, &round)
        ):
            return _reject(why, b"bad-request", b"STORE must be [17, id, key, target or null, flags, round, record]")
        if self._admit(id):
            self.handler.store(
                self, id, PyBytes_FromStringAndSize(<const char *>key, size),
                0 if target == NULL else load_be(target, NODE_ID_SIZE), flags, round,
                PyBytes_FromStringAndSize(<const char *>c.at, c.end - c.at),
            )
        return True

    cdef bint _change(self, Cursor *c, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef Py_ssize_t size
        cdef Change change = Change.__new__(Change)
        if not _read_key(c, &key, &size, why):
            return False
        why.code = b"bad-request"
        if not change.read(c, &why.text):
            return False
        if self._admit(id):
            self.handler.change(self, id, PyBytes_FromStringAndSize(<const char *>key, size), change)
        return True

    cdef bint _ballot(self, Cursor *c, int op, uint64_t id, Problem *why) except -1:
        cdef const uint8_t *key
        cdef Py_ssize_t size
        cdef uint64_t round, ballot = 0
        if not _read_key(c, &key, &size, why):
            return False
        if not read_uint(c, &round) or (op == PREPARE and (not read_uint(c, &ballot) or c.at != c.end)):
            return _reject(why, b"bad-request", b"PREPARE must be [40, id, key, round, ballot]")
        if self._admit(id):
            if op == PREPARE:
                self.handler.prepare(self, id, PyBytes_FromStringAndSize(<const char *>key, size), round, ballot)
            else:
                self.handler.accept(
                    self, id, PyBytes_FromStringAndSize(<const char *>key, size), round,
                    PyBytes_FromStringAndSize(<const char *>c.at, c.end - c.at),
                )
        return True

    cdef bint _part(self, Cursor *c, uint64_t id, uint64_t fields, Problem *why) except -1:
        cdef const uint8_t *chunk
        cdef Py_ssize_t size
        cdef bint last
        cdef Cursor body
        cdef bytes whole
        if self.joined or fields != 4 or not read_bool(c, &last) or not read_bytes(c, &chunk, &size) or c.at != c.end:
            return _reject(why, b"bad-request", b"PART must be [12, id, last, chunk]")
        whole = self.parts.add(id, last, PyBytes_FromStringAndSize(<const char *>chunk, size))
        if whole is not None:
            body.at = <const uint8_t *><const char *>whole
            body.end = body.at + len(whole)
            self.joined = True
            self._frame(&body)
            self.joined = False
        return True

    cdef bint _pass_to_node(self, Cursor *body, int op, uint64_t id) except -1:
        """Decode a rare request and hand it to the node."""
        cdef list fields
        try:
            fields = decode_item(body.at, body.end - body.at)
        except ValueError:
            return False
        if self._admit(id):
            try:
                self.node.answer_request(self, op, id, fields[2:])
            except RequestError as error:
                self.fail(id, error.code, str(error), error.details)
        return True

    cdef bint _hello(self, Cursor *body, uint64_t op, Problem *why) except -1:
        """Handle the first message of the other side. A refusal sends a typed error and closes the connection."""
        try:
            message = decode_item(body.at, body.end - body.at)
        except ValueError:
            return False
        try:
            if self.role_code == DIALLING:
                self._linked(<int>op, message)
            elif op != HELLO or len(message) != 3 or not isinstance(message[2], dict):
                return _reject(why, b"bad-request", b"the first frame must be a HELLO: [0, 0, map]")
            else:
                answer = self.node.hello(self, message[2])
                if message[2]["role"] == "client":
                    self.role_code = CLIENT
                else:
                    self.role_code = JOINER if message[2].get("cluster") is None else PEER
                self.request(HELLO, 0, [answer])
        except RequestError as error:
            self.refuse(0, error.code, str(error), error.details)
            self.close()
        return True

    def _linked(self, int op, list message):
        if op == HELLO and len(message) == 3 and isinstance(message[2], dict):
            self.role_code = LINK
            self.node.linked(self, message[2])
            return
        if op == ERROR and len(message) == 5:
            self.node.refused(self, str(message[2]), str(message[3]), message[4])
        else:
            self.node.refused(self, "bad-request", "the answer to a HELLO must be a HELLO or an ERROR", None)
        self.close()


cdef Buffer _canonical(Cursor *body):
    """Return the canonical encoding of a message, or None if it is no valid CBOR item."""
    cdef Buffer result = Buffer()
    try:
        encode_item(result, decode_item(body.at, body.end - body.at), 0)
    except (ValueError, TypeError, OverflowError):
        return None
    return result
