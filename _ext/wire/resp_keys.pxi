# Part of resp.pyx: runs operations on one key, of either kind. Only this file knows how the two differ.
#
# The operations on an atomic key travel to its coordinator as one change. Those on a last-write-wins key run here:
# between a get and a put that no concurrent write may precede, or for SET without the get.

from dynafast.text.advice import lacks_own_replica
from dynafast.protocol.limits import TTL_MAX_MS
from dynafast.protocol import is_uint

from libc.string cimport memset

from dynafast._ext.clock cimport time_to_ms
from dynafast._ext.codec cimport ARRAY, decode_item, put_head, read_bytes, read_expect, read_null, read_uint, store_be
from dynafast._ext.data.change cimport RUN, Change
from dynafast._ext.data.values cimport Value, apply, is_blind, value_of
from dynafast._ext.wire.connection cimport DEFAULT_TIMEOUT_MS, ERROR, FOUND, OK, Options

cdef enum:
    RETRIES_MAX = 100               # of a request, after others have written the key
    CAN_TOUCH = 8                   # a flag in the receipt of a get: a touch can extend all that it has found

cdef int64_t _TTL_MAX_MS = TTL_MAX_MS

TRIES_MAX = RETRIES_MAX
BEATEN = f"-OVERLOADED concurrent writes changed the key {TRIES_MAX} times: nothing was done"
ALTERNATIVE = "use the port of 'dynafast serve --redis', or database 1 of this port (SELECT 1)"


@cython.final
@cython.no_gc                       # nothing that it refers to can refer to it
@cython.freelist(256)
cdef class KeyRequest:
    """Operations on one key that are in flight."""

    cdef bytes key
    cdef list operations
    cdef object version             # as in `dynafast.core.redis.steps.Part`
    cdef bint atomic
    cdef bint reads                 # the operations change nothing
    cdef bint writing               # a write was sent, whose outcome may be unknown after an error
    cdef bint overwrite             # last write wins: the write replaces concurrent ones too
    cdef bint can_touch             # last write wins: a change of the TTL needs no new version
    cdef list replies               # last write wins: of the operations, once they have run
    cdef int retries


cdef inline KeyRequest _request(bytes key, list operations, bint atomic, bint reads):
    cdef KeyRequest request = KeyRequest.__new__(KeyRequest)
    request.key, request.operations, request.atomic, request.reads = key, operations, atomic, reads
    return request


cdef Hold _send(RespConnection conn, uint64_t id, KeyRequest request) except RAISED:
    """Begin a request, which ends in `_respond` or `_fail`. Return which later ones must wait for it."""
    cdef Value value
    cdef bint blind
    if request.atomic:
        _send_change(conn, id, request)
        return HOLDS_ALL
    if request.reads:
        return _send_get(conn, id, request.key)
    operation = request.operations[0]
    try:
        blind = is_blind(operation)
    except RequestError as error:
        return _respond_at_once(conn, id, [error.reply])
    request.overwrite = blind or operation[0] == b"DEL"
    if blind:
        value = _run_operations(conn, request, None, 0)
        if value.data is not None:
            return _send_value(conn, id, request, value, None)
        if not value.written:
            return _respond_at_once(conn, id, request.replies)
        request.operations = None           # the expiry is in the past: delete whatever is there
    elif operation[0] == b"SET":
        return _respond_at_once(conn, id, [f"-ERR SET with NX, XX, GET or KEEPTTL needs atomic keys: {ALTERNATIVE}"])
    _send_get(conn, id, request.key)
    return HOLDS_ALL


cdef Hold _respond_at_once(RespConnection conn, uint64_t id, list replies) except RAISED:
    _respond(conn, id, replies, 0)
    return HOLDS_NOTHING


cdef int _send_change(RespConnection conn, uint64_t id, KeyRequest request) except -1:
    # The change has no timestamp, so this node becomes its sender, and retries it if need be.
    cdef Change change = Change.__new__(Change)
    cdef uint8_t[16] write_id
    change.action = RUN
    change.argument = request.operations
    if request.version is not None:
        change.bound, change.version = True, request.version
    if not request.reads:
        request.writing = True
        _new_write_id(conn, write_id)
        change._take_id(write_id)
    conn.begin_request()
    return conn.handler.change(conn, id, request.key, change)


cdef inline void _new_write_id(RespConnection conn, uint8_t *id) noexcept:
    """Make a unique write id: the first half is the connection's random number, and the second half counts."""
    conn.writes += 1
    store_be(id, conn.number, 8)
    store_be(id + 8, conn.writes, 8)


