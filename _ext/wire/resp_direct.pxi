# Part of resp.pyx: the commands that need no `Procedure`. Each is one operation on one key, or the same operation on
# each of several keys. The command table names them. Malformed ones are left to it, for the error.
#
# A read makes no request if the node has the state of its key at hand. Most reads of collections are direct only then,
# since the reply to a request would need a `ReplyBudget`.

from dynafast.protocol.limits import KEY_MAX, RECORD_MAX
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX

from dynafast._ext.data.atomic cimport Register
from dynafast._ext.data.values cimport WORDS_LIMIT, value_in

cdef enum:
    PLACES = 256                    # of the hash table of direct commands
    EXACT_MAX = 8                   # letters of a name that its code tells exactly
    NAME_MAX = 24
    SINGLE_WORDS_MAX = 16           # longer commands on one key are rare, and a `Procedure` counts their memory

cdef enum Form:
    SINGLE                          # on one key
    VALUES                          # the reply lists those of the keys: MGET
    PAIRS                           # keys and values alternate, and the reply is OK: MSET
    SUM                             # the reply adds those of the keys up

cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _ATOMIC_KEY_MAX = KEY_MAX - len(ATOMIC_PREFIX)
cdef uint8_t _RESERVED_BYTE = RESERVED_PREFIX[0]
cdef Py_ssize_t _VALUES_MAX = RECORD_MAX    # bytes of the values in one reply
cdef bytes _EMPTY_KEY = b"-ERR the key must not be empty\r\n"
cdef bytes _LONG_KEY = b"-ERR the key must have at most %d bytes\r\n" % KEY_MAX

# The operations that only remove data, or change an expiry. No limit on a prefix counts or refuses them.
UNLIMITED = frozenset(
    b"DEL GETDEL HDEL SREM SPOP LREM LTRIM LPOP RPOP ZREM ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX ZPOPMIN"
    b" ZPOPMAX EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST".split()
)


@cython.final
cdef class Direct:
    cdef bytes name                 # in lower case
    cdef bytes operation
    cdef list bare                  # the operations of a key if there are no arguments
    cdef Py_ssize_t least, most     # words
    cdef int form
    cdef bint reads, lww
    cdef bint is_unlimited
    cdef bint only_at_once          # it is direct only if it needs no request
    cdef object shape               # gives the reply its types; or None
    cdef int plain                  # the `Kind` for its shortest form on a last-write-wins key; FREE: it has none


cdef uint64_t[PLACES] _codes        # of the names in `_DIRECT`; 0: the place is free
cdef list _DIRECT = [None] * PLACES


cdef inline uint64_t _code(const uint8_t *name, Py_ssize_t size) noexcept:
    """Return the last letters of a name, in lower case, as a number; 0 if it is too long."""
    cdef uint64_t code = 0
    cdef Py_ssize_t i
    if size <= NAME_MAX:
        for i in range(size):
            code = code << 8 | name[i] | 0x20
    return code if size <= EXACT_MAX else code * size


cdef inline uint8_t _place(uint64_t code) noexcept:
    """Return the place that has a code, or else a free one."""
    cdef uint8_t place = <uint8_t>(code * 0x9E3779B97F4A7C15u >> 56)
    while _codes[place] != code and _codes[place] != 0:
        place += 1
    return place


cdef inline Direct _direct_named(const Argument *name):
    cdef Direct direct = <Direct>_DIRECT[_place(_code(name.at, name.size))]
    if direct is None or name.size != PyBytes_GET_SIZE(direct.name):
        return None
    return direct if name.size <= EXACT_MAX or _named(name, direct.name, name.size) else None


