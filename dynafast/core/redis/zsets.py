"""Commands on sorted sets."""

import math
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable

from dynafast._ext.data.encoded import EncodedSortedSet
from dynafast._ext.data.values import CommandError, Value, integer, syntax_error
from dynafast._ext.wire.resp import Typed
from dynafast.core.redis.hashes import sample_options
from dynafast.core.redis.lists import pop_first
from dynafast.core.redis.numbers import count_of, double, span
from dynafast.core.redis.patterns import cursor_of, scan_members
from dynafast.core.redis.replies import NULL_ARRAY, Reply, as_doubles, scored
from dynafast.core.redis.sets import COUNTED, Members, combined, counted_keys, difference, intersection, limit_of
from dynafast.core.redis.table import COLLECTIONS, RANDOM, READ, WRITE, Kind, Spread, Words, command
from dynafast.core.redis.value import SET, ZSET, bounded, flattened, sample

READS, WRITES = READ | COLLECTIONS, WRITE | COLLECTIONS
ADD_OPTIONS = (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR")
BY_RANK, BY_SCORE, BY_LEX = b"", b"BYSCORE", b"BYLEX"
LIMIT = "[LIMIT offset count]"
COMBINING = "numkeys key [key ...] [WEIGHTS score [score ...]] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]"
AGGREGATES: dict[bytes, Callable[[float, float], float]] = {b"SUM": float.__add__, b"MIN": min, b"MAX": max}

Scores = dict[bytes, float]


def _text(score: float | None) -> bytes | None:
    return None if score is None else b"%.17g" % score


def _with_scores(members: list[bytes], scores: Iterable[float | None]) -> list[bytes]:
    texts = b"%.17g " * len(members) % tuple(scores)
    return flattened(members, texts.split())


def _ordered(scores: Scores) -> Scores:
    return {member: score for score, member in sorted(zip(scores.values(), scores, strict=True))}


def _pairs(reply: Reply, words: Words, protocol: int, first_option: int = 3) -> Reply:
    paired = protocol == 3 and b"WITHSCORES" in map(bytes.upper, words[first_option:])
    return scored(reply) if paired else reply


# ---- members


@command("ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]", -4, WRITES, shape=as_doubles)
def add(value: Value, args: Words) -> Reply:
    """Add members, or change their scores."""
    first = next((at for at, word in enumerate(args) if word.upper() not in ADD_OPTIONS), len(args))
    nx, xx, gt, lt, ch, incr = map(set(map(bytes.upper, args[:first])).__contains__, ADD_OPTIONS)
    pairs = args[first:]
    if not pairs or len(pairs) % 2:
        raise syntax_error()
    if nx and xx:
        raise CommandError("XX and NX options at the same time are not compatible")
    if nx + gt + lt > 1:
        raise CommandError("GT, LT, and/or NX options at the same time are not compatible")
    if incr and len(pairs) > 2:
        raise CommandError("INCR option supports a single increment-element pair")
    given = list(map(double, pairs[::2]))
    scores = value.view(ZSET, len(given))
    new = changed = 0
    last = None
    for score, member in zip(given, pairs[1::2], strict=True):
        old = scores.get(member)
        if xx if old is None else nx:
            continue
        total = score + old if incr and old is not None else score
        if math.isnan(total):
            raise CommandError("resulting score is not a number (NaN)")
        if old is not None and ((gt and total <= old) or (lt and total >= old)):
            continue
        last = total
        if total != old:
            scores[member] = total + 0.0  # a stored zero has no sign
            new, changed = new + (old is None), changed + 1
    if changed:
        value.save(ZSET, scores if isinstance(scores, EncodedSortedSet) else _ordered(scores))
    return _text(last) if incr else changed if ch else new


@command("ZINCRBY key score member", 4, WRITES, shape=as_doubles)
def increment(value: Value, args: Words) -> Reply:
    """Add to the score of a member."""
    return add(value, [b"INCR", *args])


@command("ZREM key member [member ...]", -3, WRITES)
def remove(value: Value, args: Words) -> Reply:
    """Remove members."""
    return value.remove(ZSET, args)


@command("ZCARD key", 2, READS)
def length(value: Value, _args: Words) -> Reply:
    """Count the members."""
    return len(value.view(ZSET))


@command("ZSCORE key member", 3, READS, shape=as_doubles)
def score_of(value: Value, args: Words) -> Reply:
    """Return the score of a member."""
    return _text(value.view(ZSET).get(args[0]))


@command("ZMSCORE key member [member ...]", -3, READS, shape=as_doubles)
def scores_of(value: Value, args: Words) -> Reply:
    """Return the scores of several members."""
    return list(map(_text, map(value.view(ZSET, len(args)).get, args)))


@command("ZRANK key member", 3, READS, step=1)
@command("ZREVRANK key member", 3, READS, step=-1)
def rank(value: Value, args: Words, step: int) -> Reply:
    """Return the rank of a member."""
    scores = value.view(ZSET)
    index = scores.index(args[0])
    return None if index is None else range(len(scores))[::step].index(index)


def _popped(reply: Reply, words: Words, protocol: int) -> Reply:
    if protocol == 2 or not reply:
        return reply
    return scored(reply) if len(words) > 2 else [reply[0], Typed(b",", reply[1])]


@command("ZPOPMIN key [count]", -2, WRITES, shape=_popped, step=1)
@command("ZPOPMAX key [count]", -2, WRITES, shape=_popped, step=-1)
def pop(value: Value, args: Words, step: int) -> Reply:
    """Remove and return the members with the lowest or the highest scores."""
    if len(args) > 1:
        raise syntax_error()
    count = count_of(args[0]) if args else 1
    scores = value.view(ZSET)
    ranks = range(len(scores))[::step][:count]
    reply = _read_ranks(scores, ranks, paired=True)
    _remove_ranks(value, scores, ranks)
    return reply


def _popped_many(reply: Reply, _words: Words, _protocol: int) -> Reply:
    return NULL_ARRAY if reply is None else [reply[0], scored(reply[1])]


@command("ZMPOP numkeys key MIN|MAX [COUNT count]", -4, WRITES, kind=Kind.KEYS, keys=COUNTED, shape=_popped_many)
def pop_many(args: Words) -> Spread:
    """Remove and return the members with the lowest or the highest scores; one key only."""
    return pop_first(args, {b"MIN": b"ZPOPMIN", b"MAX": b"ZPOPMAX"})


@command("ZRANDMEMBER key [count [WITHSCORES]]", -2, READS | RANDOM, shape=_pairs)
def random_members(value: Value, args: Words) -> Reply:
    """Return random members."""
    *args, seed = args
    count, paired = sample_options(args, b"WITHSCORES") if args else (1, False)
    chosen = sample(value, ZSET, count, seed)
    if not args:
        return chosen[0] if chosen else None
    return bounded(_with_scores(chosen, map(value.view(ZSET, len(chosen)).get, chosen)) if paired else chosen)


@command("ZSCAN key cursor [MATCH pattern] [COUNT count]", -3, READS)
def scan(value: Value, args: Words) -> Reply:
    """Return the matching members and their scores, all in one page."""
    cursor_of(args[0])
    scores = value.open(ZSET)
    found = scan_members(value, scores, args[1:])
    return [b"0", _with_scores(found, map(scores.get, found))]


# ---- ranges


def _bound(word: bytes, by: bytes, *, upper: bool) -> Callable[[EncodedSortedSet], int]:
    """Parse one end of a range; return the function that finds its rank."""
    exclusive = word.startswith(b"(")
    search = bisect_left if exclusive == upper else bisect_right
    if by == BY_SCORE:
        score = double(word[exclusive:], "min or max is not a float", lenient=True)
        return lambda scores: search(range(len(scores)), score, key=scores.score)
    if word in (b"-", b"+"):
        return len if word == b"+" else lambda _scores: 0
    if not exclusive and not word.startswith(b"["):
        raise CommandError("min or max not valid string range item")
    return lambda scores: search(range(len(scores)), word[1:], key=scores.member)


def _select(
    value: Value, low: bytes, high: bytes, by: bytes, *, reverse: bool = False
) -> tuple[EncodedSortedSet, range]:
    """Return the sorted set, and the ranks in a range. With *reverse* they descend, and bounds count from the top."""
    step = -1 if reverse else 1
    if by == BY_RANK:
        start, stop = integer(low), integer(high)
        scores = value.view(ZSET)
        found = span(start, stop, len(scores))
        return scores, range(len(scores))[::step][found.start : found.stop]
    lower, upper = _bound(low, by, upper=False), _bound(high, by, upper=True)
    scores = value.view(ZSET)
    return scores, range(lower(scores), upper(scores))[::step]


def _read_ranks(scores: EncodedSortedSet, ranks: range, *, paired: bool) -> list[bytes]:
    ascending = ranks[:: ranks.step]
    members = scores.members(ascending.start, ascending.stop)[:: ranks.step]
    return _with_scores(members, map(scores.score, ranks)) if paired else members


def _remove_ranks(value: Value, scores: EncodedSortedSet, ranks: range) -> None:
    if ascending := ranks[:: ranks.step]:
        scores.delete(ascending.start, ascending.stop)
        value.save(ZSET, scores)


def _ranged(reply: Reply, words: Words, protocol: int) -> Reply:
    return _pairs(reply, words, protocol, 4)


@command(f"ZRANGE key bound bound [BYSCORE|BYLEX] [REV] {LIMIT} [WITHSCORES]", -4, READS, shape=_ranged)
@command("ZREVRANGE key start stop [WITHSCORES]", -4, READS, shape=_ranged, by=BY_RANK, reverse=True)
@command(f"ZRANGEBYSCORE key min max [WITHSCORES] {LIMIT}", -4, READS, shape=_ranged, by=BY_SCORE, reverse=False)
@command(f"ZREVRANGEBYSCORE key max min [WITHSCORES] {LIMIT}", -4, READS, shape=_ranged, by=BY_SCORE, reverse=True)
@command(f"ZRANGEBYLEX key lex-min lex-max {LIMIT}", -4, READS, by=BY_LEX, reverse=False)
@command(f"ZREVRANGEBYLEX key lex-max lex-min {LIMIT}", -4, READS, by=BY_LEX, reverse=True)
def get_range(value: Value, args: Words, *, by: bytes | None = None, reverse: bool | None = None) -> Reply:
    """Return a range of members."""
    paired, offset, count, at = False, 0, -1, 2
    while at < len(args):
        option = args[at].upper()
        if option == b"WITHSCORES":
            paired = True
        elif option == b"LIMIT" and at + 2 < len(args):
            offset, count, at = integer(args[at + 1]), integer(args[at + 2]), at + 2
        elif option == b"REV" and reverse is None:
            reverse = True
        elif option in (BY_SCORE, BY_LEX) and by is None:
            by = option
        else:
            raise syntax_error()
        at += 1
    if count != -1 and not by:
        raise CommandError("syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
    if paired and by == BY_LEX:
        raise CommandError("syntax error, WITHSCORES not supported in combination with BYLEX")
    low, high = args[1::-1] if reverse and by else args[:2]
    scores, ranks = _select(value, low, high, by or BY_RANK, reverse=bool(reverse))
    if by:
        ranks = range(0) if offset < 0 else ranks[offset:][: None if count < 0 else count]
    return _read_ranks(scores, ranks, paired=paired)


@command("ZCOUNT key min max", 4, READS, by=BY_SCORE)
@command("ZLEXCOUNT key lex-min lex-max", 4, READS, by=BY_LEX)
def count_range(value: Value, args: Words, by: bytes) -> Reply:
    """Count the members in a range."""
    _, ranks = _select(value, args[0], args[1], by)
    return len(ranks)


@command("ZREMRANGEBYRANK key start stop", 4, WRITES, by=BY_RANK)
@command("ZREMRANGEBYSCORE key min max", 4, WRITES, by=BY_SCORE)
@command("ZREMRANGEBYLEX key lex-min lex-max", 4, WRITES, by=BY_LEX)
def remove_range(value: Value, args: Words, by: bytes) -> Reply:
    """Remove the members in a range."""
    scores, ranks = _select(value, args[0], args[1], by)
    _remove_ranks(value, scores, ranks)
    return len(ranks)


# ---- several keys


def _combining(options: Words, count: int) -> tuple[list[float], bytes, bool]:
    """Parse WEIGHTS for *count* keys, AGGREGATE and WITHSCORES. Raises CommandError."""
    weights, aggregate, paired, at = [1.0] * count, b"SUM", False, 0
    while at < len(options):
        option, at = options[at].upper(), at + 1
        if option == b"WEIGHTS" and at + count <= len(options):
            weights = [double(word, "weight value is not a float") for word in options[at : at + count]]
            at += count
        elif option == b"AGGREGATE" and at < len(options) and options[at].upper() in AGGREGATES:
            aggregate, at = options[at].upper(), at + 1
        elif option == b"WITHSCORES":
            paired = True
        else:
            raise syntax_error()
    return weights, aggregate, paired


def _listed(scores: Scores, *, paired: bool) -> Reply:
    members = list(_ordered(scores))
    return _with_scores(members, map(scores.get, members)) if paired else members


def _combined_pairs(reply: Reply, words: Words, protocol: int) -> Reply:
    return _pairs(reply, words, protocol, 2 + int(words[1]))


@command(f"ZUNION {COMBINING}", -3, READS, kind=Kind.KEYS, keys=COUNTED, shape=_combined_pairs, union=True)
@command(f"ZINTER {COMBINING}", -3, READS, kind=Kind.KEYS, keys=COUNTED, shape=_combined_pairs, union=False)
def merge(args: Words, *, union: bool) -> Spread:
    """Return the union or the intersection of sorted sets; several keys only key by key."""
    keys, options = counted_keys(args)

    def combine(sets: list[Members]) -> Reply:
        weights, name, paired = _combining(options, len(keys))
        aggregate = AGGREGATES[name]
        common = None if union else intersection(sets)
        totals: Scores = {}
        for members, weight in sorted(zip(sets, weights, strict=True), key=lambda pair: len(pair[0])):
            for member in members if common is None else common:
                score = weight if members[member] is None else weight * members[member]  # a plain set scores 1
                old = totals.get(member)
                if score != score and (union or old is None):  # NaN
                    score = 0.0
                total = score if old is None else aggregate(old, score)
                totals[member] = total if total == total else 0.0
        return _listed(totals, paired=paired)

    return combined(keys, (SET, ZSET), combine)


@command("ZDIFF numkeys key [key ...] [WITHSCORES]", -3, READS, kind=Kind.KEYS, keys=COUNTED, shape=_combined_pairs)
def difference_of(args: Words) -> Spread:
    """Return the difference of sorted sets; several keys only key by key."""
    keys, options = counted_keys(args)

    def combine(sets: list[Members]) -> Reply:
        if any(option.upper() != b"WITHSCORES" for option in options):
            raise syntax_error()
        scores = {member: 1.0 if sets[0][member] is None else sets[0][member] for member in difference(sets)}
        return _listed(scores, paired=bool(options))

    return combined(keys, (SET, ZSET), combine)


@command("ZINTERCARD numkeys key [key ...] [LIMIT count]", -3, READS, kind=Kind.KEYS, keys=COUNTED)
def intersection_size(args: Words) -> Spread:
    """Count the members of the intersection of sorted sets; several keys only key by key."""
    keys, options = counted_keys(args)
    return combined(keys, (SET, ZSET), lambda sets: len(intersection(sets)[: limit_of(options)]))
