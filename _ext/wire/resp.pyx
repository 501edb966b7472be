"""One connection of a redis client without its socket: commands in (RESP 2 and 3, or typed lines), answers out.

Source: the redis protocol specification; docs/reference/redis.md says what each command means here. Commands are parsed
    straight
from the received bytes, and only their keys and values become Python objects. Answers go out in the order of the
commands. An answer that is ready before its turn waits in its slot; the next one to be sent goes straight into the
output.

Redis clients do not expect to be refused because they send fast. So while much is under way or unsent (`Connection` has
the limits), further commands are not refused but wait, and `full` tells the shell to read no more. A command also waits
for earlier commands on the same key that could otherwise take effect after it.

May not: touch a socket, a clock or a store.
"""

from dynafast.errors import RequestError, StoreError
from dynafast.limits import FRAME_MAX, KEY_MAX, RECORD_MAX, TTL_MAX_MS
from dynafast.protocol import meaning

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint64_t
from libc.string cimport memcmp, memset

cimport cython

from dynafast._ext.data.change cimport RUN, Change
from dynafast._ext.data.record cimport Record, Version
from dynafast._ext.clock cimport time_to_ms
from dynafast._ext.codec cimport (
    ARRAY,
    Buffer,
    Cursor,
    decode_item,
    put_head,
    put_raw,
    read_bytes,
    read_expect,
    read_null,
    read_uint,
    reserve,
    store_be,
)
from dynafast._ext.wire.commands cimport MORE, REFUSED, WHOLE, WRONG, Argument, CommandReader
from dynafast._ext.wire.connection cimport (
    CLIENT,
    DEFAULT_TIMEOUT_MS,
    ERROR,
    FOUND,
    GET,
    LARGE,
    MAY_WRITE,
    OK,
    PUT,
    READ_BELOW,
    Connection,
    Handler,
    Options,
    Outcome,
)

cdef enum:
    EARLY_MAX = 16 * 1024           # bytes of a command of somebody who has not said yet who they are
    WINDOW = 512                    # commands, or requests of one command, that wait for answers; a power of two
    SLOT_MASK = WINDOW - 1
    INDEX_SHIFT = 16                # the id of a request is: slot | number within the batch << INDEX_SHIFT
    BUCKETS = 256
    WORDS_MAX = 100000              # of a command: more would take too long at once
    RESENDS_MAX = 8                 # of requests of one command, after this node has lost its seat
    BACKLOG_MAX = 64 * 1024 * 1024  # bytes of unsent replies beyond which a connection gets no large one of a script
    NODE_BACKLOG_MAX = 4 * BACKLOG_MAX
    NO_STEPS = 2                    # the node answers the command at once
    NOT_PLAIN = 2                   # the command is not one of the forms that are handled here

cdef enum Kind:                     # of a slot
    FREE = 0
    VALUE = 1                       # GET
    LENGTH = 2                      # STRLEN
    SET = 3
    MANY = 4                        # a `Batch`
    READY = 5                       # answered, before its turn
    SECONDS_LEFT = 6                # TTL
    MS_LEFT = 7                     # PTTL
    STEPS = 8                       # a `Script`

cdef enum BatchOp:
    MGET = 1
    MSET = 2
    DEL = 3
    EXISTS = 4

cdef enum:                          # the state of one key of a batch
    UNASKED = 0
    WAITING = 1
    DELETING = 2                    # the key exists, and its delete is under way
    ANSWERED = 3

cdef Py_ssize_t _COMMAND_MAX = FRAME_MAX
cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _ANSWER_MAX = RECORD_MAX
cdef int64_t _TTL_MAX_MS = TTL_MAX_MS

__all__ = ["RespConnection", "Typed"]

# ---- bytes

cdef inline bint _named(const Argument *argument, const char *name, Py_ssize_t size) noexcept:
    """Whether an argument is *name*, whatever the case of its letters; *name* must be in lower case."""
    cdef Py_ssize_t i
    if argument.size != size:
        return False
    for i in range(size):
        if (argument.at[i] | 0x20) != <uint8_t>name[i]:
            return False
    return True


cdef bint _read_number(const Argument *argument, int64_t *to) noexcept:
    """Read a positive decimal number of at most 18 digits. False if the argument is none."""
    cdef Py_ssize_t i
    if not 0 < argument.size <= 18 or argument.at[0] == c"0":
        return False
    to[0] = 0
    for i in range(argument.size):
        if not c"0" <= argument.at[i] <= c"9":
            return False
        to[0] = 10 * to[0] + (argument.at[i] - c"0")
    return True


cdef inline uint8_t _bucket(const uint8_t *key, Py_ssize_t size) noexcept:
    """Return the bucket of a key: its FNV-1a hash, folded to 8 bits."""
    cdef uint64_t hash = 0xCBF29CE484222325u
    cdef Py_ssize_t i
    for i in range(size):
        hash = (hash ^ key[i]) * 0x100000001B3u
    return <uint8_t>(hash ^ (hash >> 8) ^ (hash >> 32))


cdef int _put_number(Buffer out, uint8_t kind, int64_t value) except -1:
    """Append *kind*, a decimal number and an end of line."""
    cdef uint8_t[24] digits
    cdef int at = 24
    cdef uint64_t rest = -<uint64_t>value if value < 0 else <uint64_t>value
    digits[22] = c"\r"
    digits[23] = c"\n"
    at = 22
    while True:
        at -= 1
        digits[at] = <uint8_t>(c"0" + rest % 10)
        rest //= 10
        if rest == 0:
            break
    if value < 0:
        at -= 1
        digits[at] = c"-"
    at -= 1
    digits[at] = kind
    return put_raw(out, digits + at, 24 - at)