cdef inline void _default_options(RespConnection conn, Options *options) noexcept:
    memset(options, 0, sizeof(Options))
    options.timeout_ms = DEFAULT_TIMEOUT_MS
    options.newest = True                   # only gets look at this
    options.time = conn.time


cdef inline Hold _send_get(RespConnection conn, uint64_t id, bytes key) except RAISED:
    """Even a get that has begun may later ask a spare replica or a fallback, or start again for lack of memory."""
    cdef Options options
    _default_options(conn, &options)
    conn.begin_request()
    return HOLDS_ALL if conn.handler.get(conn, id, key, &options) else HOLDS_WRITES


cdef inline Hold _send_put(
    RespConnection conn, uint64_t id, bytes key, bytes data, bytes context, uint64_t ttl_ms, bint overwrite, bint touch
) except RAISED:
    """Without *overwrite*, the command is one that changes only the TTL, or deletes by a TTL in the past."""
    cdef Options options
    cdef uint8_t[16] write_id
    _default_options(conn, &options)
    options.overwrite, options.only, options.touch, options.ttl_ms = overwrite, not overwrite, touch, ttl_ms
    _new_write_id(conn, write_id)
    conn.begin_request()
    return HOLDS_ALL if conn.handler.put(conn, id, key, data, context, write_id, &options) else HOLDS_NOTHING


cdef Hold _send_value(RespConnection conn, uint64_t id, KeyRequest request, Value value, bytes context) except RAISED:
    cdef int64_t ttl_ms = min(max(1, value.end - value.now), _TTL_MAX_MS) if value.end else 0
    cdef bint touch = request.can_touch and not request.overwrite and value.data is not None
    request.writing = True
    return _send_put(conn, id, request.key, value.data, context, <uint64_t>ttl_ms, request.overwrite, touch)


cdef Value _run_operations(RespConnection conn, KeyRequest request, bytes data, uint64_t expiry):
    """Run the operations on the value of a last-write-wins key, and keep their replies."""
    cdef Value value = value_of(data, time_to_ms(expiry), time_to_ms(conn.handler.timestamp()), False)
    request.replies = [apply(value, operation) for operation in request.operations]
    return value


# ---- responses


cdef inline KeyRequest _request_of(RespConnection conn, uint64_t id):
    """Return the request with an id; None for a plain GET or SET, and for a step that is not about a key."""
    cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
    if conn.kinds[slot] == ONE_KEY:
        return conn.objects[slot]
    if conn.kinds[slot] > ONE_KEY:
        return (<Composite>conn.objects[slot]).requests[id >> INDEX_SHIFT]
    return None


cdef int _on_found(
    RespConnection conn, uint64_t id, const uint8_t *data, Py_ssize_t size, uint64_t expiry, bytes context,
    uint64_t flags,
) except -1:
    """Take the newest version that a get has found, and its receipt's *flags*. *size* is -1 if there is no value."""
    cdef KeyRequest request = _request_of(conn, id)
    cdef Value value
    cdef Buffer out
    conn.settle()
    if request is None:
        out = _open(conn, id & SLOT_MASK)
        if size < 0:
            _put_null(out, conn.protocol)
        else:
            _put_bulk(out, data, size)
        return _close(conn, id & SLOT_MASK, out)
    if request.operations is None:
        value = value_of(None, 0, 0, False)
    else:
        found = None if size < 0 else PyBytes_FromStringAndSize(<const char *>data, size)
        if request.operations[0][0] == b"GET":
            return _respond(conn, id, [found], 0)
        value = _run_operations(conn, request, found, expiry)
    request.can_touch = flags & CAN_TOUCH != 0
    # A delete is written even if it has found nothing, since another node may have a value.
    if value.written or request.overwrite:
        _send_value(conn, id, request, value, context)
        return 0
    return _respond(conn, id, request.replies, 0)


cdef int _on_found_with_receipt(RespConnection conn, uint64_t id, Outcome outcome) except -1:
    """Take the result of a get as if it were relayed, since only its receipt says how to write next."""
    cdef Buffer response = Buffer()
    cdef Cursor fields
    outcome.fields(response)
    fields.at, fields.end = response.data, response.data + response.size
    return _on_relayed_value(conn, id, &fields)


cdef int _on_written(RespConnection conn, uint64_t id) except -1:
    cdef KeyRequest request = _request_of(conn, id)
    conn.settle()
    if request is None:
        return _finish_line(conn, id & SLOT_MASK, b"+OK\r\n")
    return _respond(conn, id, request.replies, 0)