def run_directly(
    bytes name not None, Py_ssize_t arity, *, bint reads, bint lww, bytes each=None, bint only_at_once=False, shape=None
):
    """Let connections run a command without asking the node. *each*: its operation on each of several keys.

    A read that is direct *only_at_once* may have a *shape*, as in `dynafast.core.redis.table.Command`.
    """
    cdef Direct direct = Direct()
    cdef uint64_t code = _code(name, len(name))
    if code == 0 or _codes[_place(code)] or _DIRECT.count(None) < PLACES // 2:
        return                              # the node runs it
    direct.operation, direct.reads, direct.lww = each or name, reads, lww
    direct.name = name.lower()
    direct.only_at_once = only_at_once
    direct.shape = shape
    direct.is_unlimited = direct.operation in UNLIMITED
    direct.bare = [[direct.operation]]
    direct.least = abs(arity)
    direct.most = arity if arity > 0 else WORDS_LIMIT if each else SINGLE_WORDS_MAX
    direct.form = {None: SINGLE, b"GET": VALUES, b"SET": PAIRS, b"DEL": SUM, b"EXISTS": SUM}[each]
    direct.plain = {b"GET": PLAIN_GET, b"SET": PLAIN_SET}.get(name, FREE)
    _DIRECT[_place(code)] = direct
    _codes[_place(code)] = code


cdef inline int _begin_direct(RespConnection conn) except -1:
    """Begin the present command if it is direct. Return a `Progress`."""
    cdef Argument *args = conn.reader.args
    cdef Py_ssize_t count = conn.reader.count, i
    cdef Direct direct = _direct_named(&args[0])
    if direct is None or not (direct.least <= count <= direct.most and (conn.atomic or direct.lww)):
        return NOT_MINE
    if direct.only_at_once and (conn.delayed is not None or not conn.atomic):
        return NOT_MINE
    if direct.form == PAIRS and (count % 2 == 0 or not conn.key_by_key):
        return NOT_MINE
    for i in range(1, 2 if direct.form == SINGLE else count):
        if (i % 2 or direct.form != PAIRS) and not _is_usual_key(conn, &args[i]):
            if conn.atomic:
                return NOT_MINE
            return _say(conn, _LONG_KEY if args[i].size else _EMPTY_KEY)
    return _begin_single(conn, direct) if direct.form == SINGLE else _begin_multi_key(conn, direct)


cdef inline bint _is_usual_key(RespConnection conn, const Argument *key) noexcept:
    """Whether a key has a valid size and, if it is atomic, cannot be a reserved one."""
    cdef Py_ssize_t prefix_size = PyBytes_GET_SIZE(conn.key_prefix)
    if not conn.atomic:
        return 0 < key.size <= _KEY_MAX
    return 0 < key.size <= _ATOMIC_KEY_MAX - prefix_size and (prefix_size or key.at[0] != _RESERVED_BYTE)


cdef inline bytes _key_at(RespConnection conn, Py_ssize_t i):
    return conn.key_prefix + _word(conn, i) if PyBytes_GET_SIZE(conn.key_prefix) else _word(conn, i)


cdef inline int _begin_single(RespConnection conn, Direct direct) except -1:
    cdef Py_ssize_t count = conn.reader.count, slot
    cdef bytes key = _key_at(conn, 1)
    cdef int kind = direct.plain if direct.plain != FREE and not conn.atomic and count == direct.least else ONE_KEY
    cdef KeyRequest request
    cdef Register state
    cdef Hold hold
    if _must_wait(conn, key, direct.reads):
        return MUST_WAIT
    state = _state_at_once(conn, direct, key)
    if state is None and direct.only_at_once:
        return NOT_MINE
    if conn.gate is not None and (refusal := _admit_single(conn, direct, key)) is not None:
        return _say(conn, _refusal(refusal))
    if state is not None:
        reply = _read_state(conn, direct, key, state)
        _finish(conn, _take_slot(conn, FREE), reply)
        return HANDLED
    slot = _take_slot(conn, kind)
    if kind == PLAIN_GET:                   # these two are a get and a put as they are, and need no `KeyRequest`
        hold = _send_get(conn, slot, key)
    elif kind == PLAIN_SET:
        hold = _send_put(conn, slot, key, _word(conn, 2), None, 0, overwrite=True, touch=False)
    else:
        request = _request(key, _operations(conn, direct), conn.atomic, direct.reads)
        _keep(conn, slot, request)
        hold = _send(conn, slot, request)
    if hold != HOLDS_NOTHING and conn.kinds[slot] == kind:      # else it has its reply already
        conn.buckets[slot] = _mark(conn, key, hold)
    return HANDLED


