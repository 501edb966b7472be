"""Commands on a key of any type: existence, deletion and expiry."""

from functools import partial

from dynafast._ext.data import values
from dynafast._ext.data.values import Value, integer
from dynafast.core.redis.replies import Reply, first_error
from dynafast.core.redis.table import COLLECTIONS, INDEPENDENT, LWW, READ, WRITE, Kind, Spread, Words, command
from dynafast.core.redis.value import load_collection, type_name

compiled = partial(command, family="keys")
CONDITION = "[NX|XX|GT|LT ...]"

compiled(f"EXPIRE key seconds {CONDITION}", -3, WRITE | LWW, unit=1000, absolute=False, name="expire")(values.expire)
compiled(f"PEXPIRE key milliseconds {CONDITION}", -3, WRITE | LWW, unit=1, absolute=False, name="pexpire")(
    values.expire
)
compiled(f"EXPIREAT key unix-seconds {CONDITION}", -3, WRITE | LWW, unit=1000, absolute=True, name="expireat")(
    values.expire
)
compiled(f"PEXPIREAT key unix-milliseconds {CONDITION}", -3, WRITE | LWW, unit=1, absolute=True, name="pexpireat")(
    values.expire
)
compiled("TTL key", 2, READ | LWW, unit=1000, absolute=False)(values.time_left)
compiled("PTTL key", 2, READ | LWW, unit=1, absolute=False)(values.time_left)
compiled("EXPIRETIME key", 2, READ | LWW, unit=1000, absolute=True)(values.time_left)
compiled("PEXPIRETIME key", 2, READ | LWW, unit=1, absolute=True)(values.time_left)


@command("DEL key [key ...]", -2, WRITE | LWW | INDEPENDENT, kind=Kind.KEYS, each=b"DEL")
@command("UNLINK key [key ...]", -2, WRITE | LWW | INDEPENDENT, kind=Kind.KEYS, each=b"DEL")
def delete(keys: Words) -> Spread:
    """Delete keys, each by itself, and count those that existed."""
    return _counted(keys, b"DEL")


@command("EXISTS key [key ...]", -2, READ | LWW | INDEPENDENT, kind=Kind.KEYS, each=b"EXISTS")
@command("TOUCH key [key ...]", -2, READ | LWW | INDEPENDENT, kind=Kind.KEYS, each=b"EXISTS")
def exists(keys: Words) -> Spread:
    """Count the keys that exist."""
    return _counted(keys, b"EXISTS")


def _counted(keys: Words, operation: bytes) -> Spread:
    return Spread([(key, [operation]) for key in keys], lambda replies: first_error(replies) or sum(replies))


@command("TYPE key", 2, READ | LWW)
def type_(value: Value, _args: Words) -> Reply:
    """Return the type of a key."""
    return type_name(value)


@command("PERSIST key", 2, WRITE | LWW)
def persist(value: Value, _args: Words) -> Reply:
    """Remove the expiry of a key."""
    if not value.end:
        return 0
    value.expire(None)
    return 1


# ---- internal operations

compiled("DEL key", 2, WRITE, internal=True)(values.delete_one)
compiled("EXISTS key", 2, READ, internal=True)(values.exists_one)


@command("PEEK key", 2, READ, internal=True)
def peek(value: Value, _args: Words) -> Reply:
    """Return the encoded collection; 0 for a string, and null if the key does not exist."""
    return value.data if value.collection or value.data is None else 0


@command("LOAD key collection|string data unix-milliseconds", 5, WRITE | COLLECTIONS, internal=True)
def load(value: Value, args: Words) -> Reply:
    """Replace the value and the expiry, of which 0 means never. Scripts and imports write with this."""
    kind, data, end = args[0], args[1], integer(args[2], least=0)
    if kind == b"collection":
        load_collection(value, data)
    else:
        value.set_string(data)
    value.expire(end or None)
    return "OK"
