# Part of connection.pyx: parses the frequent requests straight from the received bytes, and passes them to the handler.
#
# The cursor is at the first field, and the request has passed `_permits`. A parser returns False, with the reason in
# *why*, if the request is malformed or not in the usual encoding.

from dynafast.protocol.limits import KEY_MAX, RANGE_MAX, RANGE_MAX_COUNT, VALUE_MAX

from dynafast._ext.codec cimport load_be, read_bool, read_bytes, read_null, read_uint
from dynafast._ext.keys cimport item_start

cdef enum:
    ID_SIZE = 16                    # of a write id
    NODE_ID_SIZE = 8
    CONTEXT_MAX = 1024 * 1024

cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _VALUE_MAX = VALUE_MAX
cdef int _RANGE_MAX = RANGE_MAX
cdef int _RANGE_MAX_COUNT = RANGE_MAX_COUNT


cdef bint _read_key(Cursor *c, const uint8_t **key, Py_ssize_t *size, Problem *why) noexcept:
    if not read_bytes(c, key, size):
        return _bad(why, b"the key must be a byte string")
    if size[0] == 0:
        return _bad(why, b"the key must not be empty")
    if size[0] > _KEY_MAX:
        return _reject(why, b"too-large", b"the key must have at most 4096 bytes")
    return True