cdef int _put_bulk(Buffer out, const void *data, Py_ssize_t size) except -1:
    reserve(out, size + 32)
    _put_number(out, c"$", size)
    put_raw(out, data, size)
    return put_raw(out, b"\r\n", 2)


cdef int _put_bytes(Buffer out, bytes data) except -1:
    return put_raw(out, PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data))


cdef bytes _error_line(str code, str message, dict details, bint written):
    """Return an error in the form of redis, ``-CODE message``, as one line."""
    cdef object said = meaning(code)
    if written and said.unknown:
        message += "; outcome unknown"
    if "retry_after_ms" in details:
        message += f"; retry after {details['retry_after_ms']} ms"
    return _line(said.word or code.upper(), message)


# What the methods of the node raise for a command that they refuse, or whose arguments make no sense.
cdef tuple _REFUSALS = (RequestError, StoreError, ValueError, LookupError, ArithmeticError)


cdef bytes _refusal(error):
    if isinstance(error, RequestError):
        return _error_line(error.code, str(error), error.details, False)
    if isinstance(error, StoreError):
        return _error_line("store-error", str(error), {}, False)
    return b"-ERR wrong number of arguments, or an argument is out of range\r\n"


cdef bytes _line(str code, str message):
    message = message.replace("\r", " ").replace("\n", " ")
    return f"-{code} {message}\r\n".encode(errors="replace")


@cython.final
cdef class Typed:
    """A reply of a type that RESP2 and RESP3 write differently.

    *mark* is its first byte in RESP3: ``%`` for a list of alternating keys and values, ``~`` for a list of members,
    ``,`` for the text of a double, ``(`` for that of a big number, ``=`` for text after its format and a colon, ``+``
    for any bytes as a status, and ``*`` for the null that replaces an array.
    """

    cdef uint8_t mark
    cdef object value

    def __init__(self, bytes mark not None, value):
        self.mark = mark[0]
        self.value = value


cdef class Batch:
    """One command on several keys: one request for each key, and one answer."""

    cdef int op
    cdef Py_ssize_t slot
    cdef list keys
    cdef list values                # of MSET
    cdef list results               # of MGET: bytes, or None
    cdef Py_ssize_t size            # bytes in `results`
    cdef bytearray parts            # per key its state
    cdef bytearray marks            # per key whether later commands on it must wait
    cdef Py_ssize_t count           # number of keys
    cdef Py_ssize_t next            # the first key whose request is not sent
    cdef Py_ssize_t done            # keys that have their answer
    cdef Py_ssize_t total           # keys that exist, or were written or deleted
    cdef Py_ssize_t failed          # keys whose request failed
    cdef bytes error                # the first error


cdef class Script:
    """A command that the node has written as a generator: see `dynafast.core.redis.steps`."""

    cdef Py_ssize_t slot
    cdef object steps               # the generator
    cdef object keys                # on which later commands must wait
    cdef bint apart                 # all later commands must wait
    cdef bint single                # the present step is one request to the node, not a list of requests for keys
    cdef object answers             # of the present step: a list, or with `single` the one answer
    cdef Py_ssize_t left            # answers that have not come
    cdef bint sending               # the requests of the present step are being sent
    cdef bint changes               # whether one of the parts writes
    cdef list parts                 # the requests of the present step
    cdef int resends
    cdef list held                  # counts the large replies of its Lua scripts
    cdef bytes error                # the first error


