# Part of resp.pyx: writes replies in RESP2 or RESP3.

from dynafast.errors import RequestError, StoreError
from dynafast.protocol import meaning

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t

from dynafast._ext.codec cimport reserve
from dynafast._ext.recursion cimport Py_EnterRecursiveCall, Py_LeaveRecursiveCall

cdef enum:
    ELEMENT_OVERHEAD = 32           # memory of an element of a reply, besides its bytes

# What the methods of the node raise for a command that they refuse, or whose arguments make no sense.
cdef tuple _REFUSALS = (RequestError, StoreError, ValueError, LookupError, ArithmeticError)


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


cdef int _put_number(Buffer out, uint8_t kind, int64_t value) except -1:
    """Append *kind*, a decimal number and an end of line."""
    cdef uint8_t[24] digits
    cdef int at = 22
    cdef uint64_t rest = -<uint64_t>value if value < 0 else <uint64_t>value
    digits[22] = c"\r"
    digits[23] = c"\n"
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


cdef int _put_null(Buffer out, int protocol) except -1:
    return put_raw(out, b"_\r\n", 3) if protocol == 3 else put_raw(out, b"$-1\r\n", 5)


cdef int _put_reply(Buffer out, int protocol, item) except -1:
    """Append a `dynafast.core.redis.replies.Reply`, a `Typed`, or a dictionary as a map."""
    if item is None:
        return _put_null(out, protocol)
    if isinstance(item, bytes):
        return _put_bulk(out, PyBytes_AS_STRING(item), PyBytes_GET_SIZE(item))
    if isinstance(item, str):
        if <str>item == "OK":
            return put_raw(out, b"+OK\r\n", 5)
        return _put_bytes(out, (item if item.startswith("-") else f"+{item}").encode() + b"\r\n")
    if isinstance(item, int):
        return _put_number(out, c":", item)
    if isinstance(item, Typed):
        return _put_typed(out, protocol, (<Typed>item).mark, (<Typed>item).value)
    if isinstance(item, dict):
        return _put_typed(out, protocol, c"%", [part for pair in item.items() for part in pair])
    return _put_list(out, protocol, c"*", item)


cpdef Py_ssize_t reply_size(reply) except -1:
    """Return about how much memory the elements and the bytes of a reply take. Numbers and statuses take none."""
    cdef Py_ssize_t size = 0
    if isinstance(reply, bytes):
        return PyBytes_GET_SIZE(reply)
    if isinstance(reply, str):
        return 0 if len(<str>reply) <= ELEMENT_OVERHEAD else len(<str>reply)
    if isinstance(reply, Typed):
        elements = [(<Typed>reply).value]
    elif isinstance(reply, dict):
        elements = (<dict>reply).items()
    elif isinstance(reply, (list, tuple)):
        elements = reply
    else:
        return 0
    Py_EnterRecursiveCall(" while measuring a reply")
    try:
        for element in elements:
            size += ELEMENT_OVERHEAD + reply_size(element)
    finally:
        Py_LeaveRecursiveCall()
    return size


cdef int _put_list(Buffer out, int protocol, uint8_t mark, items) except -1:
    """Append an array. In RESP3, *mark* can make it a map, a set or a push."""
    if protocol == 2:
        mark = c"*"
    _put_number(out, mark, len(items) // 2 if mark == c"%" else len(items))
    Py_EnterRecursiveCall(" while encoding a reply")
    try:
        for item in items:
            _put_reply(out, protocol, item)
    finally:
        Py_LeaveRecursiveCall()
    return 0


cdef int _put_typed(Buffer out, int protocol, uint8_t mark, value) except -1:
    if mark == c"*":
        return put_raw(out, b"*-1\r\n", 5) if protocol == 2 else _put_null(out, protocol)
    if mark in b"%~":
        return _put_list(out, protocol, mark, value)
    if protocol == 2 and mark != c"+":
        return _put_reply(out, protocol, value[4:] if mark == c"=" else value)
    if mark == c"=":
        _put_number(out, mark, len(value))
    else:
        put_raw(out, &mark, 1)
    _put_bytes(out, value)
    return put_raw(out, b"\r\n", 2)


cdef bytes _error_line(str code, str message, dict details, bint written):
    """Return an error in the form of Redis, ``-CODE message``, as one line."""
    cdef object said = meaning(code)
    if written and said.unknown:
        message += "; outcome unknown"
    if "retry_after_ms" in details:
        message += f"; retry after {details['retry_after_ms']} ms"
    return _line(said.word or code.upper(), message)


cdef bytes _refusal(error):
    if isinstance(error, RequestError):
        return _error_line(error.code, str(error), error.details, False)
    if isinstance(error, StoreError):
        return _error_line("store-error", str(error), {}, False)
    return b"-ERR wrong number of arguments, or an argument is out of range\r\n"


def error_reply(error):
    """Return the reply for a `RequestError`."""
    return _refusal(error).decode().rstrip()


cdef bytes _line(str code, str message):
    message = message.replace("\r", " ").replace("\n", " ")
    return f"-{code} {message}\r\n".encode(errors="replace")
