"""Commands on lists."""

from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer, syntax_error
from dynafast.core.redis.numbers import INT_MAX, count_of, double, span
from dynafast.core.redis.replies import NULL_ARRAY, Reply, is_error, wrong_arity
from dynafast.core.redis.sets import COUNTED, counted_keys
from dynafast.core.redis.table import COLLECTIONS, READ, WRITE, Kind, Positions, Spread, Words, command
from dynafast.core.redis.value import LIST, SET, ZSET, type_name

READS, WRITES = READ | COLLECTIONS, WRITE | COLLECTIONS
TWO_KEYS = Positions(1, 2, 1)
SIDES = (b"LEFT", b"RIGHT")
SORT_COST = 128  # the `Value.work` of sorting, for each member


@command("LPUSH key element [element ...]", -3, WRITES, left=True)
@command("RPUSH key element [element ...]", -3, WRITES, left=False)
def push(value: Value, args: Words, *, left: bool) -> Reply:
    """Add elements at one end."""
    items = value.view(LIST)
    at = 0 if left else len(items)
    items.replace(at, at, args[::-1] if left else args)
    value.save(LIST, items)
    return len(items)


@command("LPUSHX key element [element ...]", -3, WRITES, left=True)
@command("RPUSHX key element [element ...]", -3, WRITES, left=False)
def push_if_present(value: Value, args: Words, *, left: bool) -> Reply:
    """Add elements at one end of a list that exists."""
    return push(value, args, left=left) if value.view(LIST) else 0


def _popped(reply: Reply, words: Words, _protocol: int) -> Reply:
    return NULL_ARRAY if reply is None and len(words) > 2 else reply


@command("LPOP key [count]", -2, WRITES, shape=_popped, left=True)
@command("RPOP key [count]", -2, WRITES, shape=_popped, left=False)
def pop(value: Value, args: Words, *, left: bool) -> Reply:
    """Remove and return elements from one end."""
    if len(args) > 1:
        raise wrong_arity("lpop" if left else "rpop")
    count = count_of(args[0]) if args else 1
    items = value.view(LIST)
    if not items:
        return None
    start, stop = (0, count) if left else (len(items) - count, len(items))
    taken = items.members(start, stop)[:: 1 if left else -1]
    if taken:
        items.delete(start, stop)
        value.save(LIST, items)
    return taken if args else taken[0]


@command("LLEN key", 2, READS)
def length(value: Value, _args: Words) -> Reply:
    """Count the elements."""
    return len(value.view(LIST))


@command("LINDEX key index", 3, READS)
def get(value: Value, args: Words) -> Reply:
    """Return the element at an index."""
    items = value.view(LIST)
    if items and -len(items) <= (index := integer(args[0])) < len(items):
        return items.member(index % len(items))
    return None


@command("LSET key index element", 4, WRITES)
def set_(value: Value, args: Words) -> Reply:
    """Replace the element at an index."""
    items = value.view(LIST)
    if not items:
        raise CommandError("no such key")
    index = integer(args[0])
    if not -len(items) <= index < len(items):
        raise CommandError("index out of range")
    index %= len(items)
    items.replace(index, index + 1, [args[1]])
    value.save(LIST, items)
    return "OK"


@command("LRANGE key start stop", 4, READS)
def get_range(value: Value, args: Words) -> Reply:
    """Return a range of elements."""
    start, stop = map(integer, args)
    items = value.view(LIST)
    found = span(start, stop, len(items))
    return items.members(found.start, found.stop)


@command("LTRIM key start stop", 4, WRITES)
def trim(value: Value, args: Words) -> Reply:
    """Keep only a range of elements."""
    start, stop = map(integer, args)
    items = value.view(LIST)
    kept = span(start, stop, len(items))
    items.delete(kept.stop, len(items))
    items.delete(0, kept.start)
    value.save(LIST, items)
    return "OK"


@command("LINSERT key BEFORE|AFTER element element", 5, WRITES)
def insert(value: Value, args: Words) -> Reply:
    """Insert the second element next to the first occurrence of the first."""
    where, pivot, element = args[0].upper(), args[1], args[2]
    if where not in (b"BEFORE", b"AFTER"):
        raise syntax_error()
    items = value.view(LIST)
    index = items.index(pivot)
    if index is None:
        return -1 if items else 0
    at = index + 1 if where == b"AFTER" else index
    items.replace(at, at, [element])
    value.save(LIST, items)
    return len(items)


@command("LREM key count element", 4, WRITES)
def remove(value: Value, args: Words) -> Reply:
    """Remove occurrences of an element."""
    count, items = integer(args[0]), value.view(LIST)
    found = items.indexes(args[1])
    gone = found[count:] if count < 0 else found[: count or None]
    if gone:
        start, stop = gone[0], gone[-1] + 1
        items.replace(start, stop, [item for item in items.members(start, stop) if item != args[1]])
        value.save(LIST, items)
    return len(gone)