cdef class RespConnection(Connection):
    """The core's end of a connection from a redis client. The shell drives it like any `Connection`.

    ``node`` is a `dynafast.core.redis.service.Redis`, which is asked about every command but the plain forms of the
    most frequent ones on last-write-wins keys. *number* must be random: the ids of this connection's writes begin with
    it.
    """

    cdef public int protocol        # 2 or 3
    cdef public object name         # that the client has given itself
    cdef public bint in_multi       # a transaction is open
    cdef public bint multi_failed   # one of its commands was rejected, so EXEC must do nothing
    cdef public bint atomic         # whether the selected database has atomic keys
    cdef public object session      # the node keeps the other state of the connection here
    cdef public tuple endpoints     # the addresses of the client and of this node, which the shell tells
    cdef public int subscriptions   # channels and patterns; with any of them, protocol 2 allows few commands
    cdef Script delayed             # the next command, which must wait for earlier ones
    cdef bint barred                # a command is under way for which all later ones wait
    cdef readonly uint64_t number
    cdef uint64_t writes            # number of the last write
    cdef uint64_t time              # the largest hybrid time in answers of other coordinators
    cdef CommandReader reader
    cdef Buffer rest                # input that is not handled yet
    cdef uint64_t head              # the oldest command not answered
    cdef uint64_t tail              # the next command
    cdef uint8_t[WINDOW] kinds
    cdef uint8_t[WINDOW] marks      # whether later commands on the same key must wait for this one
    cdef uint8_t[WINDOW] buckets    # of the keys of marked slots
    cdef list objects               # per slot its `Batch`, or the `Buffer` of an answer that waits for its turn
    cdef Py_ssize_t ready_count     # answers that wait for their turn
    cdef uint16_t[BUCKETS] busy     # number of marks per bucket of keys
    cdef Py_ssize_t marked          # number of all marks
    cdef Batch batch                # the last command, while some of its requests are not sent yet

    def __init__(self, Handler handler not None, node, uint64_t number):
        self.handler = handler
        self.node = node
        self.number = number
        self.out = Buffer()
        self.rest = Buffer()
        self.reader = CommandReader()
        self.role_code = CLIENT
        self.protocol = 2
        self.name = b""
        self.endpoints = ("", "")

    # ---- what the shell calls

    @property
    def unfinished(self):
        """See `Connection`: whether a command is incomplete, or the caller has not said who they are."""
        return not self.full and (self.rest.size > 0 or self.reader.skipping or self.level == 0)

    @property
    def commands(self):
        """How many commands the client has sent."""
        return self.tail

    def quit(self):
        """Handle no input after the present command, and close the connection once that is answered."""
        self.ending = True

    def give_up(self):
        """See `Connection`."""
        self._lose("silence for too long")
        self.close()

    def finish(self):
        """Handle no more input, and close the connection once those under way are answered."""
        self.ending = True
        if self.head == self.tail:
            self.close()

    cdef int feed_raw(self, const uint8_t *data, Py_ssize_t size) except -1:
        cdef Py_ssize_t used
        if self.closing or self.lost or self.ending:
            return 0
        if self.rest.size == 0 and not self.full:
            used = self._run(data, size)
            if used < size:
                put_raw(self.rest, data + used, size - used)
        else:
            put_raw(self.rest, data, size)
            if not self.full and self.rest.size >= self.reader.needed:
                return self._run_rest()
        return self._count_rest()

    cpdef int resume(self) except -1:
        if not self.full or self.lost or self.closing:
            return 0
        if self.deferred:
            self.handler.proceed(self)
        return self._run_rest()

    def drop(self):
        """See `Connection`."""
        Connection.drop(self)
        self.full = False
        self.rest = Buffer()
        self.batch = None
        self.objects = None

    # ---- input

    cdef int _run_rest(self) except -1:
        self.rest.drop(self._run(self.rest.data, self.rest.size))
        return self._count_rest()

    cdef int _count_rest(self) except -1:
        return self.count_input(self.rest.size) if self.rest.size >= LARGE or self.partial_bytes else 0

    cdef bint in_turn(self, uint64_t id) noexcept:
        return (id & SLOT_MASK) == (self.head & SLOT_MASK)

    cdef bint _room(self) noexcept:
        return (
            self.tail - self.head < WINDOW and self.ready_bytes < READ_BELOW and self._room_for_part()
        )

    cdef Py_ssize_t _run(self, const uint8_t *data, Py_ssize_t size) except -1:
        """Handle the commands in *data*; return the number of bytes that are not needed any more."""
        cdef const uint8_t *at = data
        cdef const uint8_t *end = data + size
        cdef const uint8_t *next
        cdef int parsed
        self.full = False
        self.reader.most = _COMMAND_MAX if self.level else EARLY_MAX
        while not self.ending:
            if self.batch is not None and not self._go_on():
                self.full = True
                break
            if at == end:
                break
            if not self._room():
                self.full = True
                break
            next = at
            parsed = self.reader.next(&next, end)
            if parsed == WHOLE and self.reader.count and not self._dispatch():
                self.full = True
                break
            at = next
            if parsed == MORE:
                break
            if parsed == REFUSED:
                self._reject(_line("ERR", self.reader.problem))
            elif parsed == WRONG:
                self._lose(self.reader.problem)
        self.full = self.full or self.queued or bool(self.deferred)
        self.reader.release()
        return size if self.ending else at - data

    cdef int _lose(self, str why) except -1:
        """Answer that the framing is lost, and close once all commands before are answered."""
        self.ending = True
        self._say(_line("ERR", f"Protocol error: {why}"))
        return 0

    # ---- commands

    cdef int _dispatch(self) except -1:
        """Handle the present command. If it must wait for earlier ones, do nothing and return 0."""
        cdef int handled
        if self._is_http():
            self.ending = True
            self.close()
            return 1
        if self.reader.count > WORDS_MAX:
            return self._reject(b"-ERR a command may have %d words at most\r\n" % WORDS_MAX)
        if self.barred:
            return 0
        if self.level < MAY_WRITE or self.prefix is not None:
            try:
                self.node.authorize(self, self._words())
            except _REFUSALS as error:
                return self._reject(_refusal(error))
        if not (self.in_multi or self.subscriptions):
            handled = self._plain()
            if handled != NOT_PLAIN:
                return handled
        handled = self._script()
        return self._rare() if handled == NO_STEPS else handled

    cdef inline bint _is_http(self) noexcept:
        """Whether the present command is a line of HTTP. A page of any site can make a browser send one."""
        cdef Argument *args = self.reader.args
        if _named(&args[0], b"post", 4) or _named(&args[0], b"host:", 5):
            return True
        return (
            self.tail == 0 and self.reader.count == 3 and self.reader.words is not None
            and args[2].size == 8 and memcmp(args[2].at, b"HTTP/", 5) == 0
        )

    cdef inline int _plain(self) except -1:
        """Like `_dispatch`, for the valid forms of the most frequent commands. Otherwise return NOT_PLAIN."""
        cdef Argument *name = &self.reader.args[0]
        cdef Py_ssize_t n = self.reader.count
        if not self.atomic and n >= 2:
            if _named(name, b"get", 3) and n == 2:
                return self._lookup(VALUE)
            if _named(name, b"set", 3):
                if n == 3:
                    return self._set(2, 0)
                if n == 5 and _named(&self.reader.args[3], b"ex", 2):
                    return self._set_for(2, 4, 1000)
                return self._set_for(2, 4, 1) if n == 5 and _named(&self.reader.args[3], b"px", 2) else NOT_PLAIN
            if _named(name, b"del", 3) or _named(name, b"unlink", 6):
                return self._begin(DEL)
            if _named(name, b"mget", 4):
                return self._begin(MGET)
            if _named(name, b"mset", 4) and n % 2:
                return self._begin(MSET)
            if _named(name, b"exists", 6):
                return self._begin(EXISTS)
            if _named(name, b"setex", 5) and n == 4:
                return self._set_for(3, 2, 1000)
            if _named(name, b"psetex", 6) and n == 4:
                return self._set_for(3, 2, 1)
            if _named(name, b"ttl", 3) and n == 2:
                return self._lookup(SECONDS_LEFT)
            if _named(name, b"pttl", 4) and n == 2:
                return self._lookup(MS_LEFT)
            if _named(name, b"strlen", 6) and n == 2:
                return self._lookup(LENGTH)
        if n == 1 and _named(name, b"ping", 4):
            return self._say(b"+PONG\r\n")
        return self._echo() if n == 2 and _named(name, b"echo", 4) else NOT_PLAIN

    cdef int _reject(self, bytes error) except -1:
        """Answer the present command with an error that also fails an open transaction."""
        self.multi_failed = self.in_multi
        return self._say(error)

    cdef int _set_for(self, Py_ssize_t value, Py_ssize_t time, int unit) except -1:
        """Handle a SET with a TTL in units of *unit* milliseconds. *value* and *time* are the numbers of arguments."""
        cdef int64_t ttl
        if not _read_number(&self.reader.args[time], &ttl) or ttl > _TTL_MAX_MS // unit:
            return NOT_PLAIN
        return self._set(value, <uint64_t>(ttl * unit))

    cdef int _echo(self) except -1:
        cdef Py_ssize_t slot = self._take_slot(FREE)
        cdef Buffer out = self._open(slot)
        _put_bulk(out, self.reader.args[1].at, self.reader.args[1].size)
        self._close(slot, out)
        return 1

    cdef bint _key_fits(self, const Argument *key) except -1:
        if 0 < key.size <= _KEY_MAX:
            return True
        self._say(
            b"-ERR the key must have at most 4096 bytes\r\n" if key.size else b"-ERR the key must not be empty\r\n"
        )
        return False

    cdef int _lookup(self, int kind) except -1:
        cdef Argument *at = &self.reader.args[1]
        cdef Options options
        cdef Py_ssize_t slot
        cdef bytes key
        if not self._key_fits(at):
            return 1
        if self.marked and self.busy[_bucket(at.at, at.size)]:
            return 0
        self._options(&options)
        slot = self._take_slot(kind)
        key = PyBytes_FromStringAndSize(<const char *>at.at, at.size)
        self.outstanding += 1
        if self.handler.get(self, slot, key, &options) and self.kinds[slot] == kind:
            self._mark_slot(slot, at)
        return 1

    cdef int _set(self, Py_ssize_t value, uint64_t ttl_ms) except -1:
        """Write the argument with the number *value*. It expires after *ttl_ms* milliseconds; 0: never."""
        cdef Argument *at = &self.reader.args[1]
        cdef Options options
        cdef Py_ssize_t slot
        cdef uint8_t[16] write_id
        cdef bytes key
        if not self._key_fits(at):
            return 1
        if self.marked and self.busy[_bucket(at.at, at.size)]:
            return 0
        self._options(&options)
        options.overwrite = True
        options.ttl_ms = ttl_ms
        self._new_write(write_id)
        slot = self._take_slot(SET)
        key = PyBytes_FromStringAndSize(<const char *>at.at, at.size)
        self.outstanding += 1
        if self.handler.put(
            self, slot, key,
            PyBytes_FromStringAndSize(<const char *>self.reader.args[value].at, self.reader.args[value].size),
            None, write_id, &options,
        ) and self.kinds[slot] == SET:
            self._mark_slot(slot, at)
        return 1

    cdef int _rare(self) except -1:
        """Let the node answer the present command, but only once all earlier ones are answered.

        A rare command may change the protocol version, and with it the form of answers.
        """
        cdef list words
        cdef Py_ssize_t slot
        cdef Buffer out
        if self.head != self.tail:
            return 0
        words = self._words()
        try:
            answer = self.node.command(self, words)
        except _REFUSALS as error:
            return self._say(_refusal(error))
        slot = self._take_slot(FREE)
        out = self._open(slot)
        if isinstance(answer, tuple):       # several answers, which protocol 3 calls pushes
            for item in answer:
                self._put_push(out, item)
        else:
            self._put_item(out, answer)
        self._close(slot, out)
        return 1

    def push(self, list item not None):
        """Send an answer that belongs to no command: a message to a subscriber.

        If the client does not take its messages, the connection closes, so that the client knows that some are lost.
        """
        if self.closing or self.lost:
            return
        if self.out.size + self.stuck >= READ_BELOW:
            return self.close()
        self._put_push(self.out, item)
        self.count_output()
        self.touch()

    cdef int _put_push(self, Buffer out, list item) except -1:
        _put_number(out, c">" if self.protocol == 3 else c"*", len(item))
        for part in item:
            self._put_item(out, part)
        return 0

    cdef list _words(self):
        """Return the words of the present command."""
        cdef Py_ssize_t i
        return [
            PyBytes_FromStringAndSize(<const char *>self.reader.args[i].at, self.reader.args[i].size)
            for i in range(self.reader.count)
        ]

    cdef int _put_item(self, Buffer out, item) except -1:
        """Append an answer of the node: str is a status, or an error after a dash; bytes is a string, None is null."""
        if item is None:
            return self._put_null(out)
        if isinstance(item, bytes):
            return _put_bulk(out, PyBytes_AS_STRING(item), PyBytes_GET_SIZE(item))
        if isinstance(item, str):
            return _put_bytes(out, (item if item.startswith("-") else f"+{item}").encode() + b"\r\n")
        if isinstance(item, int):
            return _put_number(out, c":", item)
        if isinstance(item, Typed):
            return self._put_typed(out, item)
        if isinstance(item, dict):
            _put_number(out, c"%" if self.protocol == 3 else c"*", len(item) if self.protocol == 3 else 2 * len(item))
            for key, value in item.items():
                self._put_item(out, key)
                self._put_item(out, value)
            return 0
        _put_number(out, c"*", len(item))
        for part in item:
            self._put_item(out, part)
        return 0

    cdef int _put_typed(self, Buffer out, Typed item) except -1:
        if item.mark == c"*" and self.protocol == 2:
            return put_raw(out, b"*-1\r\n", 5)
        if item.mark == c"+" or (item.mark in b",(" and self.protocol == 3):
            return _put_bytes(out, b"%c%b\r\n" % (item.mark, item.value))
        if item.mark == c"*" or self.protocol == 2:
            return self._put_item(out, item.value[4:] if item.mark == c"=" else item.value)
        if item.mark == c"=":
            _put_number(out, c"=", len(item.value))
            return _put_bytes(out, item.value + b"\r\n")
        _put_number(out, item.mark, len(item.value) // 2 if item.mark == c"%" else len(item.value))
        for part in item.value:
            self._put_item(out, part)
        return 0

    cdef int _put_null(self, Buffer out) except -1:
        return put_raw(out, b"_\r\n", 3) if self.protocol == 3 else put_raw(out, b"$-1\r\n", 5)

    cdef int _options(self, Options *options) noexcept:
        memset(options, 0, sizeof(Options))
        options.timeout_ms = DEFAULT_TIMEOUT_MS
        options.newest = True               # gets alone look at this
        options.time = self.time
        return 0

    cdef int _new_write(self, uint8_t *id) noexcept:
        """Make a write id. It is unique: the first half is this connection's random number, the second half counts."""
        self.writes += 1
        store_be(id, self.number, 8)
        store_be(id + 8, self.writes, 8)
        return 0

    # ---- commands that the node has written as generators

    cdef int _script(self) except -1:
        """Begin the present command; return 0 if it must wait, or NO_STEPS if it is no generator."""
        cdef Script script = self.delayed
        if script is None:                  # else it was planned before, and had to wait
            try:
                plan = self.node.plan(self, self._words())
            except _REFUSALS as error:
                return self._reject(_refusal(error))
            if plan is None:
                return NO_STEPS
            script = Script.__new__(Script)
            script.steps, script.keys, script.apart = plan
        self.delayed = script
        if script.apart and self.head != self.tail:
            return 0
        for key in script.keys:
            if self.busy[_bucket(<const uint8_t *>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))]:
                return 0
        self.delayed = None
        script.slot = self._take_slot(STEPS)
        self._hold(script.slot, script)
        for key in script.keys:
            self.busy[_bucket(<const uint8_t *>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))] += 1
            self.marked += 1
        self.barred = script.apart
        self._run_script(script)
        return 1

    cdef int _run_script(self, Script script) except -1:
        """Do one step after the other, until one has to wait for answers or the command is answered."""
        cdef bint going = True
        script.sending = True
        while going and not script.left:
            going = self._step(script)
        script.sending = False
        return 0

    cdef bint _step(self, Script script) except -1:
        """Give a script the answers to its last step, and send the requests of the next one.

        Return False if there is none: then the command is answered.
        """
        cdef Py_ssize_t i
        cdef Buffer out
        answer = None
        try:
            if script.error is None:
                step = script.steps.send(script.answers)
                script.changes = False
                script.single = not isinstance(step, list)
                if script.single:
                    script.left = 1
                    self.outstanding += 1
                    self.node.step(self, script.slot, step)
                else:
                    script.parts = step
                    script.answers = [None] * len(step)
                    script.left = len(step)
                    for i, part in enumerate(step):
                        self._ask_for(script, i, part)
                return True
            script.steps.close()
        except StopIteration as over:
            answer = over.value
        except _REFUSALS as error:
            script.error = _refusal(error)
        for key in script.keys:
            self.busy[_bucket(<const uint8_t *>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))] -= 1
            self.marked -= 1
        if script.apart:
            self.barred = False
        self.objects[script.slot] = script.held = None
        out = self._open(script.slot)
        if script.error is not None:
            _put_bytes(out, script.error)
        else:
            self._put_item(out, answer)
        self._close(script.slot, out)
        return False

    cdef int _ask_for(self, Script script, Py_ssize_t i, part) except -1:
        """Send the request for part *i* of a step."""
        cdef uint64_t id = script.slot | <uint64_t>i << INDEX_SHIFT
        cdef uint8_t[16] write_id
        cdef Options options
        self.outstanding += 1
        if part.op == GET:
            self._options(&options)
            self.handler.get(self, id, part.key, &options)
            return 0
        script.changes = script.changes or not part.reads
        if part.op == PUT:
            self._options(&options)
            options.overwrite = part.overwrite
            options.only = not options.overwrite
            options.ttl_ms = part.ttl_ms
            self._new_write(write_id)
            self.handler.put(self, id, part.key, part.value, part.context, write_id, &options)
            return 0
        name = None
        if not part.reads:
            self._new_write(write_id)
            name = PyBytes_FromStringAndSize(<const char *>write_id, 16)
        # Without a time, the coordinator takes the change for the only copy, which is never late.
        return self.handler.change(self, id, part.key, Change(RUN, part.commands, write_id=name, version=part.version))

    cdef int _part_answered(self, uint64_t id, object answer) except -1:
        cdef Script script = self.objects[id & SLOT_MASK]
        if script.single:
            script.answers = answer
        else:
            script.answers[id >> INDEX_SHIFT] = answer
        script.left -= 1
        if script.left or script.sending:
            return 0
        return self._run_script(script)

    def reply(self, uint64_t id, result):
        """See `Connection`: the answer to a change of an atomic key, or to a SCAN."""
        if self.lost:
            return
        if isinstance(result, dict):
            return self.go_on(id, self.node.listed(result))
        replies, version, _, time = result
        self.time = max(self.time, <uint64_t>time)
        self.go_on(id, (replies, version))

    def reserve(self, uint64_t id, Py_ssize_t size):
        """Count *size* bytes for the reply to a command until that is ready. Return False if there is no memory for it.

        A script of a few bytes can have a large reply, and hundreds may be in flight before the first one shows that.
        """
        cdef Script script
        if size < LARGE or self.lost:
            return True
        self.count_output()
        if self.held + self.counted + size > BACKLOG_MAX or self.handler.held + size > NODE_BACKLOG_MAX:
            return False
        script = self.objects[id & SLOT_MASK]
        script.held = script.held or []
        script.held.append(self.hold(size))
        return True

    def go_on(self, uint64_t id, answer):
        """Answer a step of a command."""
        if not self.lost:
            self.settle()
            self._part_answered(id, answer)

    # ---- commands on several keys

    cdef int _begin(self, int op) except -1:
        cdef Batch batch
        cdef Py_ssize_t i, step = 2 if op == MSET else 1
        cdef dict last = {}
        cdef list keys = [], values = []
        for i in range(1, self.reader.count, step):
            if not self._key_fits(&self.reader.args[i]):
                return 1
        for i in range(1, self.reader.count, step):
            key = PyBytes_FromStringAndSize(<const char *>self.reader.args[i].at, self.reader.args[i].size)
            if op == MSET:
                last[key] = PyBytes_FromStringAndSize(<const char *>self.reader.args[i + 1].at, self.reader.args[i + 1].size)
            elif op == DEL:
                last[key] = None
            else:
                keys.append(key)
        batch = Batch.__new__(Batch)
        batch.op = op
        batch.keys = keys or list(last)         # if a key is written or deleted twice, only the last time counts
        batch.values = list(last.values())
        batch.count = len(batch.keys)
        batch.results = [None] * batch.count if op == MGET else None
        batch.parts = bytearray(batch.count)
        batch.marks = bytearray(batch.count)
        batch.slot = self._take_slot(MANY)
        self._hold(batch.slot, batch)
        self.batch = batch
        return 1

    cdef bint _go_on(self) except -1:
        """Send the requests of the present batch while there is room; return whether all are sent."""
        cdef Batch batch = self.batch
        while batch.next < batch.count:
            if not self._room_for_part() or not self._ask(batch, batch.next):
                return False
        self.batch = None
        return True

    cdef bint _room_for_part(self) noexcept:
        return self.outstanding < WINDOW and not self.crowded()

    cdef bint _ask(self, Batch batch, Py_ssize_t i) except -1:
        """Send the request for one key; False if it must wait for an earlier command."""
        cdef bytes key = batch.keys[i]
        cdef uint8_t[16] write_id
        cdef Options options
        cdef bint passed_on
        cdef uint8_t bucket = _bucket(<const uint8_t *>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
        if self.marked and self.busy[bucket]:
            return False
        self._options(&options)
        batch.next += 1
        batch.parts[i] = WAITING
        self.outstanding += 1
        if batch.op == MSET:
            options.overwrite = True
            self._new_write(write_id)
            passed_on = self.handler.put(
                self, batch.slot | <uint64_t>i << INDEX_SHIFT, key, batch.values[i], None, write_id, &options
            )
        else:
            passed_on = self.handler.get(self, batch.slot | <uint64_t>i << INDEX_SHIFT, key, &options)
        # DEL reads a key and then writes it: a later command on the key must not take effect in between.
        if batch.parts[i] != ANSWERED and (batch.op == DEL or passed_on):
            batch.marks[i] = 1
            self.busy[bucket] += 1
            self.marked += 1
        return True

    cdef int _part_found(self, Batch batch, Py_ssize_t i, const uint8_t *value, Py_ssize_t size, bytes context) except -1:
        """Take the value of one key of a batch; *size* is -1 if the key does not exist."""
        cdef uint8_t[16] write_id
        cdef Options options
        if size < 0:
            return self._part_done(batch, i)
        if batch.op == DEL:
            self._options(&options)
            options.overwrite = True
            self._new_write(write_id)
            self.outstanding += 1
            batch.parts[i] = DELETING
            self.handler.put(
                self, batch.slot | <uint64_t>i << INDEX_SHIFT, batch.keys[i], None, context, write_id, &options
            )
            return 0
        batch.total += 1
        if batch.op == MGET and batch.size <= _ANSWER_MAX:
            batch.size += size
            self.ready_bytes += size
            batch.results[i] = PyBytes_FromStringAndSize(<const char *>value, size)
        return self._part_done(batch, i)

    cdef int _part_done(self, Batch batch, Py_ssize_t i) except -1:
        """Note that one key of a batch has its answer. After the last one, answer the command."""
        cdef bytes key = batch.keys[i]
        cdef Buffer out
        batch.parts[i] = ANSWERED
        batch.done += 1
        if batch.marks[i]:
            self.busy[_bucket(<const uint8_t *>PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))] -= 1
            self.marked -= 1
        if batch.done < batch.count:
            return 0
        self.objects[batch.slot] = None
        self.ready_bytes -= batch.size
        out = self._open(batch.slot)
        self._put_batch(out, batch)
        return self._close(batch.slot, out)

    cdef int _put_batch(self, Buffer out, Batch batch) except -1:
        if batch.error is not None:
            if batch.count == 1 or batch.op in (MGET, EXISTS):
                return _put_bytes(out, batch.error)
            _put_bytes(out, batch.error[:len(batch.error) - 2])
            return _put_bytes(out, b" (done for %d of %d keys)\r\n" % (batch.count - batch.failed, batch.count))
        if batch.op == MSET:
            return put_raw(out, b"+OK\r\n", 5)
        if batch.op != MGET:
            return _put_number(out, c":", batch.total)
        if batch.size > _ANSWER_MAX:
            return _put_bytes(out, b"-ERR the values must have at most %d bytes together\r\n" % _ANSWER_MAX)
        _put_number(out, c"*", batch.count)
        for value in batch.results:
            if value is None:
                self._put_null(out)
            else:
                _put_bulk(out, PyBytes_AS_STRING(value), PyBytes_GET_SIZE(value))
        return 0

    # ---- answers

    cdef Py_ssize_t _take_slot(self, int kind) noexcept:
        """Return the slot of a new command, which is its place in the order of answers."""
        cdef Py_ssize_t slot = <Py_ssize_t>(self.tail & SLOT_MASK)
        self.tail += 1
        self.kinds[slot] = kind
        self.marks[slot] = False
        return slot

    cdef int _hold(self, Py_ssize_t slot, object held) except -1:
        if self.objects is None:
            self.objects = [None] * WINDOW
        self.objects[slot] = held
        return 0

    cdef int _mark_slot(self, Py_ssize_t slot, const Argument *key) except -1:
        """Make later commands on *key* wait for the command in *slot*, whose request was relayed or put off."""
        cdef uint8_t bucket = _bucket(key.at, key.size)
        self.marks[slot] = True
        self.buckets[slot] = bucket
        self.busy[bucket] += 1
        self.marked += 1
        return 0

    cdef Buffer _open(self, Py_ssize_t slot):
        """Return the buffer for the answer of a slot: the output if its turn has come, else a new one."""
        return self.out if slot == <Py_ssize_t>(self.head & SLOT_MASK) else Buffer.__new__(Buffer)

    cdef int _close(self, Py_ssize_t slot, Buffer out) except -1:
        """Finish a slot whose answer is in *out*. If its turn has come, the ready answers behind it follow."""
        cdef Buffer ready
        if self.marks[slot]:
            self.marks[slot] = False
            self.busy[self.buckets[slot]] -= 1
            self.marked -= 1
        if out is not self.out:
            self._hold(slot, out)
            self.kinds[slot] = READY
            self.ready_count += 1
            self.ready_bytes += out.size
            self.count_output()
            return 0
        self.kinds[slot] = FREE
        self.head += 1
        while self.ready_count and self.kinds[self.head & SLOT_MASK] == READY:
            slot = <Py_ssize_t>(self.head & SLOT_MASK)
            ready = self.objects[slot]
            put_raw(self.out, ready.data, ready.size)
            self.objects[slot] = None
            self.kinds[slot] = FREE
            self.ready_count -= 1
            self.ready_bytes -= ready.size
            self.head += 1
        if self.ending and self.head == self.tail:
            self.closing = True
        if self.out.size >= LARGE:
            self.count_output()
        return self.touch()

    cdef int _say(self, bytes answer) except -1:
        """Answer the present command with *answer*, which is sent in its turn."""
        cdef Py_ssize_t slot = self._take_slot(FREE)
        cdef Buffer out = self._open(slot)
        _put_bytes(out, answer)
        self._close(slot, out)
        return 1

    cdef int settle(self) except -1:
        Connection.settle(self)
        return self.touch() if self.full else 0   # there may be room again

    cdef bint _writes_next(self, uint64_t id) except -1:
        """Whether the request belongs to a command that may write the key next, as DEL does."""
        cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
        return self.kinds[slot] == STEPS or (self.kinds[slot] == MANY and (<Batch>self.objects[slot]).op == DEL)

    cdef int64_t _time_left(self, int kind, Py_ssize_t size, uint64_t end) noexcept:
        """Return the answer to TTL or PTTL: -2 if the key does not exist, -1 if its value never expires."""
        cdef int64_t left_ms
        if size < 0:
            return -2
        if end == 0:
            return -1
        left_ms = <int64_t>time_to_ms(end) - <int64_t>time_to_ms(self.handler.timestamp())
        if left_ms < 0:
            return 0
        return left_ms if kind == MS_LEFT else (left_ms + 500) // 1000

    cdef int _found(self, uint64_t id, const uint8_t *value, Py_ssize_t size, uint64_t end, bytes context) except -1:
        """Take the value that a get has found, and when it ends; *size* is -1 if the key does not exist."""
        cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
        cdef int kind = self.kinds[slot]
        cdef Buffer out
        self.settle()
        if kind == MANY:
            return self._part_found(self.objects[slot], id >> INDEX_SHIFT, value, size, context)
        if kind == STEPS:
            return self._part_answered(id, (
                None if size < 0 else PyBytes_FromStringAndSize(<const char *>value, size),
                time_to_ms(end), time_to_ms(self.handler.timestamp()), context,
            ))
        out = self._open(slot)
        if kind == LENGTH:
            _put_number(out, c":", size if size > 0 else 0)
        elif kind == SECONDS_LEFT or kind == MS_LEFT:
            _put_number(out, c":", self._time_left(kind, size, end))
        elif size < 0:
            self._put_null(out)
        else:
            _put_bulk(out, value, size)
        return self._close(slot, out)

    cdef int _written(self, uint64_t id) except -1:
        cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
        cdef Batch batch
        cdef Buffer out
        self.settle()
        if self.kinds[slot] == MANY:
            batch = self.objects[slot]
            batch.total += 1
            return self._part_done(batch, id >> INDEX_SHIFT)
        if self.kinds[slot] == STEPS:
            return self._part_answered(id, True)
        out = self._open(slot)
        put_raw(out, b"+OK\r\n", 5)
        return self._close(slot, out)

    cdef int found(self, uint64_t id, Outcome outcome, bint large) except -1:
        cdef const Version *newest
        if self.lost:
            return 0
        newest = outcome.versions().latest(self.handler.timestamp())
        context = outcome.context() if self._writes_next(id) else None
        if newest == NULL:
            return self._found(id, NULL, -1, 0, context)
        return self._found(id, newest.value, newest.size, newest.expiry, context)

    cdef int written(self, uint64_t id, Outcome outcome, bint large) except -1:
        return 0 if self.lost else self._written(id)

    cdef int relayed(self, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1:
        cdef Buffer item
        cdef uint64_t time = 0
        if self.lost:
            return 0
        if op == OK:                        # of a change
            item = Buffer()
            put_head(item, ARRAY, fields - 2)
            put_raw(item, rest.at, rest.end - rest.at)
            self.reply(id, decode_item(item.data, item.size)[0])
            return 0
        if op == ERROR:
            item = Buffer()
            put_head(item, ARRAY, fields - 2)
            put_raw(item, rest.at, rest.end - rest.at)
            code, message, details = decode_item(item.data, item.size)
            if not isinstance(message, str) or not isinstance(details, dict):
                raise ValueError("an ERROR must be [11, id, code, message, details]")
            self.refuse(id, code, message, details)
            return self.settle()
        if op == FOUND:
            return self._relayed_value(id, rest)
        if not read_expect(rest, ARRAY, &time) or time != 3:
            raise ValueError("a WRITTEN must begin with a dot")
        if not (read_uint(rest, &time) and read_uint(rest, &time) and read_uint(rest, &time)):
            raise ValueError("a dot must be three integers")
        self.time = max(self.time, time)
        return self._written(id)

    cdef int _relayed_value(self, uint64_t id, Cursor *c) except -1:
        """Take the newest version from a FOUND of another coordinator, which has it alone."""
        cdef uint64_t count = 0, fields = 0, number = 0, time = 0, end = 0, j
        cdef const uint8_t *value = NULL
        cdef const uint8_t *sealed = NULL
        cdef Py_ssize_t size = -1, sealed_size = 0
        if not read_expect(c, ARRAY, &count) or count > 1:
            raise ValueError("a FOUND must have the newest version alone")
        if count and not (
            read_expect(c, ARRAY, &fields) and 5 <= fields <= 6 and read_uint(c, &number) and read_uint(c, &number)
            and read_uint(c, &time) and read_bytes(c, &value, &size) and read_bytes(c, &value, &size)
            and (fields == 5 or read_uint(c, &end))
        ):
            raise ValueError("a version must be [actor, counter, time, write id, value]")
        if not read_null(c) and not read_bytes(c, &sealed, &sealed_size):
            raise ValueError("a FOUND must have a context")
        if not read_expect(c, ARRAY, &fields):
            raise ValueError("a FOUND must have a receipt")
        for j in range(fields):
            if not read_uint(c, &number):
                raise ValueError("a receipt must have integers")
        if not read_uint(c, &time):
            raise ValueError("a FOUND must have a time")
        self.time = max(self.time, time)
        return self._found(
            id, value, size, end,
            None if sealed == NULL else PyBytes_FromStringAndSize(<const char *>sealed, sealed_size),
        )

    cdef int refuse(self, uint64_t id, object code, object message, object details) except -1:
        cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK), i = <Py_ssize_t>(id >> INDEX_SHIFT)
        cdef Batch batch
        cdef Script script
        cdef Buffer out
        cdef bytes line
        if self.lost:
            return 0
        if self.kinds[slot] == STEPS:
            script = self.objects[slot]
            if code == "no-seat" and not script.single and script.resends < RESENDS_MAX * len(script.parts):
                script.resends += 1         # nothing was done, and the new request is relayed
                return self._ask_for(script, i, script.parts[i])
            if code == "conflict":          # the key has changed: the script gets None, and begins again
                script.held = None
            else:
                script.error = script.error or _error_line(code, message, details or {}, script.changes)
            return self._part_answered(id, None)
        if self.kinds[slot] == MANY:
            batch = self.objects[slot]
            line = _error_line(code, message, details or {}, batch.op == MSET or batch.parts[i] == DELETING)
            batch.error = batch.error or line
            batch.failed += 1
            return self._part_done(batch, i)
        line = _error_line(code, message, details or {}, self.kinds[slot] == SET)
        out = self._open(slot)
        _put_bytes(out, line)
        return self._close(slot, out)
