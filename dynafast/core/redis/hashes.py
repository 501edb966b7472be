"""Commands on hashes."""

from dynafast._ext.data.values import CommandError, Value, added, integer, syntax_error
from dynafast.core.redis.numbers import INT_MAX, float_sum, long_double
from dynafast.core.redis.patterns import cursor_of, scan_members
from dynafast.core.redis.replies import Reply, as_map, wrong_arity
from dynafast.core.redis.table import COLLECTIONS, RANDOM, READ, WRITE, Words, command
from dynafast.core.redis.value import HASH, bounded, flattened, sample, sample_size

READS, WRITES = READ | COLLECTIONS, WRITE | COLLECTIONS


@command("HSET key field value [field value ...]", -4, WRITES, name="hset")
@command("HMSET key field value [field value ...]", -4, WRITES, name="hmset")
def set_(value: Value, args: Words, name: str) -> Reply:
    """Write fields."""
    if len(args) % 2:
        raise wrong_arity(name)
    fields = value.view(HASH, len(args) // 2)
    before = len(fields)
    fields.update(zip(args[::2], args[1::2], strict=True))
    value.save(HASH, fields)
    return len(fields) - before if name == "hset" else "OK"


@command("HSETNX key field value", 4, WRITES)
def set_if_absent(value: Value, args: Words) -> Reply:
    """Write a field unless it exists."""
    return 0 if args[0] in value.view(HASH) else set_(value, args, "hset")


@command("HGET key field", 3, READS)
def get(value: Value, args: Words) -> Reply:
    """Return the value of a field."""
    return value.view(HASH).get(args[0])


@command("HMGET key field [field ...]", -3, READS)
def get_many(value: Value, args: Words) -> Reply:
    """Return the values of several fields."""
    return bounded(list(map(value.view(HASH, len(args)).get, args)))


@command("HGETALL key", 2, READS, shape=as_map)
def get_all(value: Value, _args: Words) -> Reply:
    """Return all fields and values."""
    return HASH.pack(value.open(HASH))


@command("HKEYS key", 2, READS)
def names(value: Value, _args: Words) -> Reply:
    """Return all fields."""
    return list(value.open(HASH))


@command("HVALS key", 2, READS)
def values(value: Value, _args: Words) -> Reply:
    """Return all values."""
    return list(value.open(HASH).values())


@command("HLEN key", 2, READS)
def length(value: Value, _args: Words) -> Reply:
    """Count the fields."""
    return len(value.view(HASH))


@command("HEXISTS key field", 3, READS)
def exists(value: Value, args: Words) -> Reply:
    """Tell whether a field exists."""
    return int(args[0] in value.view(HASH))


@command("HSTRLEN key field", 3, READS)
def string_length(value: Value, args: Words) -> Reply:
    """Return the length of a field's value."""
    return len(value.view(HASH).get(args[0], b""))


@command("HDEL key field [field ...]", -3, WRITES)
def delete(value: Value, args: Words) -> Reply:
    """Delete fields."""
    return value.remove(HASH, args)


@command("HINCRBY key field integer", 4, WRITES)
def increment(value: Value, args: Words) -> Reply:
    """Add to the integer in a field."""
    more, fields = integer(args[1]), value.view(HASH)
    total = added(integer(fields.get(args[0], b"0"), "hash value is not an integer"), more)
    fields[args[0]] = b"%d" % total
    value.save(HASH, fields)
    return total


@command("HINCRBYFLOAT key field float", 4, WRITES)
def increment_float(value: Value, args: Words) -> Reply:
    """Add to the number in a field."""
    more = long_double(args[1])
    if more is None:
        raise CommandError("value is NaN or Infinity")
    fields = value.view(HASH)
    fields[args[0]] = total = float_sum(long_double(fields.get(args[0], b"0"), "hash value is not a float"), more)
    value.save(HASH, fields)
    return total


def sample_options(args: Words, option: bytes) -> tuple[int, bool]:
    """Parse ``count [option]`` of HRANDFIELD or ZRANDMEMBER. Raises CommandError."""
    count, paired = sample_size(args[0]), len(args) > 1
    if paired and [word.upper() for word in args[1:]] != [option]:
        raise syntax_error()
    if paired and abs(count) > INT_MAX // 2:
        raise CommandError("value is out of range")
    return count, paired


def _pairs(reply: Reply, words: Words, protocol: int) -> Reply:
    return list(zip(reply[::2], reply[1::2], strict=True)) if protocol == 3 and len(words) == 4 else reply


@command("HRANDFIELD key [count [WITHVALUES]]", -2, READS | RANDOM, shape=_pairs)
def random_fields(value: Value, args: Words) -> Reply:
    """Return random fields."""
    *args, seed = args
    count, paired = sample_options(args, b"WITHVALUES") if args else (1, False)
    chosen = sample(value, HASH, count, seed)
    if not args:
        return chosen[0] if chosen else None
    return bounded(flattened(chosen, list(map(value.view(HASH, len(chosen)).get, chosen))) if paired else chosen)


@command("HSCAN key cursor [MATCH pattern] [COUNT count]", -3, READS)
def scan(value: Value, args: Words) -> Reply:
    """Return the matching fields and their values, all in one page."""
    cursor_of(args[0])
    fields = value.open(HASH)
    found = scan_members(value, fields, args[1:])
    return [b"0", flattened(found, [fields[name] for name in found])]
