"""One connection without its socket: splits frames, passes requests to the node and collects the responses.

Hostile input ends here. Whatever the bytes are, the outcome is a typed error frame, or a closed connection if the
framing is lost. Frequent requests are parsed straight from the received bytes. If that fails, the message is decoded by
the general decoder, encoded canonically, and parsed again. So one parser accepts every valid CBOR encoding.

This file has the framing and the life cycle. The files that it includes are compiled into the same module, so that
calls between them can be inlined.

May not: touch a socket, a clock or a store, or know what a record means.
"""

from dynafast.errors import PeerProtocolError, RequestError
from dynafast.protocol import BUDGETED

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE

from dynafast._ext.codec cimport (
    ARRAY,
    HEAD_MAX,
    UINT,
    close_frame,
    decode_item,
    emit_message,
    encode_item,
    head_at,
    open_frame,
    put_head,
    put_raw,
    put_uint,
    read_bool,
    read_bytes,
    read_expect,
    read_uint,
    reserve,
)

cdef enum:
    OUTSTANDING_MAX = 1024          # requests in flight on a client's connection
    PEER_OUTSTANDING_MAX = 65536    # on a peer's connection: it carries the requests of many clients, and bounds them
    RETRY_AFTER_MS = 50
    LENGTH_SIZE = 4                 # of the prefix of a frame

cdef struct Problem:                # why a message is refused
    const char *code
    const char *text

cdef tuple _ROLE_NAMES = ("new", "client", "peer", "dialling", "link", "joiner")     # by `Role`

__all__ = [
    "BulkLane", "Connection", "Handler", "Held", "MemoryAccount", "MemoryBudget", "Origin", "Outcome", "RequestBudget",
]

include "connection_budget.pxi"     # when a client's request begins
include "connection_window.pxi"     # how much a heavy client may have in flight beside a light one
include "connection_lanes.pxi"      # small messages pass large ones
include "connection_memory.pxi"     # backpressure
include "connection_handler.pxi"    # the interface to the request path
include "connection_hello.pxi"      # the handshake
include "connection_rights.pxi"     # the table of operations: roles, rights and arity
include "connection_options.pxi"    # the options of GET and PUT
include "connection_requests.pxi"   # the parsers of frequent requests


cdef class Origin:
    """Who has opened a connection; what is unknown is empty. Samples of requests keep it after the connection ends."""

    def __cinit__(self):
        self.address = self.local_address = self.user = ""
        self.name = b""


cdef class _TimedSplitter(FrameSplitter):
    cdef int64_t incomplete_ns      # since when each read has ended within a frame; 0: the last one has not


