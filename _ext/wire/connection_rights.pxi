# Part of connection.pyx: checks each request against its row in the table of operations, `dynafast.protocol.Op`.
#
# The table is copied into C at import, so a new row needs no compiling. An operation without a row is refused.

from dynafast.protocol import ATOMIC_PREFIX, DATABASE_PREFIX, Scope
from dynafast.protocol import Op as Table
from dynafast.protocol.tables import DENIED, ends_before_id, is_in_shard

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.string cimport memchr, memcmp

from dynafast._ext.codec cimport TEXT, read_bytes, read_expect, read_item, read_null
from dynafast._ext.keys cimport item_begins_with, name_offset

cdef enum:
    OP_COUNT = 256                  # the numbers of operations are below this
    TABLE_ID_SIZE = 12              # between the first two slashes in the key of a DynamoDB table

cdef struct Rule:
    int roles                       # a bit for each `Role` that may send the request
    int right                       # the lowest level that may
    uint64_t length                 # of the message, with op and id
    bint needs_all_keys             # a token with a prefix may not send it
    int key_index                   # of the field that must have the token's prefix; -1: none
    bint key_is_optional
    const char *malformed           # the error message for a request of another form; points into `_MESSAGES`

cdef Rule[OP_COUNT] _RULES          # by number; all zero for a number without a row
cdef list _MESSAGES = []
cdef bytes _DATABASE = DATABASE_PREFIX
cdef bytes _DENIED = DENIED.encode()


cdef int _add_rule(op) except -1:
    if not 0 <= op < OP_COUNT:
        raise ValueError(f"the number of {op.name} must be below {OP_COUNT}")
    cdef Rule *rule = &_RULES[<int>op]
    cdef bytes malformed = f"{op.name} must be {op.form}".encode()
    for role in op.roles:
        rule.roles |= 1 << _ROLE_NAMES.index(role.name.lower())
    rule.right = op.right
    rule.length = 2 + len(op.fields)
    rule.needs_all_keys = op.scope is Scope.ALL_KEYS
    rule.key_is_optional = op.scope is Scope.KEY_OR_NULL
    rule.key_index = op.fields.index("key") if rule.key_is_optional or op.scope is Scope.KEY else -1
    rule.malformed = malformed
    _MESSAGES.append(malformed)
    return 0


for _op in Table:
    _add_rule(_op)


cdef inline bint _permits(Connection conn, uint64_t op, uint64_t length, Cursor c, Problem *why) except -1:
    """Whether the caller may send this request, a message of *length* elements. *c* is at its first field."""
    if conn.level == 0:
        return _reject(why, b"unauthenticated", b"no valid token: it is missing, expired or revoked")
    if op >= OP_COUNT or not _RULES[op].roles & 1 << conn.role_code:
        return _reject(why, b"unknown-op", b"no such operation for this role")
    if conn.level < _RULES[op].right and not (op == CHANGE and _is_atomic_get(c)):
        if _RULES[op].right == MAY_WRITE:
            return _reject(why, b"forbidden", b"the token does not allow this request: it needs --may write")
        return _reject(why, b"forbidden", b"the token does not allow this request: it needs --may admin")
    if length != _RULES[op].length:
        return _malformed(op, why)
    if conn.prefix is None:
        return True
    if not _stays_within(&_RULES[op], c, conn.prefix):
        return _reject(why, b"forbidden", b"the token is for keys with another prefix")
    if (op == CHANGE or op == GET_FOR_UPDATE) and _is_of_other_table(c, conn.prefix):
        return _reject(why, b"forbidden", _DENIED)
    return True


cdef bint _malformed(uint64_t op, Problem *why) noexcept:
    return _bad(why, _RULES[op].malformed)


cdef bint _is_atomic_get(Cursor c) noexcept:
    """Whether the fields of a CHANGE have the action ``get``."""
    cdef const uint8_t *key
    cdef Py_ssize_t size
    cdef uint64_t length
    if not read_bytes(&c, &key, &size) or not read_expect(&c, TEXT, &length):
        return False
    return length == 3 and c.end - c.at >= 3 and memcmp(c.at, b"get", 3) == 0


cdef bint _stays_within(const Rule *rule, Cursor c, bytes prefix) except -1:
    """Whether a request reaches only keys with *prefix*.

    A key that cannot be read here is refused: it may be another encoding of a forbidden key. The message is then
    encoded canonically, and checked again.
    """
    cdef const uint8_t *key
    cdef Py_ssize_t size
    if rule.key_index < 0:
        return not rule.needs_all_keys
    try:
        for _ in range(rule.key_index):
            read_item(&c)
    except ValueError:
        return False
    if read_null(&c):
        return rule.key_is_optional
    return read_bytes(&c, &key, &size) and _has_prefix(key, size, prefix)


cdef bint _is_of_other_table(Cursor c, bytes prefix) except -1:
    """Whether the atomic key at *c*, which has a token's *prefix*, belongs to a table whose name has not."""
    cdef const uint8_t *key
    cdef const uint8_t *slash
    cdef Py_ssize_t size
    if not read_bytes(&c, &key, &size):
        return False

    # Hardly any other key has two slashes at this distance, so only those of tables cost a call of Python.
    slash = <const uint8_t *>memchr(key, ord("/"), size)
    if slash == NULL or key + size - slash <= TABLE_ID_SIZE + 1 or slash[TABLE_ID_SIZE + 1] != ord("/"):
        return False
    if memchr(PyBytes_AS_STRING(prefix), ord("/"), PyBytes_GET_SIZE(prefix)) == NULL:
        return False
    return bool(ends_before_id(prefix) and is_in_shard(ATOMIC_PREFIX + key[:size]))


cdef bint _has_prefix(const uint8_t *key, Py_ssize_t size, bytes prefix) noexcept:
    """Whether a key begins with *prefix*, also as an item or in a Redis database."""
    cdef Py_ssize_t length = PyBytes_GET_SIZE(prefix), skipped = PyBytes_GET_SIZE(_DATABASE) + 1
    if name_offset(key, size):
        return item_begins_with(key, size, prefix)
    if size > skipped and memcmp(key, PyBytes_AS_STRING(_DATABASE), skipped - 1) == 0:
        key += skipped
        size -= skipped
    return size >= length and memcmp(key, PyBytes_AS_STRING(prefix), length) == 0
