"""One connection of a Redis client without its socket: commands in (RESP2, RESP3 or inline), replies out.

Source: the Redis protocol specification; docs/reference/redis.md says what each command means here. Commands are parsed
straight from the received bytes, and only their keys and values become Python objects.

Redis clients do not expect to be refused because they send fast. So while much is in flight or unsent (`Connection` has
the limits), or while the node's `RequestBudget` is spent, further commands wait in order, and the connection is `full`.

This file has the input and the dispatch. The files that it includes are compiled into the same module.

May not: touch a socket, a clock or a store.
"""

from dynafast.protocol.limits import FRAME_MAX

from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint16_t, uint64_t
from libc.string cimport memcmp

cimport cython

from dynafast._ext.codec cimport Buffer, Cursor, put_raw
from dynafast._ext.data.record cimport Version
from dynafast._ext.wire.commands cimport MORE, REFUSED, WHOLE, WRONG, Argument, CommandReader
from dynafast._ext.wire.connection cimport CLIENT, LARGE, MAY_WRITE, READ_BELOW, Connection, Handler, Outcome
from dynafast._ext.wire.gate cimport Gate

cdef enum:
    EARLY_MAX = 16 * 1024           # bytes of a command of somebody who has not said yet who they are
    WORD_OVERHEAD = 64              # memory of a word of a command, besides its bytes
    BACKLOG_MAX = 64 * 1024 * 1024  # bytes of a connection's replies that are being gathered, or are unread
    NODE_BACKLOG_MAX = 4 * BACKLOG_MAX
    LENIENCY = 2                    # these limits are so many times higher for what a client cannot ask for again

cdef enum Progress:                 # of the present command
    MUST_WAIT                       # for earlier ones; nothing was done
    HANDLED
    NOT_MINE                        # it is of another kind

cdef Py_ssize_t _COMMAND_MAX = FRAME_MAX

__all__ = [
    "ALTERNATIVE", "BEATEN", "REPLIES_MAX", "TRIES_MAX", "UNLIMITED", "WINDOW_MAX", "WORD_COST", "RespConnection",
    "Typed", "error_reply", "reply_size", "run_directly",
]

include "resp_encoder.pxi"          # replies as bytes
include "resp_order.pxi"            # the order of replies, and of commands on one key
include "resp_keys.pxi"             # operations on one key, atomic or last-write-wins
include "resp_direct.pxi"           # commands that are just such operations
include "resp_steps.pxi"            # commands that are generators

WINDOW_MAX = WINDOW
WORD_COST = WORD_OVERHEAD
REPLIES_MAX = BACKLOG_MAX


cdef inline bint _named(const Argument *argument, const char *name, Py_ssize_t size) noexcept:
    """Whether an argument is *name*, whatever the case of its letters; *name* must be in lower case."""
    cdef Py_ssize_t i
    if argument.size != size:
        return False
    for i in range(size):
        if (argument.at[i] | 0x20) != <uint8_t>name[i]:
            return False
    return True


cdef inline bytes _word(RespConnection conn, Py_ssize_t i):
    return PyBytes_FromStringAndSize(<const char *>conn.reader.args[i].at, conn.reader.args[i].size)


cdef list _words(RespConnection conn):
    """Return the words of the present command."""
    return [_word(conn, i) for i in range(conn.reader.count)]


