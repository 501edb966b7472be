"""Checks the arguments of calls before anything is sent, and raises the errors that a node would answer.

Text becomes UTF-8 here, and a `timedelta` becomes seconds.
"""

from dynafast.errors import BadRequestError, TooLargeError
from dynafast.protocol.limits import KEY_MAX, SEATS_MAX_COUNT, TTL_MAX_MS, VALUE_MAX, WEIGHT_MAX
from dynafast.protocol import is_label

cdef Py_ssize_t _KEY_MAX = KEY_MAX
cdef Py_ssize_t _VALUE_MAX = VALUE_MAX

__all__ = [
    "as_bytes",
    "as_key",
    "as_pair",
    "as_seconds",
    "as_value",
    "check_context",
    "check_name",
    "check_value",
    "check_weight",
    "read_options",
    "ttl_ms",
    "write_options",
]


cpdef as_bytes(data, what):
    """Return bytes as they are, and text as UTF-8. *what* names the argument in the error for any other type."""
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return str.encode(data)
    raise TypeError(f"{what} must be bytes or str, not {type(data).__name__}")


cpdef as_key(key):
    """Return *key* as bytes. Raises an error unless it can be a key."""
    key = as_bytes(key, "a key")
    if not key:
        raise BadRequestError("the key must not be empty")
    if len(<bytes>key) > _KEY_MAX:
        raise TooLargeError(f"the key must have at most {KEY_MAX} bytes, got {len(key)}")
    return key


cpdef as_value(value):
    """Return *value* as bytes. Raises an error unless it can be a value."""
    value = as_bytes(value, "a value")
    if len(<bytes>value) > _VALUE_MAX:
        raise TooLargeError(f"the value must have at most {VALUE_MAX} bytes, got {len(value)}")
    return value


def check_value(value):
    """Raise an error unless *value* can be a value. Return the size of its write for the `Limiter`."""
    return max(1, len(<bytes>as_value(value)))


def as_pair(pair, what):
    """Return a key and its value as bytes, whatever their sizes. *what* names the key, as for `as_bytes`."""
    if isinstance(pair, (str, bytes)):      # two characters would pass for a pair
        raise TypeError(f"expected a mapping or (key, value) pairs, but an element is {type(pair).__name__}")
    key, value = pair
    return as_bytes(key, what), as_bytes(value, "a value")


cpdef as_seconds(duration):
    """Return a `timedelta` as seconds, and anything else as it is."""
    if isinstance(duration, (int, float)) or not hasattr(duration, "total_seconds"):
        return duration
    return duration.total_seconds()


cpdef check_context(context):
    """Raise `TypeError` unless *context* is bytes or None."""
    if context is not None and not isinstance(context, bytes):
        raise TypeError(f"a context must be bytes or None, not {type(context).__name__}")


def check_weight(weight):
    """Return *weight*. Raises `BadRequestError` or `TypeError` if it cannot be the weight of a node."""
    return _check_integer("weight", weight, WEIGHT_MAX)


def check_name(name):
    """Return *name*. Raises `BadRequestError` or `TypeError` if it cannot be the name of a node."""
    if not isinstance(name, str):
        raise TypeError(f"the name of a node must be a string, not {type(name).__name__}")
    if not is_label(name):
        raise BadRequestError(f"{name!r} cannot be the name of a node")
    return name


def ttl_ms(ttl):
    """Return a time to live in milliseconds. Raises `BadRequestError` or `TypeError` if it is invalid."""
    ttl = as_seconds(ttl)
    if not isinstance(ttl, (int, float)) or isinstance(ttl, bool):
        raise TypeError(f"ttl must be a number of seconds or a timedelta, not {type(ttl).__name__}")
    if not 0 < ttl <= TTL_MAX_MS / 1000:
        raise BadRequestError(f"ttl must be more than 0 and at most {TTL_MAX_MS // 1000} seconds, got {ttl}")
    return max(1, round(ttl * 1000))


def read_options(r, pr, sloppy, degrade=None, *, newest=False):
    """Return the options of a get, without those that are None."""
    cdef dict options = {}
    if newest:
        options["newest"] = True
    if r is not None:
        options["r"] = _check_integer("r", r, SEATS_MAX_COUNT)
    if pr is not None:
        options["pr"] = _check_integer("pr", pr, SEATS_MAX_COUNT)
    _add_flag(options, "sloppy", sloppy)
    _add_flag(options, "degrade", degrade)
    return options


def write_options(w, pw, dw, sloppy, overwrite=False, ttl=None, degrade=None):
    """Return the options of a put, without those that are None."""
    cdef dict options = {}
    if w is not None:
        options["w"] = _check_integer("w", w, SEATS_MAX_COUNT)
    if pw is not None:
        options["pw"] = _check_integer("pw", pw, SEATS_MAX_COUNT)
    if dw is not None:
        options["dw"] = _check_integer("dw", dw, SEATS_MAX_COUNT)
    _add_flag(options, "sloppy", sloppy)
    _add_flag(options, "degrade", degrade)
    if overwrite:
        options["overwrite"] = True
    if ttl is not None:
        options["ttl"] = ttl_ms(ttl)
    return options


cdef int _add_flag(dict options, str name, flag) except -1:
    if flag is not None:
        if not isinstance(flag, bool):
            raise TypeError(f"{name} must be a boolean, not {type(flag).__name__}")
        options[name] = flag
    return 0


cdef object _check_integer(str name, number, most):
    if not isinstance(number, int) or isinstance(number, bool):
        raise TypeError(f"{name} must be an integer, not {type(number).__name__}")
    if not 1 <= number <= most:
        raise BadRequestError(f"{name} must be in 1..{most}, got {number}")
    return number
