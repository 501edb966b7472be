"""Commands on strings and counters."""

from typing import NamedTuple

from dynafast.core.redis.keys import end_of, invalid_expiry
from dynafast.core.redis.numbers import INT_MAX, added, float_sum, integer, long_double
from dynafast.core.redis.replies import CommandError, Reply, UnsupportedError, first_error, syntax_error, wrong_arity
from dynafast.core.redis.table import LWW, READ, WRITE, Kind, Positions, Spread, Words, command
from dynafast.core.redis.value import Value, wrong_type
from dynafast.limits import VALUE_MAX

UNITS = {b"EX": 1000, b"PX": 1, b"EXAT": 1000, b"PXAT": 1}
EXPIRY = "(EX seconds)|(PX milliseconds)|(EXAT unix-seconds)|(PXAT unix-milliseconds)"
PAIRS = Positions(1, -1, 2)
_WRONG_TYPE = wrong_type().reply


class Options(NamedTuple):
    """The options of SET or GETEX: NX or XX, the option about the expiry and its number, and GET."""

    condition: bytes = b""
    expiry: bytes = b""
    time: bytes = b""
    get: bool = False

    def end(self, now: int, name: str) -> int | None:
        """Return the expiry that the options name; None: they name none. Raises CommandError."""
        if self.expiry not in UNITS:
            return None
        number = integer(self.time)
        if number <= 0:
            raise invalid_expiry(name)
        return end_of(number, UNITS[self.expiry], 0 if self.expiry.endswith(b"AT") else now, name)


def options_of(words: Words, allowed: tuple[bytes, ...] = (b"NX", b"XX", b"GET", b"KEEPTTL")) -> Options:
    """Parse the options with a time, and those in *allowed*. An option may be repeated. Raises CommandError."""
    condition = expiry = time = b""
    get, rest = False, iter(words)
    for option in map(bytes.upper, rest):
        if option in UNITS and expiry in (b"", option) and (word := next(rest, None)) is not None:
            expiry, time = option, word
        elif option not in allowed:
            raise syntax_error()
        elif option == b"GET":
            get = True
        elif option in (b"NX", b"XX") and condition in (b"", option):
            condition = option
        elif option in (b"KEEPTTL", b"PERSIST") and expiry in (b"", option):
            expiry = option
        else:
            raise syntax_error()
    return Options(condition, expiry, time, get)


def _replace(value: Value, data: bytes, end: int | None = None) -> str:
    value.set_string(data)
    value.expire(end)
    return "OK"


@command("GET key", 2, READ | LWW)
def get(value: Value, _args: Words) -> Reply:
    """Return a string."""
    return value.string()


@command(f"SET key value [NX|XX] [GET] [{EXPIRY}|KEEPTTL]", -3, WRITE | LWW)
def set_(value: Value, args: Words) -> Reply:
    """Write a string."""
    if len(args) == 1:
        return _replace(value, args[0])
    options = options_of(args[1:])
    end = options.end(value.now, "set")
    old = value.string() if options.get else None
    if options.condition == (b"XX" if value.data is None else b"NX"):
        return old
    _replace(value, args[0], value.end or None if options.expiry == b"KEEPTTL" else end)
    return old if options.get else "OK"


@command("SETEX key seconds value", 4, WRITE | LWW, option=b"EX", name="setex")
@command("PSETEX key milliseconds value", 4, WRITE | LWW, option=b"PX", name="psetex")
def set_expiring(value: Value, args: Words, option: bytes, name: str) -> Reply:
    """Write a string that expires."""
    return _replace(value, args[1], Options(expiry=option, time=args[0]).end(value.now, name))


@command("SETNX key value", 3, WRITE)
def set_if_absent(value: Value, args: Words) -> Reply:
    """Write a string unless the key exists."""
    if value.data is not None:
        return 0
    _replace(value, args[0])
    return 1


@command("GETSET key value", 3, WRITE)
def get_set(value: Value, args: Words) -> Reply:
    """Write a string and return the previous one."""
    old = value.string()
    _replace(value, args[0])
    return old


@command("GETDEL key", 2, WRITE)
def get_delete(value: Value, _args: Words) -> Reply:
    """Return a string and delete it."""
    old = value.string()
    value.delete()
    return old


@command(f"GETEX key [{EXPIRY}|PERSIST]", -2, WRITE)
def get_expire(value: Value, args: Words) -> Reply:
    """Return a string and change its expiry."""
    options = options_of(args, (b"PERSIST",))
    old = value.string()
    if old is not None and (options.expiry in UNITS or (options.expiry and value.end)):
        value.expire(options.end(value.now, "getex"))
    return old


@command("APPEND key value", 3, WRITE)
def append(value: Value, args: Words) -> Reply:
    """Append to a string."""
    data = (value.string() or b"") + args[0]
    value.set_string(data)
    return len(data)


@command("STRLEN key", 2, READ | LWW)
def length(value: Value, _args: Words) -> Reply:
    """Return the length of a string."""
    return len(value.string() or b"")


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


@command("INCR key", 2, WRITE, sign=1)
@command("DECR key", 2, WRITE, sign=-1)
@command("INCRBY key integer", 3, WRITE, sign=1)
@command("DECRBY key integer", 3, WRITE, sign=-1)
def increment(value: Value, args: Words, sign: int) -> Reply:
    """Add to an integer, or subtract from it."""
    more = sign * integer(args[0]) if args else sign
    if more > INT_MAX:
        raise CommandError("decrement would overflow")
    old = value.string()
    total = added(0 if old is None else integer(old), more)
    value.set_string(b"%d" % total)
    return total


@command("INCRBYFLOAT key float", 3, WRITE)
def increment_float(value: Value, args: Words) -> Reply:
    """Add to a number with a fraction."""
    old = value.string()
    total = float_sum(long_double(b"0" if old is None else old), long_double(args[0]))
    value.set_string(total)
    return total


@command("MGET key [key ...]", -2, READ | LWW, kind=Kind.KEYS)
def get_many(keys: Words) -> Spread:
    """Return several strings, each read by itself."""

    def join(replies: list[Reply]) -> Reply:
        strings = [None if isinstance(reply, str) and reply == _WRONG_TYPE else reply for reply in replies]
        return first_error(strings) or strings

    return Spread([(key, [b"GET"]) for key in keys], join)


@command("MSET key value [key value ...]", -3, WRITE | LWW, kind=Kind.KEYS, keys=PAIRS)
def set_many(args: Words) -> Spread:
    """Write several strings, each by itself."""
    if len(args) % 2:
        raise wrong_arity("mset")
    operations = [(key, [b"SET", data]) for key, data in zip(args[::2], args[1::2], strict=True)]
    return Spread(operations, lambda replies: first_error(replies) or "OK")


@command("MSETNX key value", -3, WRITE, kind=Kind.KEYS, keys=PAIRS)
def set_many_if_absent(args: Words) -> Spread:
    """Write a string unless the key exists; one key only."""
    if len(args) % 2:
        raise wrong_arity("msetnx")
    if len(set(args[::2])) > 1:
        raise UnsupportedError("MSETNX takes one key: several keys cannot be changed atomically")
    return Spread([(args[0], [b"SETNX", args[-1]])], lambda replies: replies[0])
