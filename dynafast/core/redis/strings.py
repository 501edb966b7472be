"""Commands on strings and counters."""

from functools import partial

from dynafast._ext.data import values
from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer, wrong_type
from dynafast.core.redis.numbers import float_sum, long_double
from dynafast.core.redis.replies import Reply, first_error, wrong_arity
from dynafast.core.redis.table import INDEPENDENT, LWW, READ, WRITE, Kind, Positions, Spread, Words, command
from dynafast.protocol.limits import VALUE_MAX

EXPIRY = "(EX seconds)|(PX milliseconds)|(EXAT unix-seconds)|(PXAT unix-milliseconds)"
PAIRS = Positions(1, -1, 2)
_WRONG_TYPE = wrong_type().reply

compiled = partial(command, family="strings")

compiled("GET key", 2, READ | LWW)(values.get)
compiled(f"SET key value [NX|XX] [GET] [{EXPIRY}|KEEPTTL]", -3, WRITE | LWW)(values.set_)
compiled("SETEX key seconds value", 4, WRITE | LWW, option=b"EX", name="setex")(values.set_expiring)
compiled("PSETEX key milliseconds value", 4, WRITE | LWW, option=b"PX", name="psetex")(values.set_expiring)
compiled(f"GETEX key [{EXPIRY}|PERSIST]", -2, WRITE)(values.get_expire)
compiled("STRLEN key", 2, READ | LWW)(values.length)
compiled("INCR key", 2, WRITE, sign=1)(values.increment)
compiled("DECR key", 2, WRITE, sign=-1)(values.increment)
compiled("INCRBY key integer", 3, WRITE, sign=1)(values.increment)
compiled("DECRBY key integer", 3, WRITE, sign=-1)(values.increment)


@command("SETNX key value", 3, WRITE)
def set_if_absent(value: Value, args: Words) -> Reply:
    """Write a string unless the key exists."""
    if value.data is not None:
        return 0
    values.set_(value, args)
    return 1


@command("GETSET key value", 3, WRITE)
def get_set(value: Value, args: Words) -> Reply:
    """Write a string and return the previous one."""
    old = value.string()
    values.set_(value, args)
    return old


@command("GETDEL key", 2, WRITE)
def get_delete(value: Value, _args: Words) -> Reply:
    """Return a string and delete it."""
    old = value.string()
    value.delete()
    return old


@command("APPEND key value", 3, WRITE)
def append(value: Value, args: Words) -> Reply:
    """Append to a string."""
    data = (value.string() or b"") + args[0]
    value.set_string(data)
    return len(data)


@command("GETRANGE key start stop", 4, READ | LWW)
@command("SUBSTR key start stop", 4, READ | LWW)
def get_range(value: Value, args: Words) -> Reply:
    """Return part of a string."""
    start, stop = map(integer, args)
    data = value.string() or b""
    if stop < start < 0:
        return b""
    start, stop = (max(0, index + len(data)) if index < 0 else index for index in (start, stop))
    return data[start : stop + 1]


@command("SETRANGE key offset value", 4, WRITE)
def set_range(value: Value, args: Words) -> Reply:
    """Overwrite part of a string."""
    offset, more = integer(args[0]), args[1]
    if offset < 0:
        raise CommandError("offset is out of range")
    data = value.string() or b""
    if more:
        data = data.ljust(min(offset, VALUE_MAX), b"\0")  # with *more*, that is beyond the limit already
        data = data[:offset] + more + data[offset + len(more) :]
        value.set_string(data)
    return len(data)


@command("INCRBYFLOAT key float", 3, WRITE)
def increment_float(value: Value, args: Words) -> Reply:
    """Add to a number with a fraction."""
    old = value.string()
    total = float_sum(long_double(b"0" if old is None else old), long_double(args[0]))
    value.set_string(total)
    return total


@command("MGET key [key ...]", -2, READ | LWW | INDEPENDENT, kind=Kind.KEYS, each=b"GET")
def get_many(keys: Words) -> Spread:
    """Return several strings, each read by itself."""

    def join(replies: list[Reply]) -> Reply:
        strings = [None if isinstance(reply, str) and reply == _WRONG_TYPE else reply for reply in replies]
        return first_error(strings) or strings

    return Spread([(key, [b"GET"]) for key in keys], join)


@command("MSET key value [key value ...]", -3, WRITE | LWW, kind=Kind.KEYS, keys=PAIRS, each=b"SET")
def set_many(args: Words) -> Spread:
    """Write strings; several keys only key by key."""
    if len(args) % 2:
        raise wrong_arity("mset")
    operations = [(key, [b"SET", data]) for key, data in dict(zip(args[::2], args[1::2], strict=True)).items()]
    return Spread(operations, lambda replies: first_error(replies) or "OK")


@command("MSETNX key value", -3, WRITE, kind=Kind.KEYS, keys=PAIRS)
def set_many_if_absent(args: Words) -> Spread:
    """Write a string unless the key exists; one key only."""
    if len(args) % 2:
        raise wrong_arity("msetnx")
    if len(set(args[::2])) > 1:
        raise UnsupportedError("MSETNX takes one key: several keys cannot be changed atomically")
    return Spread([(args[0], [b"SETNX", args[-1]])], lambda replies: replies[0])