cdef inline list _operations(RespConnection conn, Direct direct):
    """Return the one operation of the present command on one key, in a list."""
    cdef Py_ssize_t count = conn.reader.count, i
    cdef list operation
    if count == 2:
        return direct.bare
    operation = [direct.operation] * (count - 1)
    for i in range(2, count):
        operation[i - 1] = _word(conn, i)
    return [operation]


cdef inline Register _state_at_once(RespConnection conn, Direct direct, bytes key):
    """Return the state of a key if the command only reads it, and needs no request for that; else None."""
    return conn.handler.state_at_once(key) if direct.reads and conn.atomic else None


cdef object _read_state(RespConnection conn, Direct direct, bytes key, Register state):
    """Count a read of *state* as a request that has ended, and return its reply."""
    cdef uint64_t now = conn.handler.timestamp()
    conn.begin_request()
    conn.handler.count_read(conn, key, state)
    conn.settle()
    conn.time = max(conn.time, now)
    if direct.plain == PLAIN_GET and not state.collection:
        return state.value
    operations = _operations(conn, direct) if direct.form == SINGLE else direct.bare
    reply = apply(value_in(state, time_to_ms(now)), operations[0])
    return reply if direct.shape is None else direct.shape(reply, _words(conn), conn.protocol)


cdef object _admit_single(RespConnection conn, Direct direct, bytes key):
    """Admit the present command as `Gate.admit` does."""
    cdef Py_ssize_t size = 0, i
    if direct.is_unlimited:
        return None
    if direct.reads:
        return conn.gate.admit(key, 1, 0, 0)
    for i in range(1, conn.reader.count):
        size += conn.reader.args[i].size
    return conn.gate.admit(key, 0, 1, size)


# ---- several keys


@cython.final
cdef class MultiKeyCommand(Composite):
    """One command on several keys: one request for each key, and one reply."""

    cdef Direct direct
    cdef bint atomic
    cdef list keys
    cdef list values                # of MSET its arguments, of MGET what it has found
    cdef Py_ssize_t size            # bytes that MGET has found
    cdef Py_ssize_t total           # of `SUM`
    cdef bytearray marks            # per key its `Hold`
    cdef Py_ssize_t next            # the first key whose request is not sent


cdef int _begin_multi_key(RespConnection conn, Direct direct) except -1:
    cdef MultiKeyCommand batch = MultiKeyCommand.__new__(MultiKeyCommand)
    cdef Py_ssize_t count = conn.reader.count, i
    cdef dict last = {}
    if direct.reads:
        batch.keys = [_key_at(conn, i) for i in range(1, count)]
        batch.values = [None] * (count - 1)
    else:                                   # if a key is written or deleted twice, only the last time counts
        for i in range(1, count):
            if direct.form != PAIRS:
                last[_key_at(conn, i)] = None
            elif i % 2:
                last[_key_at(conn, i)] = _word(conn, i + 1)
        batch.keys, batch.values = list(last), list(last.values())
    batch.direct, batch.atomic = direct, conn.atomic
    if conn.gate is not None and (refusal := _admit_batch(conn, batch)) is not None:
        return _say(conn, _refusal(refusal))
    batch.left = len(batch.keys)
    batch.requests = [None] * batch.left
    batch.marks = bytearray(batch.left)
    batch.slot = _take_slot(conn, BATCH)
    _keep(conn, batch.slot, batch)
    conn.batch = batch
    return HANDLED


cdef object _admit_batch(RespConnection conn, MultiKeyCommand batch):
    """Admit all keys of a command, or none."""
    if batch.direct.is_unlimited:
        return None
    if batch.direct.reads:
        return conn.gate.admit_all([(key, 1, 0, 0) for key in batch.keys])
    return conn.gate.admit_all([(key, 0, 1, len(key) + len(value)) for key, value in zip(batch.keys, batch.values)])


