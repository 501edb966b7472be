# Part of resp.pyx: the commands that need no Python code at the client's node. Each is one operation on one key, or the
# same operation on each of several keys. The command table names them. Malformed ones are left to it, for the error.

from dynafast.protocol.limits import KEY_MAX, RECORD_MAX
from dynafast.protocol import ATOMIC_PREFIX, RESERVED_PREFIX

from dynafast._ext.data.values cimport WORDS_LIMIT

cdef enum:
    PLACES = 256                    # of the hash table of direct commands
    NAME_MAX = 8                    # commands with longer names are rare
    SINGLE_WORDS_MAX = 16           # so are those on one key with more words, whose memory a `Procedure` counts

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
    cdef bytes operation
    cdef list bare                  # the operations of a key if there are no arguments
    cdef Py_ssize_t least, most     # words
    cdef int form
    cdef bint reads, lww
    cdef bint is_unlimited
    cdef int plain                  # the `Kind` for its shortest form on a last-write-wins key; FREE: it has none


cdef uint64_t[PLACES] _codes        # of the names in `_DIRECT`; 0: the place is free
cdef list _DIRECT = [None] * PLACES


cdef inline uint64_t _code(const uint8_t *name, Py_ssize_t size) noexcept:
    """Return the letters of a name, in lower case, as a number; 0 if it is too long."""
    cdef uint64_t code = 0
    cdef Py_ssize_t i
    if size <= NAME_MAX:
        for i in range(size):
            code = code << 8 | name[i] | 0x20
    return code


cdef inline uint8_t _place(uint64_t code) noexcept:
    """Return the place that has a code, or else a free one."""
    cdef uint8_t place = <uint8_t>(code * 0x9E3779B97F4A7C15u >> 56)
    while _codes[place] != code and _codes[place] != 0:
        place += 1
    return place


def run_directly(bytes name not None, Py_ssize_t arity, *, bint reads, bint lww, bytes each=None):
    """Let connections run a command without asking the node. *each*: its operation on each of several keys."""
    cdef Direct direct = Direct()
    cdef uint64_t code = _code(name, len(name))
    if code == 0 or _DIRECT.count(None) < PLACES // 2:
        return                              # the node runs it
    direct.operation, direct.reads, direct.lww = each or name, reads, lww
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
    cdef Direct direct = <Direct>_DIRECT[_place(_code(args[0].at, args[0].size))]
    if direct is None or not (direct.least <= count <= direct.most and (conn.atomic or direct.lww)):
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
    cdef Py_ssize_t count = conn.reader.count, slot, i
    cdef bytes key = _key_at(conn, 1)
    cdef int kind = direct.plain if direct.plain != FREE and not conn.atomic and count == direct.least else ONE_KEY
    cdef list operations = direct.bare, operation
    cdef KeyRequest request
    cdef Hold hold
    if _must_wait(conn, key, direct.reads):
        return MUST_WAIT
    if conn.gate is not None and (refusal := _admit_single(conn, direct, key)) is not None:
        return _say(conn, _refusal(refusal))
    slot = _take_slot(conn, kind)
    if kind == PLAIN_GET:                   # these two are a get and a put as they are, and need no `KeyRequest`
        hold = _send_get(conn, slot, key)
    elif kind == PLAIN_SET:
        hold = _send_put(conn, slot, key, _word(conn, 2), None, 0, overwrite=True, touch=False)
    else:
        if count > 2:
            operation = [direct.operation] * (count - 1)
            for i in range(2, count):
                operation[i - 1] = _word(conn, i)
            operations = [operation]
        request = _request(key, operations, conn.atomic, direct.reads)
        _keep(conn, slot, request)
        hold = _send(conn, slot, request)
    if hold != HOLDS_NOTHING and conn.kinds[slot] == kind:      # else it has its reply already
        conn.buckets[slot] = _mark(conn, key, hold)
    return HANDLED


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