@cython.final
cdef class RespConnection(Connection):
    """The core's end of a connection from a Redis client. The shell drives it like any `Connection`.

    ``node`` is a `dynafast.core.redis.service.Redis`, which is asked about every command that is not direct. *number*
    must be random: the ids of this connection's writes begin with it.
    """

    cdef public int protocol        # 2 or 3
    cdef public bint in_multi       # a transaction is open
    cdef public bint multi_failed   # one of its commands was rejected, so EXEC must do nothing
    cdef public bint atomic         # whether the selected database has atomic keys
    cdef public bint key_by_key     # whether commands across keys may run, although they are not atomic
    cdef public bytes key_prefix    # what its keys begin with at the nodes
    cdef public object session      # the node keeps the other state of the connection here
    cdef public Gate gate           # admits its commands; None: no prefix has a limit
    cdef public int subscriptions   # channels and patterns; with any of them, protocol 2 allows few commands
    cdef public int pins            # writes in flight whose outcome the commands of other connections wait for
    cdef readonly bint abandoned    # see `drop`
    cdef bint draining              # see `drain`
    cdef bint discarding            # see `discard_input`
    cdef readonly uint64_t number
    cdef uint64_t writes            # number of the last write
    cdef public uint64_t time       # the latest timestamp in responses of other coordinators
    cdef CommandReader reader
    cdef Buffer rest                # input that is not handled yet
    cdef MultiKeyCommand batch      # the last command, while some of its requests are not sent yet
    cdef Procedure delayed          # the next command, which must wait for earlier ones
    cdef Py_ssize_t words_size      # memory of the words of the procedures in flight
    cdef bint barred                # a command is in flight for which all later ones wait
    cdef uint64_t fence             # new commands wait until all before this one have their replies
    # See ``resp_order.pxi``.
    cdef uint64_t head              # the oldest command without a reply
    cdef uint64_t tail              # the next command
    cdef uint8_t[WINDOW] kinds
    cdef list objects               # per slot, as its `Kind` says
    cdef uint16_t[WINDOW] buckets   # per slot the bucket that it has marked
    cdef Py_ssize_t ready_count     # replies that wait for their turn
    cdef uint16_t[UNMARKED] busy    # number of marks per bucket, and then those of read marks
    cdef Py_ssize_t marked          # number of all marks

    def __init__(self, Handler handler not None, node, uint64_t number):
        self.handler = handler
        self.node = node
        self.number = number
        self.out = Buffer()
        self.rest = Buffer()
        self.reader = CommandReader()
        self.role_code = CLIENT
        self.protocol = 2
        self.key_prefix = b""

    # ---- what the shell calls

    @property
    def unfinished(self):
        """See `Connection`: whether a command is incomplete, or the caller has not said who they are."""
        return not self.full and (self.rest.size > 0 or self.reader.skipping or self.level == 0)

    @property
    def commands(self):
        """How many commands the client has sent."""
        return self.tail

    @property
    def in_flight(self):
        """How many commands have begun, and have no reply yet."""
        return self.tail - self.head

    def drain(self):
        """Keep serving, and close as soon as the client is between two pipelines, and outside a transaction."""
        self.draining = True
        self._close_if_drained()

    def discard_input(self):
        """Begin no more commands, but keep reading until `close`.

        Closing a socket with unread input resets the connection, which can destroy replies that are on their way.
        """
        self.draining, self.discarding = False, True

    cdef inline int _close_if_drained(self) except -1:
        if self.draining and self.head == self.tail:
            if not (self.rest.size or self.inbox_bytes or self.reader.skipping or self.in_multi):
                self.finish()
        return 0

    def quit(self):
        """Handle no input after the present command, and close the connection once that has its reply."""
        self.ending = True

    def give_up(self):
        """See `Connection`."""
        self._lose("timed out waiting for data")
        self.close()

    def finish(self):
        """Handle no more input, and close the connection once the commands in flight have their replies."""
        self.ending = True
        if self.head == self.tail:
            self.close()

    cdef int parse(self, const uint8_t *data, Py_ssize_t size) except -1:
        cdef Py_ssize_t used
        if self.rest.size == 0 and not self.draining:   # a drain looks for input in `rest`
            used = self._run(data, size)
            if used < size:
                put_raw(self.rest, data + used, size - used)
        else:
            put_raw(self.rest, data, size)
            if self.rest.size >= self.reader.needed:
                return self.parse_rest()
        return self._count_rest()

    cdef bint reads_ahead(self) noexcept:
        """A client that takes no replies may be unable to, until it has sent the rest of its pipeline."""
        return self.stuck > 0 and self.level > 0

    def cancel(self):
        """See `Connection`. While it has `pins`, its write is that of other clients too, and continues."""
        return not self.input_ended if self.pins else Connection.cancel(self)

    def drop(self):
        """See `Connection`. While it has `pins`, it is only `abandoned`, and the node must call this again later."""
        if self.pins:
            self.abandoned = self.closing = True
            return
        Connection.drop(self)
        self.full = False
        self.rest = Buffer()
        self.batch = self.delayed = self.objects = None

    # ---- input

    cdef int parse_rest(self) except -1:
        self.rest.drop(self._run(self.rest.data, self.rest.size))
        self._close_if_drained()
        return self._count_rest()

    cdef int _count_rest(self) except -1:
        return self.count_input(self.rest.size) if self.rest.size >= LARGE or self.partial_bytes else 0

    cdef bint in_turn(self, uint64_t id) noexcept:
        return (id & SLOT_MASK) == (self.head & SLOT_MASK)

    cdef inline bint _may_send(self) except -1:
        if self.outstanding >= WINDOW or self.crowded():
            return False
        return self.handler.budget.admits(self, DEFAULT_TIMEOUT_MS)

    cdef inline bint _may_begin(self) except -1:
        if self.tail - self.head >= WINDOW or self.ready_bytes >= READ_BELOW or self.words_size >= _COMMAND_MAX:
            return False
        return self._may_send()

    cdef Py_ssize_t _run(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Handle the commands in *data*; return the number of bytes that are not needed any more."""
        cdef const uint8_t *at = data
        cdef const uint8_t *end = data + size
        cdef const uint8_t *next
        cdef int parsed
        self.full = False
        self.reader.most = _COMMAND_MAX if self.level else EARLY_MAX
        while True:
            if self.batch is not None and not _continue_batch(self):
                self.full = True
                break
            if at == end or self.ending or self.discarding:
                break
            if not self._may_begin():
                self.full = True
                break
            next = at
            parsed = self.reader.next(&next, end)
            if parsed == WHOLE and self.reader.count and self._dispatch() == MUST_WAIT:
                self.full = True
                break
            at = next
            if parsed == MORE:
                break
            if parsed == REFUSED:
                self._reject(_line("ERR", self.reader.problem))
            elif parsed == WRONG:
                self.node.lost_framing(self)
                self._lose(self.reader.problem)
        self.full = self.full or self.queued or bool(self.deferred)
        self.reader.release()
        return size if self.ending or self.discarding else at - data

    cdef int _lose(self, str why) except -1:
        """Reply that the framing is lost, and close once all earlier commands have their replies."""
        self.ending = True
        _say(self, _line("ERR", f"Protocol error: {why}"))
        return 0

    # ---- commands

    cdef int _dispatch(self) except -1:
        """Handle the present command, and return HANDLED or MUST_WAIT."""
        cdef int progress = NOT_MINE
        if self._is_http():
            self.ending = True
            self.close()
            return HANDLED
        if self.barred or self.head < self.fence:
            return MUST_WAIT
        if self.level < MAY_WRITE or self.prefix is not None:
            try:
                self.node.authorize(self, _words(self))
            except _REFUSALS as error:
                return self._reject(_refusal(error))
        if not (self.in_multi or (self.subscriptions and self.protocol == 2)):
            progress = _begin_direct(self)
            if progress == NOT_MINE:
                progress = self._ping()
        if progress == NOT_MINE:
            progress = _begin_procedure(self)
        return self._ask_node() if progress == NOT_MINE else progress

    cdef inline bint _is_http(self) noexcept:
        """Whether the present command is a line of HTTP. A page of any site can make a browser send one."""
        cdef Argument *args = self.reader.args
        if _named(&args[0], b"post", 4) or _named(&args[0], b"host:", 5):
            return True
        return (
            self.tail == 0 and self.reader.count == 3 and self.reader.words is not None
            and args[2].size == 8 and memcmp(args[2].at, b"HTTP/", 5) == 0
        )

    cdef int _ping(self) except -1:
        """Handle PING and ECHO, which need not wait for earlier commands. Return a `Progress`."""
        if self.reader.count == 1 and _named(&self.reader.args[0], b"ping", 4):
            return _say(self, b"+PONG\r\n")
        if self.reader.count == 2 and _named(&self.reader.args[0], b"echo", 4):
            _finish(self, _take_slot(self, FREE), _word(self, 1))
            return HANDLED
        return NOT_MINE

    cdef int _reject(self, bytes error) except -1:
        """Reply to the present command with an error that also fails an open transaction."""
        self.multi_failed = self.in_multi
        return _say(self, error)

    cdef int _ask_node(self) except -1:
        """Let the node reply at once, but only after all earlier commands: this one may change the protocol version."""
        cdef Py_ssize_t slot
        cdef Buffer out
        if self.head != self.tail:
            return MUST_WAIT
        try:
            reply = self.node.command(self, _words(self))
        except _REFUSALS as error:
            return _say(self, _refusal(error))
        slot = _take_slot(self, FREE)
        out = _open(self, slot)
        if isinstance(reply, tuple):        # several replies, which RESP3 calls pushes
            for item in reply:
                _put_list(out, self.protocol, c">", item)
        else:
            _put_reply(out, self.protocol, reply)
        _close(self, slot, out)
        return HANDLED

    # ---- what the node calls

    def push(self, list item not None):
        """Send a reply that belongs to no command: a message to a subscriber.

        If the client does not take its messages, the connection closes, so that the client knows that some are lost.
        """
        if self.closing or self.lost:
            return
        cdef Py_ssize_t unread = self.out.size + self.stuck
        cdef bint is_crowded = self.handler.held >= LENIENCY * NODE_BACKLOG_MAX
        if unread >= READ_BELOW or (is_crowded and unread + reply_size(item) >= LARGE):
            self.node.overran(self)
            return self.close()
        _put_list(self.out, self.protocol, c">", item)
        self.count_output()
        self.touch()

    def continue_command(self, uint64_t id, response):
        """Continue a command with the *response* to a step that was a request to the node."""
        if not self.lost:
            self.settle()
            _on_step_response(self, id, response)

    def reserve(self, Py_ssize_t size, *, bint has_written):
        """Count *size* bytes of a reply that is being gathered, until `release`. Return False if they do not fit.

        A command of a few bytes can have a large reply, and hundreds may be in flight before the first one shows that.
        """
        cdef Py_ssize_t factor = LENIENCY if has_written else 1
        # A command may begin while some output is unsent, and that must not make the largest reply fail.
        cdef Py_ssize_t most = factor * BACKLOG_MAX + READ_BELOW
        self.count_output()
        if self.counted + size > most or self.handler.held + size > factor * NODE_BACKLOG_MAX:
            return False
        self.release(-size)
        return True

    def release(self, Py_ssize_t size):
        """Stop counting bytes that `reserve` has counted."""
        if not self.lost:
            self.ready_bytes -= size
            self.count_output()

    # ---- what the request path calls: see `Connection`

    @property
    def fails_over(self):
        """See `Connection`: a Redis client stays with its node after an error."""
        return False

    def hold_back(self, uint64_t id):
        """Make later commands wait for a put that is to start again. Return False if one may have overtaken it."""
        cdef uint64_t slot = id & SLOT_MASK
        self.fence = self.tail
        return slot == (self.tail - 1) & SLOT_MASK or self.buckets[slot] != UNMARKED

    def reply(self, uint64_t id, result):
        """See `Connection`: the response to a change of an atomic key, or to a SCAN."""
        if self.lost:
            return
        if isinstance(result, dict):
            return self.continue_command(id, self.node.listed(result))
        replies, version, _, time = result
        self.ran(id, replies, version, 0, time)

    cdef int ran(self, uint64_t id, object replies, uint64_t version, uint64_t expiry, uint64_t time) except -1:
        self.time = max(self.time, time)
        self.settle()
        return _respond(self, id, replies, version)

    cdef int found(self, uint64_t id, Outcome outcome, bint large) except -1:
        cdef const Version *newest
        cdef KeyRequest request
        if self.lost:
            return 0
        newest = outcome.versions().latest(self.handler.timestamp())
        request = _request_of(self, id)
        if request is not None and not request.reads and not request.overwrite:
            return _on_found_with_receipt(self, id, outcome)    # a change of the TTL
        context = None if request is None or request.reads else outcome.context()
        if newest == NULL:
            return _on_found(self, id, NULL, -1, 0, context, flags=0)
        return _on_found(self, id, newest.value, newest.size, newest.expiry, context, flags=0)

    cdef int written(self, uint64_t id, Outcome outcome, bint large) except -1:
        return 0 if self.lost else _on_written(self, id)

    cdef int relayed(self, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1:
        return 0 if self.lost else _on_relayed(self, id, op, fields, rest)

    cdef int refuse(self, uint64_t id, object code, object message, object details) except -1:
        return 0 if self.lost else _on_error(self, id, code, message, details or {})

    cdef int settle(self) except -1:
        Connection.settle(self)
        return self.touch() if self.full else 0     # there may be room again