cdef inline bint _may_have_rivals(RespConnection conn, MultiKeyCommand batch) noexcept:
    """Whether a request that is in flight may have the next key of a command.

    A command that writes has each key once. If it is the oldest command, all marks are its own, and stand for other
    keys. Waiting for them would cost an fsync whenever two keys share a bucket, which is after about 40 keys.
    """
    return batch.direct.reads or not conn.in_turn(batch.slot)


cdef bint _continue_batch(RespConnection conn) except -1:
    """Send the present `MultiKeyCommand`'s requests within the connection's limits; return whether all are sent."""
    cdef MultiKeyCommand batch = conn.batch
    cdef Direct direct = batch.direct
    cdef Py_ssize_t i
    cdef KeyRequest request
    cdef Register state
    cdef bytes key
    cdef Hold hold
    while batch.next < len(batch.keys):
        if batch.size > _VALUES_MAX:        # the command has failed, so the other keys are not read
            batch.left -= len(batch.keys) - batch.next
            conn.batch = None
            if not batch.left:
                _finish_batch(conn, batch)
            return True
        i = batch.next
        key = batch.keys[i]
        if not conn._may_send() or (_may_have_rivals(conn, batch) and _must_wait(conn, key, direct.reads)):
            return False
        batch.next += 1
        state = _state_at_once(conn, direct, key)
        if state is not None:
            _on_batch_reply(conn, batch.slot | <uint64_t>i << INDEX_SHIFT, _read_state(conn, direct, key, state))
            continue
        operations = [[direct.operation, batch.values[i]]] if direct.form == PAIRS else direct.bare
        request = batch.requests[i] = _request(key, operations, batch.atomic, direct.reads)
        hold = _send(conn, batch.slot | <uint64_t>i << INDEX_SHIFT, request)
        if hold != HOLDS_NOTHING and batch.requests[i] is request:
            batch.marks[i] = <uint8_t>hold
            _mark(conn, key, hold)
    conn.batch = None
    return True


cdef int _on_batch_reply(RespConnection conn, uint64_t id, object reply) except -1:
    """Take the reply for one key. After the last one, finish the command."""
    cdef MultiKeyCommand batch = conn.objects[id & SLOT_MASK]
    cdef Py_ssize_t i = <Py_ssize_t>(id >> INDEX_SHIFT)
    if isinstance(reply, bytes):
        if batch.size <= _VALUES_MAX:
            batch.size += PyBytes_GET_SIZE(reply)
            conn.ready_bytes += PyBytes_GET_SIZE(reply)
            batch.values[i] = reply
    elif isinstance(reply, int):
        batch.total += <Py_ssize_t>reply
    elif isinstance(reply, str) and (<str>reply).startswith("-") and not (<str>reply).startswith("-WRONGTYPE"):
        batch.error = batch.error or f"{reply}\r\n".encode()        # for MGET a collection is no value
        batch.failed += 1
    batch.requests[i] = None
    cdef uint8_t hold = batch.marks[i]
    _unmark(conn, _mark_of(batch.keys[i], <Hold>hold))
    batch.left -= 1
    return 0 if batch.left else _finish_batch(conn, batch)


cdef int _finish_batch(RespConnection conn, MultiKeyCommand batch) except -1:
    cdef Py_ssize_t count = len(batch.keys)
    cdef bytes error = batch.error
    conn.ready_bytes -= batch.size
    if error is None and batch.size > _VALUES_MAX:
        error = b"-ERR the values must have at most %d bytes together\r\n" % _VALUES_MAX
    if error is None:
        form = batch.direct.form
        return _finish(conn, batch.slot, "OK" if form == PAIRS else batch.values if form == VALUES else batch.total)
    if count > 1 and not batch.direct.reads:
        error = b"%b (done for %d of %d keys)\r\n" % (error[:len(error) - 2], count - batch.failed, count)
    return _finish_line(conn, batch.slot, error)
