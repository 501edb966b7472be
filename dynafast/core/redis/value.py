"""The types of collection. Each is stored as the one encoded `Value` of its key.

An encoded collection is one byte for its type, then a CBOR array: the elements of a list, the members of a set, the
alternating fields and values of a hash, or the members of a sorted set in order, followed by one byte string with
their scores as big-endian doubles.

Commands on a few members or on a range work on these bytes (`Value.view`). The others decode them (`Value.open`).
"""

import struct
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import loads
from dynafast._ext.data.encoded import (
    CorruptCollectionError,
    Encoded,
    EncodedHash,
    EncodedList,
    EncodedSet,
    EncodedSortedSet,
)
from dynafast._ext.data.values import CommandError, UnsupportedError, Value, integer
from dynafast.core.redis.numbers import INT_MAX
from dynafast.protocol.limits import COLLECTION_MAX, MEMBERS_MAX_COUNT, VALUE_MAX


class Type(NamedTuple):
    """A type of collection.

    Attributes:
        name: as TYPE reports it.
        tag: the first byte of the encoding.
        encoded: works on the encoding itself.
        unpack, pack: convert the CBOR array to the form that handlers work on, and back.
        cost: work per member of encoding it, in the units of `Value.work`.
    """

    name: str
    tag: bytes
    encoded: type[Encoded]
    unpack: Callable[[list[bytes]], Any]
    pack: Callable[[Any], list[bytes]]
    cost: int


def flattened[T](firsts: Collection[T], seconds: Collection[T]) -> list[T]:
    """Return the items of two collections of equal length alternately."""
    flat = [*firsts] * 2
    flat[::2], flat[1::2] = firsts, seconds
    return flat


def _unpack_scores(items: list[bytes]) -> dict[bytes, float]:
    *members, scores = items or [b""]
    return dict(zip(members, struct.unpack(f">{len(members)}d", scores), strict=True))


def _pack_scores(scores: dict[bytes, float]) -> list[bytes]:
    return [*scores, struct.pack(f">{len(scores)}d", *scores.values())]


HASH = Type(
    "hash",
    b"h",
    EncodedHash,
    lambda it: dict(zip(it[::2], it[1::2], strict=True)),
    lambda it: flattened(it, it.values()),
    32,
)
LIST = Type("list", b"l", EncodedList, list, list, 16)
SET = Type("set", b"s", EncodedSet, dict.fromkeys, list, 16)  # a dictionary, because its order is deterministic
ZSET = Type("zset", b"z", EncodedSortedSet, _unpack_scores, _pack_scores, 48)  # member -> score, by (score, member)
TYPES = {kind.tag: kind for kind in (HASH, LIST, SET, ZSET)}


def type_name(value: Value) -> str:
    """Return the type of a value, as TYPE reports it."""
    return "none" if value.data is None else TYPES[value.data[:1]].name if value.collection else "string"


def load_collection(value: Value, data: bytes) -> None:
    """Replace a value by an encoded collection that comes from outside. Raises CommandError."""
    try:
        kind = TYPES[data[:1]]
        members = _checked_members(kind, data[:COLLECTION_MAX])
    except KeyError, ValueError, struct.error:
        raise CommandError("the encoded collection is corrupt") from None
    value.save(kind, members)


def _checked_members(kind: Type, data: bytes) -> object:
    """Return a collection, which is decoded only if it must be encoded again. Raises ValueError or struct.error."""
    with suppress(CorruptCollectionError):
        encoded = kind.encoded(data)
        if encoded.is_canonical():
            return encoded
    items = loads(data[1:])
    if not isinstance(items, list) or set(map(type, items)) != {bytes}:
        raise ValueError("not a list of byte strings")
    return kind.unpack(items)


def _random_numbers(seed: bytes) -> Iterator[int]:
    state = xxh3_64_intdigest(seed)
    while True:  # Knuth's MMIX generator; only its high bits are good
        state = (state * 6364136223846793005 + 1442695040888963407) & (2**64 - 1)
        yield state >> 32


def sample_size(word: bytes) -> int:
    """Parse the count of SRANDMEMBER and its variants. Raises CommandError."""
    return integer(word, least=-INT_MAX)


def sample(value: Value, kind: Type, count: int, seed: bytes) -> list[bytes]:
    """Return *count* distinct random members; if it is negative, that many with repetitions. Raises CommandError."""
    members = value.view(kind, abs(count))
    if isinstance(members, Encoded):
        return list(map(members.member, _draw(list(range(len(members))), count, seed)))
    return _draw(list(members), count, seed)


def _draw[T](pool: list[T], count: int, seed: bytes) -> list[T]:
    numbers = _random_numbers(seed)
    if count >= len(pool) or not pool:
        return pool
    if count >= 0:
        return [pool.pop(next(numbers) % len(pool)) for _ in range(count)]
    if -count > MEMBERS_MAX_COUNT:
        raise UnsupportedError(f"a random sample may have at most {MEMBERS_MAX_COUNT} members")
    return [pool[next(numbers) % len(pool)] for _ in range(-count)]


def bounded(reply: list[bytes]) -> list[bytes]:
    """Return a reply that can repeat members, unless it is larger than a string may be. Raises CommandError."""
    if sum(map(len, filter(None, reply))) > VALUE_MAX:
        raise UnsupportedError(f"the reply would have more than {VALUE_MAX} bytes")
    return reply
