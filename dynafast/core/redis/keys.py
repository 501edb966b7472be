"""Commands on a key of any type: existence, deletion and expiry."""

from dynafast.core.redis.numbers import INT_MAX, integer
from dynafast.core.redis.replies import CommandError, Reply, first_error, shown
from dynafast.core.redis.table import LWW, NEW_FORMAT, READ, WRITE, Kind, Spread, Words, command
from dynafast.core.redis.value import Value

CONDITIONS = (b"NX", b"XX", b"GT", b"LT")


def end_of(number: int, unit: int, base: int, name: str) -> int:
    """Return the time that is *number* units after *base*, all in milliseconds. Raises CommandError on overflow."""
    if not -INT_MAX - 1 <= number * unit <= INT_MAX - base:
        raise invalid_expiry(name)
    return number * unit + base


def invalid_expiry(name: str) -> CommandError:
    """Return the error for an expiry that is out of range."""
    return CommandError(f"invalid expire time in '{name}' command")


@command("DEL key [key ...]", -2, WRITE | LWW, kind=Kind.KEYS, operation=b"DEL")
@command("UNLINK key [key ...]", -2, WRITE | LWW, kind=Kind.KEYS, operation=b"DEL")
def delete(keys: Words, operation: bytes) -> Spread:
    """Delete keys, each by itself, and count those that existed."""
    return Spread([(key, [operation]) for key in keys], lambda replies: first_error(replies) or sum(replies))


@command("EXISTS key [key ...]", -2, READ | LWW, kind=Kind.KEYS)
@command("TOUCH key [key ...]", -2, READ | LWW, kind=Kind.KEYS)
def exists(keys: Words) -> Spread:
    """Count the keys that exist."""
    return delete(keys, b"EXISTS")


@command("TYPE key", 2, READ | LWW)
def type_(value: Value, _args: Words) -> Reply:
    """Return the type of a key."""
    return value.type_name


@command("EXPIRE key seconds [NX|XX|GT|LT ...]", -3, WRITE | LWW, unit=1000, name="expire")
@command("PEXPIRE key milliseconds [NX|XX|GT|LT ...]", -3, WRITE | LWW, unit=1, name="pexpire")
@command("EXPIREAT key unix-seconds [NX|XX|GT|LT ...]", -3, WRITE | LWW, unit=1000, name="expireat")
@command("PEXPIREAT key unix-milliseconds [NX|XX|GT|LT ...]", -3, WRITE | LWW, unit=1, name="pexpireat")
def expire(value: Value, args: Words, unit: int, name: str) -> Reply:
    """Set the expiry of a key."""
    for word in args[1:]:
        if word.upper() not in CONDITIONS:
            raise CommandError(f"Unsupported option {shown(word)}")
    given = set(map(bytes.upper, args[1:]))
    if b"NX" in given and len(given) > 1:
        raise CommandError("NX and XX, GT or LT options at the same time are not compatible")
    if {b"GT", b"LT"} <= given:
        raise CommandError("GT and LT options at the same time are not compatible")
    end = end_of(integer(args[0]), unit, 0 if name.endswith("at") else value.now, name)
    old = value.end or INT_MAX + 1
    holds = {b"NX": not value.end, b"XX": bool(value.end), b"GT": end > old, b"LT": end < old}
    if value.data is None or not all(holds[condition] for condition in given):
        return 0
    value.expire(end)
    return 1


@command("PERSIST key", 2, WRITE | LWW)
def persist(value: Value, _args: Words) -> Reply:
    """Remove the expiry of a key."""
    if not value.end:
        return 0
    value.expire(None)
    return 1


@command("TTL key", 2, READ | LWW, unit=1000)
@command("PTTL key", 2, READ | LWW, unit=1)
def time_left(value: Value, _args: Words, unit: int) -> Reply:
    """Return the time until a key expires."""
    return _expiry(value, max(0, value.end - value.now), unit)


@command("EXPIRETIME key", 2, READ | LWW, unit=1000)
@command("PEXPIRETIME key", 2, READ | LWW, unit=1)
def expire_time(value: Value, _args: Words, unit: int) -> Reply:
    """Return the Unix time at which a key expires."""
    return _expiry(value, value.end, unit)


def _expiry(value: Value, time_ms: int, unit: int) -> int:
    return -2 if value.data is None else (time_ms + unit // 2) // unit if value.end else -1


# ---- internal operations


@command("DEL key", 2, WRITE, internal=True)
@command("UNLINK key", 2, WRITE, internal=True)  # nodes of earlier releases send it
def delete_one(value: Value, _args: Words) -> Reply:
    """Delete one key."""
    existed = value.data is not None
    value.delete()
    return int(existed)


@command("EXISTS key", 2, READ, internal=True)
def exists_one(value: Value, _args: Words) -> Reply:
    """Tell whether one key exists."""
    return int(value.data is not None)


@command("PEEK key", 2, READ, internal=True)
def peek(value: Value, _args: Words) -> Reply:
    """Return the encoded collection; 0 for a string, and null if the key does not exist."""
    return value.data if value.collection or value.data is None else 0


@command("LOAD key collection|string data unix-milliseconds", 5, WRITE | NEW_FORMAT, internal=True)
def load(value: Value, args: Words) -> Reply:
    """Replace the value and the expiry, of which 0 means never. Scripts and imports write with this."""
    kind, data, end = args[0], args[1], integer(args[2], least=0)
    if kind == b"collection":
        value.load(data)
    else:
        value.set_string(data)
    value.expire(end or None)
    return "OK"
