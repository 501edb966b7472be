"""Commands on sets, and what the commands that read several sets or sorted sets share."""

from collections.abc import Callable
from typing import Any

from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer, syntax_error, wrong_type
from dynafast.core.redis.numbers import count_of
from dynafast.core.redis.patterns import cursor_of, scan_members
from dynafast.core.redis.replies import Reply, as_set, first_error
from dynafast.core.redis.table import COLLECTIONS, RANDOM, READ, WRITE, Kind, Positions, Spread, Words, command
from dynafast.core.redis.value import SET, TYPES, Type, bounded, sample, sample_size
from dynafast.protocol.limits import MEMBERS_MAX_COUNT

READS, WRITES = READ | COLLECTIONS, WRITE | COLLECTIONS
COUNTED = Positions(counted=1)
COMBINED_MAX = 2 * MEMBERS_MAX_COUNT  # members of all the sorted sets that one command combines
SETS_COMBINED_MAX = 8 * MEMBERS_MAX_COUNT  # the same for sets, which take less time

Members = dict[bytes, Any]


@command("SADD key member [member ...]", -3, WRITES)
def add(value: Value, args: Words) -> Reply:
    """Add members."""
    members = value.view(SET, len(args))
    before = len(members)
    members.update(dict.fromkeys(args))
    if len(members) > before:
        value.save(SET, members)
    return len(members) - before


@command("SREM key member [member ...]", -3, WRITES)
def remove(value: Value, args: Words) -> Reply:
    """Remove members."""
    return value.remove(SET, args)


@command("SCARD key", 2, READS)
def length(value: Value, _args: Words) -> Reply:
    """Count the members."""
    return len(value.view(SET))


@command("SMEMBERS key", 2, READS, shape=as_set)
def members_(value: Value, _args: Words) -> Reply:
    """Return all members."""
    return list(value.open(SET))


@command("SISMEMBER key member", 3, READS)
def contains(value: Value, args: Words) -> Reply:
    """Tell whether a member exists."""
    return int(args[0] in value.view(SET))


@command("SMISMEMBER key member [member ...]", -3, READS)
def contains_many(value: Value, args: Words) -> Reply:
    """Tell for several members whether they exist."""
    members = value.view(SET, len(args))
    return [int(member in members) for member in args]


@command("SRANDMEMBER key [count]", -2, READS | RANDOM, pop=False)
def random_members(value: Value, args: Words, *, pop: bool) -> Reply:
    """Return random members."""
    *args, seed = args
    if len(args) > 1:
        raise syntax_error()
    count = (count_of if pop else sample_size)(args[0]) if args else 1
    chosen = bounded(sample(value, SET, count, seed))
    if pop:
        value.remove(SET, chosen)
    return chosen if args else chosen[0] if chosen else None


@command("SPOP key [count]", -2, WRITES | RANDOM, shape=as_set)
def pop_(value: Value, args: Words) -> Reply:
    """Remove and return random members."""
    return random_members(value, args, pop=True)


@command("SSCAN key cursor [MATCH pattern] [COUNT count]", -3, READS)
def scan(value: Value, args: Words) -> Reply:
    """Return the matching members, all in one page."""
    cursor_of(args[0])
    return [b"0", scan_members(value, value.open(SET), args[1:])]


# ---- several keys


def combined(keys: Words, kinds: tuple[Type, ...], combine: Callable[[list[Members]], Reply]) -> Spread:
    """Read collections of these *kinds*, each by itself, and reply with what *combine* makes of them."""
    most = SETS_COMBINED_MAX if kinds == (SET,) else COMBINED_MAX

    def join(replies: list[Reply]) -> Reply:
        if error := first_error(replies):
            return error
        if any(data == 0 or (data and TYPES[data[:1]] not in kinds) for data in replies):
            raise wrong_type()
        found, total = [], 0
        for data in replies:
            found.append(Value(data, 0, 0, collection=True).open(TYPES[data[:1]]) if data else {})
            total += len(found[-1])
            if total > most:
                raise UnsupportedError(f"the keys of this command may have at most {most} members together")
        return combine(found)

    return Spread([(key, [b"PEEK"]) for key in keys], join)


def counted_keys(args: Words) -> tuple[Words, Words]:
    """Split ``numkeys key [key ...] options`` into the keys and the options. Raises CommandError."""
    count = integer(args[0], "numkeys should be greater than 0", least=1)
    if count >= len(args):
        raise CommandError("Number of keys can't be greater than number of args")
    return args[1 : count + 1], args[count + 1 :]


def limit_of(options: Words) -> int | None:
    """Parse ``[LIMIT limit]``; None: there is no limit. Raises CommandError."""
    limit = 0
    for at in range(0, len(options), 2):
        if options[at].upper() != b"LIMIT" or at + 1 == len(options):
            raise syntax_error()
        limit = integer(options[at + 1], "LIMIT can't be negative", least=0)
    return limit or None


def intersection(sets: list[Members]) -> list[bytes]:
    """Return the members that all sets have."""
    found = list(sets[0])
    for other in sets[1:]:
        found = list(filter(other.__contains__, found))
    return found


def difference(sets: list[Members]) -> list[bytes]:
    """Return the members that only the first set has."""
    others = set().union(*sets[1:])
    return [member for member in sets[0] if member not in others]


@command("SUNION key [key ...]", -2, READS, kind=Kind.KEYS, shape=as_set)
def union_of(keys: Words) -> Spread:
    """Return the union of sets; several keys only key by key."""
    return combined(keys, (SET,), lambda sets: list({member: None for members in sets for member in members}))


@command("SINTER key [key ...]", -2, READS, kind=Kind.KEYS, shape=as_set)
def intersection_of(keys: Words) -> Spread:
    """Return the intersection of sets; several keys only key by key."""
    return combined(keys, (SET,), intersection)


@command("SDIFF key [key ...]", -2, READS, kind=Kind.KEYS, shape=as_set)
def difference_of(keys: Words) -> Spread:
    """Return the difference of sets; several keys only key by key."""
    return combined(keys, (SET,), difference)


@command("SINTERCARD numkeys key [key ...] [LIMIT count]", -3, READS, kind=Kind.KEYS, keys=COUNTED)
def intersection_size(args: Words) -> Spread:
    """Count the members of the intersection of sets; several keys only key by key."""
    keys, options = counted_keys(args)
    limit = limit_of(options)
    return combined(keys, (SET,), lambda sets: len(intersection(sets)[:limit]))