cdef bint _parse_get(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef Options options
    if not _read_key(c, &key, &size, why) or not _read_options(c, GET, &options, NULL, why):
        return False
    options.timeout_ms = _admit_within(conn, id, options.timeout_ms)
    if options.timeout_ms:
        conn.handler.get(conn, id, _copy(key, size), &options)
    return True


cdef bint _parse_put(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef const uint8_t *value = NULL
    cdef const uint8_t *context = NULL
    cdef const uint8_t *write_id
    cdef Py_ssize_t key_size, size = 0, context_size = 0, id_size
    cdef Options options
    cdef Cursor more = Cursor(NULL, NULL)
    if not _read_key(c, &key, &key_size, why):
        return False
    if not read_null(c) and not read_bytes(c, &value, &size):
        return _bad(why, b"the value must be a byte string, or null to delete")
    if not _check_value_size(size, why):
        return False
    if not read_null(c) and not read_bytes(c, &context, &context_size):
        return _bad(why, b"the context must be a byte string or null")
    if context_size > CONTEXT_MAX:
        return _reject(why, b"bad-context", b"invalid context: it is too long")
    if not read_bytes(c, &write_id, &id_size) or id_size != ID_SIZE:
        return _bad(why, b"the write id must be a byte string of 16 bytes")
    if not _read_options(c, PUT, &options, &more, why):
        return False
    if value == NULL and context == NULL and not options.overwrite:
        return _bad(why, b"a delete needs the context of a get")
    if options.touch and (value == NULL or context == NULL):
        return _bad(why, b"option touch needs the value and the context of a get")
    if more.at != NULL:
        return _parse_page(
            conn, id, _copy(key, key_size), _copy_or_none(value, size), _copy_or_none(context, context_size),
            write_id, &options, &more, why,
        )
    options.timeout_ms = _admit_within(conn, id, options.timeout_ms)
    if options.timeout_ms:
        conn.handler.put(
            conn, id, _copy(key, key_size), _copy_or_none(value, size), _copy_or_none(context, context_size),
            write_id, &options,
        )
    return True


cdef inline bytes _copy_or_none(const uint8_t *data, Py_ssize_t size):
    return None if data == NULL else _copy(data, size)


cdef bint _parse_fetch(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef uint64_t digest = 0
    cdef bint has_digest
    if not _read_key(c, &key, &size, why):
        return False
    has_digest = read_uint(c, &digest)
    if (not has_digest and not read_null(c)) or c.at != c.end:
        return _bad(why, b"FETCH must be [16, id, key, digest or null]")
    if _admit(conn, id):
        conn.handler.fetch(conn, id, key, size, has_digest, digest)
    return True


cdef bint _parse_store(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef const uint8_t *target = NULL
    cdef Py_ssize_t target_size = NODE_ID_SIZE
    cdef int flags
    cdef uint64_t epoch = 0
    if not _read_key(c, &key, &size, why):
        return False
    if (
        not (read_null(c) or read_bytes(c, &target, &target_size)) or target_size != NODE_ID_SIZE
        or not _read_small(c, 0, REPORT | DURABLE | REPAIR, &flags) or not read_uint(c, &epoch)
    ):
        return _bad(why, b"STORE must be [17, id, key, target or null, flags, round, record]")
    if _admit(conn, id):
        conn.handler.store(
            conn, id, key, size, 0 if target == NULL else load_be(target, NODE_ID_SIZE), flags, epoch,
            _copy(c.at, c.end - c.at), replaced=0,
        )
    return True


cdef bint _parse_replace(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef int flags
    cdef uint64_t digest = 0, epoch = 0
    if not _read_key(c, &key, &size, why):
        return False
    if not (read_uint(c, &digest) and _read_small(c, 0, REPORT | DURABLE, &flags) and read_uint(c, &epoch)):
        return _bad(why, b"REPLACE must be [53, id, key, digest, flags, round, record]")
    if _admit(conn, id):
        conn.handler.store(conn, id, key, size, 0, flags, epoch, _copy(c.at, c.end - c.at), replaced=digest)
    return True


cdef inline bint _check_value_size(Py_ssize_t size, Problem *why) noexcept:
    if size > _VALUE_MAX:
        return _reject(why, b"too-large", b"the value must have at most 8388608 bytes")
    return True


cdef bint _parse_change(Connection conn, Cursor *c, int op, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef Change change = Change.__new__(Change)
    if not _read_key(c, &key, &size, why):
        return False
    why.code = b"bad-request"
    if not (change.read(c, &why.text) if op == CHANGE else change.read_for_update(c, &why.text)):
        return False
    if type(change.argument) is bytes and not _check_value_size(change.size(), why):
        return False
    change.timeout_ms = _admit_within(conn, id, change.timeout_ms or DEFAULT_TIMEOUT_MS)
    if change.timeout_ms:
        conn.handler.change(conn, id, _copy(key, size), change)
    return True


cdef bint _parse_ballot(Connection conn, Cursor *c, int op, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef uint64_t epoch, ballot = 0
    if not _read_key(c, &key, &size, why):
        return False
    if not read_uint(c, &epoch) or (op != ACCEPT and not read_uint(c, &ballot)) or (op == PREPARE and c.at != c.end):
        return _malformed(op, why)
    if _admit(conn, id):
        if op == PREPARE:
            conn.handler.prepare(conn, id, _copy(key, size), epoch, ballot)
        elif op == ACCEPT:
            conn.handler.accept(conn, id, _copy(key, size), epoch, _copy(c.at, c.end - c.at))
        else:
            conn.handler.propose(conn, id, _copy(key, size), epoch, ballot, _copy(c.at, c.end - c.at))
    return True


cdef bint _parse_range(Connection conn, Cursor *body, int op, uint64_t id) except -1:
    """Unlike the other parsers, decode the whole message: a relay passes the options on as they are."""
    cdef list message
    try:
        message = decode_item(body.at, body.end - body.at)
    except ValueError:
        return False
    if _admit_within(conn, id, _timeout_of(message)):
        conn.handler.read_range(conn, id, op, message[2], message[3])
    return True


cdef bint _parse_slice(Connection conn, Cursor *c, uint64_t id, Problem *why) except -1:
    cdef const uint8_t *key
    cdef const uint8_t *start
    cdef const uint8_t *stop = NULL
    cdef Py_ssize_t key_size, start_size, stop_size = 0
    cdef int limit, size
    cdef SliceFields fields
    cdef bytes stored
    if not (
        read_bytes(c, &key, &key_size)
        and read_bytes(c, &start, &start_size)
        and (read_null(c) or read_bytes(c, &stop, &stop_size))
        and read_bool(c, &fields.reverse)
        and _read_small(c, 1, _RANGE_MAX_COUNT, &limit)
        and _read_small(c, 1, _RANGE_MAX, &size)
    ):
        return _bad_slice(why)
    fields.limit = limit
    fields.size = size
    fields.digest = 0
    fields.has_digest = read_uint(c, &fields.digest)
    if (not fields.has_digest and not read_null(c)) or c.at != c.end:
        return _bad_slice(why)
    # The key must be that of the item with the empty name.
    stored = _copy(key, key_size)
    if not 0 < item_start(stored) == key_size:
        return _bad_slice(why)
    if _admit(conn, id):
        conn.handler.read_slice(
            conn, id, stored, _copy(start, start_size), None if stop == NULL else _copy(stop, stop_size), &fields
        )
    return True


cdef bint _bad_slice(Problem *why) noexcept:
    return _bad(why, b"SLICE must be [key, start, stop or null, reverse, limit, bytes, digest or null]")
