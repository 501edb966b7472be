# Part of connection.pyx: parses the options of GET and PUT (docs/reference/protocol.md, "Requests").

from dynafast.protocol.limits import SEATS_MAX_COUNT, TIMEOUT_DEFAULT_MS, TIMEOUT_MAX_MS, TTL_MAX_MS

from libc.string cimport memcmp, memset, strlen

from dynafast._ext.codec cimport MAP, TEXT, read_bool, read_expect, read_null, read_uint

cdef int _TIMEOUT_MAX_MS = TIMEOUT_MAX_MS
cdef uint64_t _TTL_MAX_MS = TTL_MAX_MS
cdef int _SEATS_MAX = SEATS_MAX_COUNT

assert DEFAULT_TIMEOUT_MS == TIMEOUT_DEFAULT_MS, "The C constant must agree with limits.py."


cdef inline bint _is(const uint8_t *text, uint64_t size, const char *name) noexcept:
    return size == strlen(name) and memcmp(text, name, strlen(name)) == 0


cdef bint _read_small(Cursor *c, int low, int high, int *value) noexcept:
    cdef uint64_t n
    if not read_uint(c, &n) or n < <uint64_t>low or n > <uint64_t>high:
        return False
    value[0] = <int>n
    return True


cdef bint _read_quorum(Cursor *c, int *value, Problem *why) noexcept:
    return _read_small(c, 1, _SEATS_MAX, value) or _bad(why, b"options r, w, pr, pw and dw must be integers in 1..9")


cdef bint _read_option(Cursor *c, int op, Options *to, Cursor *more, Problem *why) noexcept:
    cdef uint64_t size
    cdef const uint8_t *name
    if not read_expect(c, TEXT, &size) or size > <uint64_t>(c.end - c.at):
        return _bad(why, b"option names must be text")
    name = c.at
    c.at += size
    if _is(name, size, b"timeout"):
        return _read_small(c, 1, _TIMEOUT_MAX_MS, &to.timeout_ms) or _bad(
            why, b"option timeout must be an integer in 1..60000 (milliseconds)")
    if _is(name, size, b"time"):
        return read_uint(c, &to.time) or _bad(why, b"option time must be an unsigned integer")
    if _is(name, size, b"sloppy"):
        if not read_bool(c, &to.strict):
            return _bad(why, b"option sloppy must be a boolean")
        to.strict = not to.strict
        return True
    if _is(name, size, b"repeat"):
        return read_bool(c, &to.retry) or _bad(why, b"option repeat must be a boolean")
    if op == PUT:
        return _read_put_option(c, name, size, to, more, why)
    return _read_get_option(c, name, size, to, why)


cdef bint _read_get_option(Cursor *c, const uint8_t *name, uint64_t size, Options *to, Problem *why) noexcept:
    if _is(name, size, b"r"):
        return _read_quorum(c, &to.need, why)
    if _is(name, size, b"pr"):
        return _read_quorum(c, &to.primaries, why)
    if _is(name, size, b"newest"):
        return read_bool(c, &to.newest) or _bad(why, b"option newest must be a boolean")
    return _bad(why, b"unknown option")


cdef bint _read_put_option(
    Cursor *c, const uint8_t *name, uint64_t size, Options *to, Cursor *more, Problem *why
) noexcept:
    if _is(name, size, b"w"):
        return _read_quorum(c, &to.need, why)
    if _is(name, size, b"pw"):
        return _read_quorum(c, &to.primaries, why)
    if _is(name, size, b"dw"):
        return _read_quorum(c, &to.durable, why)
    if _is(name, size, b"ttl"):
        return (read_uint(c, &to.ttl_ms) and 0 < to.ttl_ms <= _TTL_MAX_MS) or _bad(
            why, b"option ttl must be an integer in 1..3153600000000 (milliseconds)")
    if _is(name, size, b"overwrite"):
        return read_bool(c, &to.overwrite) or _bad(why, b"option overwrite must be a boolean")
    if _is(name, size, b"return"):
        return read_bool(c, &to.returns) or _bad(why, b"option return must be a boolean")
    if _is(name, size, b"only"):
        return read_bool(c, &to.only) or _bad(why, b"option only must be a boolean")
    if _is(name, size, b"touch"):
        return read_bool(c, &to.touch) or _bad(why, b"option touch must be a boolean")
    if _is(name, size, b"rank"):
        return (read_uint(c, &to.rank) and to.rank >> 63 == 0) or _bad(why, b"option rank must be a timestamp")
    if _is(name, size, b"home"):
        return _read_small(c, 1, 2, &to.home_hop) or _bad(why, b"option home must be 1 or 2")
    if _is(name, size, b"more"):
        return _read_more(c, more, why)
    return _bad(why, b"unknown option")


cdef bint _read_options(Cursor *c, int op, Options *to, Cursor *more, Problem *why) noexcept:
    """Read the last field of a GET or a PUT. If a PUT has the option ``more``, let *more* span its value."""
    cdef uint64_t pairs
    memset(to, 0, sizeof(Options))
    to.timeout_ms = DEFAULT_TIMEOUT_MS
    if not read_null(c):
        if not read_expect(c, MAP, &pairs):
            return _bad(why, b"options must be a map or null")
        for _ in range(pairs):
            if not _read_option(c, op, to, more, why):
                return False
    if c.at != c.end:
        return _malformed(op, why)
    to.sent = to.time
    if to.retry and to.time == 0 and op == PUT:
        return _bad(why, b"option repeat needs option time: when the put was first sent")
    if to.only and to.overwrite:
        return _bad(why, b"options overwrite and only are mutually exclusive")
    if to.touch and not to.only:
        return _bad(why, b"option touch needs option only")
    return True