cdef class Connection(MemoryAccount):
    """One end of a connection.

    Duties of the shell:

    * It calls `feed` with the bytes that it received, and sends what `take` returns, until nothing is `unsent`.
    * It calls `left` to say how much of that the socket has not taken.
    * It reads from the socket only while `may_read` is true.
    * It calls `resume` when all output is sent and `full` is set.
    * When the other side sends no more, it calls `end_input`. If that has happened while the node was frozen, it first
      calls `cancel`, before the node gets any other event.
    * It closes the socket when `closing` is set and all output is sent, and calls `drop` when the transport ends.

    ``node`` has a method for each rare event:

    * ``hello(connection, fields)`` returns the fields of the response, or raises RequestError.
    * ``handle_request(connection, op, id, fields)`` handles a request that has no compiled parser.
    * ``linked(connection, fields)`` or ``refused(connection, code, message, details)`` gets the response to this
      node's own HELLO.
    * ``progressed(connection)`` gets a peer's notice that more of a long request has arrived there.
    * ``lost_framing(connection)`` reports that the length of a message closes the connection.
    * ``dropped(connection)`` reports that the transport has ended.

    The node sets ``level`` and ``prefix``, the rights of the caller. Without access control everybody has all rights.
    """

    def __cinit__(self):
        self.level = MAY_ALL
        self.origin = Origin()

    def __init__(self, Handler handler not None, node, *, hello=None):
        self.handler = handler
        self.node = node
        self.splitter = _TimedSplitter()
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
        return _ROLE_NAMES[self.role_code]

    @property
    def unsent(self):
        """Number of bytes of output that wait for `take`."""
        return self.queued_bytes()

    @property
    def fails_over(self):
        """Whether the caller tries another node when this one refuses a request."""
        return True

    @property
    def notices_hangup(self):
        """Whether a request that waits is dropped if its caller hangs up. Only then may a node stamp it: see `cancel`."""
        return True

    @property
    def unfinished(self):
        """Whether more input must come soon: the HELLO is missing, or a frame or a message in parts is incomplete."""
        return not self.full and (self.role_code == NEW or self.role_code == DIALLING or _in_message(self))

    @property
    def incomplete_bytes(self):
        """How many bytes have arrived of messages that are not handled yet."""
        return self.splitter.rest.size + self.parts.size

    @property
    def receiving_ms(self):
        """For how long input has been arriving without a break between two frames."""
        cdef int64_t since_ns = 0 if self.splitter is None else (<_TimedSplitter>self.splitter).incomplete_ns
        return (self.handler.now_ns - since_ns) // 1_000_000 if since_ns else 0

    def give_up(self):
        """Close a connection that was `unfinished` for too long. If a message has begun, send an error first."""
        if _in_message(self):
            self.refuse(0, "bad-request", "timed out in the middle of a frame", {})
        self.close()

    def feed(self, bytes data not None):
        """Handle all frames that *data* completes."""
        self.feed_raw(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))

    cdef int feed_raw(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Do as `feed`; *data* is not used any more after the return."""
        if self.closing or self.lost or self.ending:
            return 0
        return self.keep(data, size) if self.full and self.role_code == CLIENT else self.parse(data, size)

    cdef int parse(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Handle input until the connection is `full`, and keep the rest of it."""
        cdef Cursor body
        cdef _TimedSplitter timed = <_TimedSplitter>self.splitter
        if self.role_code == NEW and _hello_is_too_long(self.splitter.rest, data, size):
            return _lose_framing(self, "too-large", f"a HELLO must have at most {HELLO_MAX} bytes")
        try:
            self.splitter.begin(data, size)
            while not self.closing and not self.full and self.splitter.next(&body):
                _receive(self, &body)
                self.full = self.waits or self.crowded()
                if self.waits:
                    self.splitter.at = body.at - LENGTH_SIZE    # the request is parsed again in its turn
            self.splitter.finish()
            timed.incomplete_ns = (timed.incomplete_ns or self.handler.now_ns) if timed.rest.size else 0
            if self.splitter.rest.size >= LARGE or self.partial_bytes:
                self.count_input(self.splitter.rest.size)
        except PeerProtocolError as error:
            _lose_framing(self, "bad-request", str(error))
        return 0

    cpdef int resume(self) except -1:
        """Continue with the input that had to wait while the connection was `full`. Call this when all output is sent.

        The connection can stay `full`, because its requests wait. Then call this again when it is dirty again.
        """
        cdef bytes data
        if self.closing or not self.full:
            return 0
        if self.deferred:
            self.handler.proceed(self)
        if not self.waits:
            self.parse_rest()
        while self.inbox_bytes and not self.full:
            data = self.next_input()
            self.feed_raw(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))
        if not self.full:
            self.arrived_ns = 0
        return 0

    cdef int parse_rest(self) except -1:
        """Continue with the input that `parse` has kept."""
        self.full = self.crowded()
        return 0 if self.ending else self.parse(<const uint8_t *>b"", 0)

    cpdef bint end_input(self) noexcept:
        """Tell that the other side sends no more. Return whether the transport may end: no input is left to handle.

        Otherwise `may_read` is false until that is so, and the shell then finds the end of the input again.
        """
        self.input_ended = True
        return not self.full

    @property
    def follows_freeze(self):
        """Whether the node was frozen until a moment ago. Input that is read now may have waited since then."""
        return self.handler.thawed_ns != 0 and self.handler.now_ns - self.handler.thawed_ns < FREEZE_NS

    def cancel(self):
        """Tell that the other side has closed its end while this node was frozen. Return whether the transport must end.

        A client has then given up its requests, and may have written their keys through another node. So the writes that
        have no timestamp yet must not get one.
        """
        self.cancelled = self.role_code == CLIENT and not self.input_ended
        return self.cancelled

    def close(self):
        """Let the shell close the connection after the output is sent; no more input is handled."""
        self.closing = True
        self.touch()

    def ignore_input(self):
        """Begin no more requests. Those in flight still get their responses."""
        self.ending = True
        self.full = False

    def finish(self):
        """Begin no more requests, and tell the caller that those without a response were not executed.

        The caller then closes the connection. But if requests are in flight, it closes at once without that notice,
        since their outcome is unknown.
        """
        self.ignore_input()
        if self.role_code != NEW and not self.outstanding:
            self.refuse(0, "stopping", "this node is stopping: unanswered requests were not executed", {})
        if self.role_code not in (CLIENT, PEER) or self.outstanding:
            self.close()

    def drop(self):
        """Tell that the transport has ended. The output is dropped, and so are responses that come later."""
        if not self.lost:
            self.lost = True
            self.closing = True
            self.out = Buffer()
            self.deferred = self.lane = None
            while self.inbox_bytes:
                self.next_input()
            self.handler.budget.release(self.admitted)
            self.admitted = 0
            self.stuck = self.ready_bytes = 0
            self.count_output()
            self.count_input(0)
            self.node.dropped(self)

    def request(self, int op, uint64_t id, list fields not None):
        """Send ``[op, id, *fields]`` to the other node."""
        cdef Buffer body = Buffer()
        encode_item(body, [op, id, *fields], 0)
        self.send_in_order(id, body)

    def reply(self, uint64_t id, result):
        """Respond to a request with OK."""
        cdef Buffer body = Buffer()
        encode_item(body, [<int>OK, id, result], 0)
        self.send_in_order(id, body)
        self.settle()

    def fail(self, uint64_t id, str code not None, str message not None, details=None):
        """Respond to a request with a typed error."""
        if self.role_code == CLIENT:
            self.handler.failed(code)
        self.refuse(id, code, message, details)
        self.settle()

    # ---- output

    cdef Py_ssize_t begin_message(self, int fields, int op, uint64_t id) except -1:
        """Open a frame in the output, and write a message up to its id. Return what `close_frame` needs."""
        cdef Buffer out = self.out
        cdef Py_ssize_t start = out.size
        reserve(out, LENGTH_SIZE + 3 * HEAD_MAX)
        cdef uint8_t *to = head_at(out.data + start + LENGTH_SIZE, ARRAY, fields)
        out.size = head_at(head_at(to, UINT, op), UINT, id) - out.data
        return start

    cdef int end_request(self, Py_ssize_t start) except -1:
        close_frame(self.out, start)
        return self.touch()

    cdef int send_message(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1:
        """Send an encoded message. Between nodes, a small one passes the large ones that were sent before it."""
        if self.lost:
            return 0
        if size > self.handler.part_size and (self.role_code == LINK or self.role_code == PEER):
            return self.send_in_lane(id, item, size)
        emit_message(self.out, id, item, size)
        if size >= LARGE:
            self.count_output()
        return self.touch()

    cdef int send_in_order(self, uint64_t id, Buffer message) except -1:
        """Send a message that passes none."""
        if self.lane is None:
            return self.send_message(id, message.data, message.size)
        return self.send_in_lane(id, message.data, message.size)

    cdef int send_in_lane(self, uint64_t id, const uint8_t *item, Py_ssize_t size) except -1:
        if self.lane is None:
            self.lane = BulkLane()
        self.lane.add(id, item, size)
        self.count_output()
        return self.touch()

    cdef void begin_request(self) noexcept:
        """Note that a request of a client begins, and charge it to the budget."""
        self.outstanding += 1
        if not self.lost:
            self.admitted += 1
            self.handler.budget.charge(self, 1)

    cdef int settle(self) except -1:
        """Note that one request of the other side has its response."""
        if self.outstanding > 0:
            self.outstanding -= 1
        if self.admitted:                   # if this one needed no budget, the next that did is released early
            self.admitted -= 1
            self.handler.budget.release(1)
        return 0

    cdef int found(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Respond to a get; *large*: the response may be too large for one frame."""
        return self._respond(id, 6, FOUND, outcome, large)

    cdef int written(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Respond to a put; *large* as for `found`."""
        return self._respond(id, 8, WRITTEN, outcome, large)

    cdef int _respond(self, uint64_t id, int fields, int op, Outcome outcome, bint large) except -1:
        """Write a response straight into the output, or, if it may need PART frames, into a buffer of its own first."""
        cdef Buffer out
        cdef Py_ssize_t start, size
        if not large:
            start = self.begin_message(fields, op, id)
            outcome.fields(self.out)
            close_frame(self.out, start)
            size = self.out.size - start - LENGTH_SIZE
            if size > self.handler.part_size and self.role_code == PEER and not self.lost:
                self.out.size = start
                self.send_in_lane(id, self.out.data + start + LENGTH_SIZE, size)
            elif size >= LARGE:
                self.count_output()
            self.settle()
            return self.touch()
        out = Buffer()
        put_head(out, ARRAY, fields)
        put_uint(out, op)
        put_uint(out, id)
        outcome.fields(out)
        self.settle()
        return self.send_message(id, out.data, out.size)

    cdef int changed(self, uint64_t id, Outcome outcome, bint large) except -1:
        """Respond to a request about an atomic key; *large* as for `found`."""
        return self._respond(id, 3, OK, outcome, large)

    cdef int ran(self, uint64_t id, object replies, uint64_t version, uint64_t expiry, uint64_t time) except -1:
        """Respond to a change that has run Redis commands. *version* and *expiry* are those of the key afterwards."""
        self.reply(id, [replies, version, expiry, time])
        return 0

    cdef int relayed(self, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1:
        """Pass on the response of another coordinator: FOUND, WRITTEN or ERROR; *rest* has its fields after the id."""
        cdef Buffer out = Buffer()
        put_head(out, ARRAY, fields)
        put_uint(out, op)
        put_uint(out, id)
        put_raw(out, rest.at, rest.end - rest.at)
        self.send_message(id, out.data, out.size)
        return self.settle()

    cdef int refuse(self, uint64_t id, object code, object message, object details) except -1:
        cdef Buffer body = Buffer()
        cdef bint may_lack_peers = code == "unavailable" or (code == "uncertain" and self.role_code == PEER)
        if may_lack_peers and (cut_off := self.node.count_cut_off()):
            cut_off_ms = (self.handler.now_ns - self.handler.cut_off_ns) // 1_000_000
            details = {**(details or {}), "cut_off": cut_off, "cut_off_ms": cut_off_ms}
        encode_item(body, [<int>ERROR, id, code, message, details or {}], 0)
        return self.send_in_order(id, body)

    cdef bint _pass_to_node(self, Cursor *body, int op, uint64_t id) except -1:
        """Decode a rare request and hand it to the node."""
        cdef list fields
        try:
            fields = decode_item(body.at, body.end - body.at)
        except ValueError:
            return False
        if _admit_within(self, id, _timeout_of(fields)) if op in BUDGETED else _admit(self, id):
            try:
                self.node.handle_request(self, op, id, fields[2:])
            except RequestError as error:
                self.fail(id, error.code, str(error), error.details)
        return True


include "connection_pages.pxi"      # the writes of many items in one PUT; last, since it derives from `Connection`


# ---- input

cdef int _lose_framing(Connection conn, str code, str why) except -1:
    """Close a connection on which the length of a message is beyond the limits."""
    conn.node.lost_framing(conn)
    conn.refuse(0, code, why, {})
    conn.close()
    return 0


cdef int _receive(Connection conn, Cursor *body) except -1:
    """Handle one message, or respond with the reason why it is refused."""
    cdef Problem why
    cdef Cursor again
    cdef Buffer canonical
    cdef uint64_t id = 0
    _bad(&why, b"a frame must hold one CBOR array [op, id, ...]")
    if _dispatch(conn, body, &id, &why):
        return 0
    canonical = _canonical(body)
    if canonical is not None:
        again.at = canonical.data
        again.end = canonical.data + canonical.size
        if _dispatch(conn, &again, &id, &why):
            return 0
    if conn.role_code == CLIENT:
        conn.handler.failed(why.code.decode())
    conn.refuse(id, why.code.decode(), why.text.decode(), {})
    if conn.role_code == NEW or conn.role_code == DIALLING:
        conn.close()
    return 0


cdef bint _dispatch(Connection conn, Cursor *body, uint64_t *id, Problem *why) except -1:
    """Parse and handle one message. If it is refused as it is encoded, return False; *why* has the reason."""
    cdef Cursor c = body[0]
    cdef uint64_t fields, op
    if not read_expect(&c, ARRAY, &fields) or fields < 2 or not read_uint(&c, &op) or not read_uint(&c, id):
        return False
    if conn.role_code == NEW or conn.role_code == DIALLING:
        return _handshake(conn, body, op, why)
    if op == PART and (conn.role_code == PEER or conn.role_code == LINK):
        return _parse_part(conn, &c, id[0], fields, why)
    if conn.role_code == LINK:
        if id[0] == 0 and op == OK:
            conn.node.progressed(conn)
        else:
            conn.handler.response(conn, <int>op if op < 0xFF else 0xFF, id[0], body, &c)
        return True
    if not _permits(conn, op, fields, c, why):
        return False
    if op == GET:
        return _parse_get(conn, &c, id[0], why)
    if op == PUT:
        return _parse_put(conn, &c, id[0], why)
    if op == FETCH:
        return _parse_fetch(conn, &c, id[0], why)
    if op == STORE:
        return _parse_store(conn, &c, id[0], why)
    if op == REPLACE:
        return _parse_replace(conn, &c, id[0], why)
    if op in (CHANGE, GET_FOR_UPDATE):
        return _parse_change(conn, &c, <int>op, id[0], why)
    if op in (PREPARE, ACCEPT, PROPOSE):
        return _parse_ballot(conn, &c, <int>op, id[0], why)
    if op in (RANGE, SLOPPY_RANGE):
        return _parse_range(conn, body, <int>op, id[0])
    if op == SLICE:
        return _parse_slice(conn, &c, id[0], why)
    return conn._pass_to_node(body, <int>op, id[0])


cdef int64_t _timeout_of(list message) except -1:
    """Return the timeout of a decoded request. Its handler refuses an invalid one."""
    options = message[len(message) - 1]
    timeout = options.get("timeout") if isinstance(options, dict) else None
    return timeout if isinstance(timeout, int) and 0 < timeout <= _TIMEOUT_MAX_MS else DEFAULT_TIMEOUT_MS


cdef bint _parse_part(Connection conn, Cursor *c, uint64_t id, uint64_t fields, Problem *why) except -1:
    cdef const uint8_t *chunk
    cdef Py_ssize_t size
    cdef bint last
    cdef Cursor body
    cdef bytes whole
    if conn.joined or fields != 4 or not read_bool(c, &last) or not read_bytes(c, &chunk, &size) or c.at != c.end:
        return _malformed(PART, why)
    whole = conn.parts.add(id, last, _copy(chunk, size))
    if whole is not None:
        body.at = <const uint8_t *><const char *>whole
        body.end = body.at + len(whole)
        conn.joined = True
        _receive(conn, &body)
        conn.joined = False
    return True


cdef Buffer _canonical(Cursor *body):
    """Return the canonical encoding of a message, or None if it is no valid CBOR item."""
    cdef Buffer result = Buffer()
    try:
        encode_item(result, decode_item(body.at, body.end - body.at), 0)
    except (ValueError, TypeError, OverflowError):
        return None
    return result


cdef bint _in_message(Connection conn) noexcept:
    return conn.splitter.rest.size > 0 or conn.parts.size > 0


cdef inline bytes _copy(const uint8_t *data, Py_ssize_t size):
    return PyBytes_FromStringAndSize(<const char *>data, size)


cdef bint _reject(Problem *why, const char *code, const char *text) noexcept:
    why.code = code
    why.text = text
    return False


cdef inline bint _bad(Problem *why, const char *text) noexcept:
    return _reject(why, b"bad-request", text)