cdef int _on_error(RespConnection conn, uint64_t id, str code, str message, dict details) except -1:
    cdef KeyRequest request = _request_of(conn, id)
    if request is None:
        return _fail(conn, id, code, message, details, conn.kinds[id & SLOT_MASK] == PLAIN_SET)
    if code == "conflict" and request.version is not None:
        return _on_conflict(conn, id)
    has_only_fallbacks = code == "unavailable" and lacks_own_replica(details)
    if has_only_fallbacks and request.overwrite:
        conn.begin_request()                # `_on_found` settles a request, and so does the caller
        return _on_found(conn, id, NULL, -1, 0, None, flags=0)
    if code == "conflict" and not request.atomic:   # nothing was done
        request.retries += 1
        request.writing = False
        if request.retries < RETRIES_MAX and request.operations is not None:
            _send(conn, id, request)
            return 0
        return _respond(conn, id, [BEATEN], 0)
    return _fail(conn, id, code, message, details, request.writing)


cdef int _on_relayed(RespConnection conn, uint64_t id, int op, uint64_t fields, Cursor *rest) except -1:
    """Take the response of another coordinator. Raises ValueError if it is malformed."""
    cdef Buffer item
    cdef uint64_t time = 0
    if op == FOUND:
        return _on_relayed_value(conn, id, rest)
    if op == OK or op == ERROR:
        item = Buffer()
        put_head(item, ARRAY, fields - 2)
        put_raw(item, rest.at, rest.end - rest.at)
        response = decode_item(item.data, item.size)
        if op == OK:                        # of a change
            if len(response) != 1 or not _is_result_of_run(response[0]):
                raise ValueError("the result of a change must be [replies, version, end, time]")
            conn.reply(id, response[0])
            return 0
        code, message, details = response
        if not (isinstance(code, str) and isinstance(message, str) and isinstance(details, dict)):
            raise ValueError("an ERROR must be [11, id, code, message, details]")
        _on_error(conn, id, code, message, details)
        return conn.settle()
    if not read_expect(rest, ARRAY, &time) or time != 3:
        raise ValueError("a WRITTEN must begin with a dot")
    if not (read_uint(rest, &time) and read_uint(rest, &time) and read_uint(rest, &time)):
        raise ValueError("a dot must be three integers")
    conn.time = max(conn.time, time)
    return _on_written(conn, id)


cdef bint _is_result_of_run(object result) except -1:
    if type(result) is not list or len(result) != 4:
        return False
    return type(result[0]) is list and is_uint(result[1]) and is_uint(result[3])


cdef int _on_relayed_value(RespConnection conn, uint64_t id, Cursor *c) except -1:
    """Take the newest version from a FOUND of another coordinator, which has it alone."""
    cdef uint64_t count = 0, fields = 0, number = 0, time = 0, end = 0, flags = 0, j
    cdef const uint8_t *value = NULL
    cdef const uint8_t *sealed = NULL
    cdef Py_ssize_t size = -1, sealed_size = 0
    if not read_expect(c, ARRAY, &count) or count > 1:
        raise ValueError("a FOUND must have only the newest version")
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
        if j == 5:
            flags = number
    if not read_uint(c, &time):
        raise ValueError("a FOUND must have a time")
    conn.time = max(conn.time, time)
    return _on_found(
        conn, id, value, size, end,
        None if sealed == NULL else PyBytes_FromStringAndSize(<const char *>sealed, sealed_size),
        flags,
    )


cdef int _respond(RespConnection conn, uint64_t id, list replies, uint64_t version) except -1:
    """Hand the replies of a request's operations to its command. Returns 0."""
    cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
    if conn.kinds[slot] == STEPS:
        _on_step_response(conn, id, (replies, version))
    elif not replies:
        raise ValueError("a change must have a reply for each operation")
    elif conn.kinds[slot] == BATCH:
        _on_batch_reply(conn, id, replies[0])
    else:
        _finish(conn, slot, replies[0])
    return 0


cdef int _fail(RespConnection conn, uint64_t id, str code, str message, dict details, bint writing) except -1:
    """Hand the error of a request to its command."""
    cdef Py_ssize_t slot = <Py_ssize_t>(id & SLOT_MASK)
    cdef Composite command
    if conn.kinds[slot] <= ONE_KEY:
        return _finish_line(conn, slot, _error_line(code, message, details, writing))
    command = conn.objects[slot]
    command.error = command.error or _error_line(code, message, details, writing or command.writing)
    command.failed += 1
    return _on_batch_reply(conn, id, None) if conn.kinds[slot] == BATCH else _on_step_response(conn, id, None)


cdef class Composite:
    """A command with several requests."""

    cdef Py_ssize_t slot
    cdef list requests              # the `KeyRequest`s in flight, by their number
    cdef Py_ssize_t left            # requests without a response
    cdef Py_ssize_t failed
    cdef bytes error                # the first one
    cdef bint writing               # whether another request than the failed one may have written