@command("LPOS key element [RANK index] [COUNT count] [MAXLEN count]", -3, READS)
def position(value: Value, args: Words) -> Reply:
    """Return the indexes of an element."""
    rank, count, most = 1, None, 0
    if len(args) % 2 == 0:
        raise syntax_error()
    for option, word in zip(map(bytes.upper, args[1::2]), args[2::2], strict=True):
        if option == b"RANK":
            rank = integer(word, least=-INT_MAX)
            if not rank:
                raise CommandError("RANK can't be zero: 1 is the first match, and -1 the last")
        elif option == b"COUNT":
            count = integer(word, "COUNT can't be negative", least=0)
        elif option == b"MAXLEN":
            most = integer(word, "MAXLEN can't be negative", least=0)
        else:
            raise syntax_error()
    items = value.view(LIST)
    searched = range(len(items))[:: 1 if rank > 0 else -1][: most or None]
    found = [index for index in items.indexes(args[0])[:: searched.step] if index in searched][abs(rank) - 1 :]
    return found[: count or None] if count is not None else found[0] if found else None


# ---- commands that can name several keys, and are served for one


def pop_first(args: Words, operations: dict[bytes, bytes]) -> Spread:
    """Plan LMPOP or ZMPOP. *operations* maps the word for each end to the command that pops there."""
    keys, options = counted_keys(args)
    match [word.upper() for word in options]:
        case [end] if end in operations:
            count = 1
        case [end, b"COUNT", word] if end in operations:
            count = integer(word, "count should be greater than 0", least=1)
        case _:
            raise syntax_error()
    if len(set(keys)) > 1:
        raise UnsupportedError("this command takes one key: several keys cannot be changed atomically")

    def join(replies: list[Reply]) -> Reply:
        return replies[0] if is_error(replies[0]) else [keys[0], replies[0]] if replies[0] else None

    return Spread([(keys[0], [operations[end], b"%d" % count])], join)


@command("LMPOP numkeys key LEFT|RIGHT [COUNT count]", -4, WRITES, kind=Kind.KEYS, keys=COUNTED, shape=_popped)
def pop_many(args: Words) -> Spread:
    """Remove and return elements from one end; one key only."""
    return pop_first(args, {b"LEFT": b"LPOP", b"RIGHT": b"RPOP"})


@command("LMOVE key key LEFT|RIGHT LEFT|RIGHT", 5, WRITES, kind=Kind.KEYS, keys=TWO_KEYS)
@command("RPOPLPUSH key key", 3, WRITES, kind=Kind.KEYS, keys=TWO_KEYS)
def move(args: Words) -> Spread:
    """Rotate a list; source and destination must be the same key."""
    if args[0] != args[1]:
        raise UnsupportedError("source and destination must be the same key: several keys cannot be changed atomically")
    return Spread([(args[0], [b"ROTATE", *(args[2:] or [b"RIGHT", b"LEFT"])])], lambda replies: replies[0])


@command("ROTATE key LEFT|RIGHT LEFT|RIGHT", 4, WRITES, internal=True)
def rotate(value: Value, args: Words) -> Reply:
    """Move an element from one end of a list to an end of the same list."""
    source, target = map(bytes.upper, args)
    if source not in SIDES or target not in SIDES:
        raise syntax_error()
    items = value.view(LIST)
    if not items:
        return None
    index = 0 if source == b"LEFT" else len(items) - 1
    element = items.member(index)
    items.delete(index, index + 1)
    at = 0 if target == b"LEFT" else len(items)
    items.replace(at, at, [element])
    value.save(LIST, items)
    return element


@command("SORT key [LIMIT offset count] [ASC|DESC] [ALPHA]", -2, WRITES)
@command("SORT_RO key [LIMIT offset count] [ASC|DESC] [ALPHA]", -2, READS)
def sort(value: Value, args: Words) -> Reply:
    """Return the members of a list, a set or a sorted set, ordered as numbers or as bytes."""
    offset, count, descending, alphabetic, at = 0, -1, False, False, 0
    while at < len(args):
        option = args[at].upper()
        if option in (b"ASC", b"DESC"):
            descending = option == b"DESC"
        elif option == b"ALPHA":
            alphabetic = True
        elif option == b"LIMIT" and at + 2 < len(args):
            offset, count, at = integer(args[at + 1]), integer(args[at + 2]), at + 2
        elif option in (b"BY", b"GET", b"STORE"):
            raise UnsupportedError("SORT may use no other key: BY, GET and STORE are not supported")
        else:
            raise syntax_error()
        at += 1
    items = sorted(value.open({"set": SET, "zset": ZSET}.get(type_name(value), LIST)))
    value.work += SORT_COST * len(items)
    if not alphabetic:
        items.sort(key=lambda item: double(item, "One or more scores can't be converted into double", lenient=True))
    return items[:: -1 if descending else 1][max(0, offset) :][: None if count < 0 else count]
