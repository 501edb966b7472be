"""The value of one key while commands run on it: a string, or a collection that is stored as one encoded value.

An encoded collection is one byte for its type, then a CBOR array: the elements of a list, the members of a set, the
alternating fields and values of a hash, or the members of a sorted set in order, followed by one byte string with
their scores as big-endian doubles.
"""

import struct
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any, NamedTuple, TypeVar

from xxhash import xxh3_64_intdigest

from dynafast._ext.codec import dumps, loads
from dynafast.core.redis.numbers import INT_MAX, integer
from dynafast.core.redis.replies import CommandError, UnsupportedError
from dynafast.limits import COLLECTION_MAX, MEMBERS_MAX_COUNT, VALUE_MAX

END_MAX = 2**48 - 2  # the latest expiry, in Unix milliseconds: a timestamp has 48 bits for them
TOO_LARGE = f"a collection may have at most {MEMBERS_MAX_COUNT} members and {COLLECTION_MAX} bytes: nothing was changed"

_T = TypeVar("_T")


class Type(NamedTuple):
    """A type of collection.

    Attributes:
        name: as TYPE reports it.
        tag: the first byte of the encoding.
        unpack, pack: convert the CBOR array to the form that handlers work on, and back.
        cost: work per member of encoding it, in the units of `Value.work`.
    """

    name: str
    tag: bytes
    unpack: Callable[[list[bytes]], Any]
    pack: Callable[[Any], list[bytes]]
    cost: int


def flattened(firsts: Collection[_T], seconds: Collection[_T]) -> list[_T]:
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
    "hash", b"h", lambda it: dict(zip(it[::2], it[1::2], strict=True)), lambda it: flattened(it, it.values()), 32
)
LIST = Type("list", b"l", list, list, 16)
SET = Type("set", b"s", dict.fromkeys, list, 16)  # a dictionary, because its order is deterministic
ZSET = Type("zset", b"z", _unpack_scores, _pack_scores, 48)  # member -> score, ordered by (score, member)
TYPES = {kind.tag: kind for kind in (HASH, LIST, SET, ZSET)}


def wrong_type() -> CommandError:
    """Return the error for a command on a value of another type."""
    return CommandError("Operation against a key holding the wrong kind of value", "WRONGTYPE")


class Value:
    """What a key holds. Handlers check their arguments first, and change it last.

    Attributes:
        data: the string or the encoded collection; None: the key does not exist.
        collection: whether `data` is a collection.
        end: when the key expires, in Unix milliseconds; 0: never.
        now: the present time, in Unix milliseconds.
        written: whether a command has written the key, even with the value that it had. WATCH notices that.
        work: about how many bytes the commands have read and written.
    """

    __slots__ = ("_decoded", "collection", "data", "end", "now", "work", "written")

    def __init__(self, data: bytes | None, end: int, now: int, collection: bool = False) -> None:  # noqa: FBT001, FBT002
        self.data = data
        self.collection = collection
        self.end = end
        self.now = now
        self.written = False
        self.work = 0
        self._decoded: Any = None

    @property
    def type_name(self) -> str:
        """The type, as TYPE reports it."""
        return "none" if self.data is None else TYPES[self.data[:1]].name if self.collection else "string"

    def string(self) -> bytes | None:
        """Return the string, or None. Raises CommandError if the key holds a collection."""
        if self.collection:
            raise wrong_type()
        return self.data

    def set_string(self, data: bytes) -> None:
        """Replace the value and keep the expiry. Raises CommandError."""
        if len(data) > VALUE_MAX:
            raise UnsupportedError(f"the value must have at most {VALUE_MAX} bytes")
        self.data, self.collection, self._decoded, self.written = data, False, None, True
        self.work += len(data)

    def replace(self, data: bytes | None, collection: bool, end: int) -> None:  # noqa: FBT001
        """Take over what a script has made of a copy of this value."""
        self.data, self.collection, self.end, self._decoded, self.written = data, collection, end, None, True

    def delete(self) -> None:
        """Delete the key, if it exists."""
        self.written = self.written or self.data is not None
        self.data, self.collection, self._decoded, self.end = None, False, None, 0

    def expire(self, end: int | None) -> None:
        """Set the expiry of an existing key; None: never."""
        if end is not None and end <= self.now:
            self.delete()
        else:
            self.end, self.written = min(end or 0, END_MAX), True

    def open(self, kind: Type) -> Any:
        """Return the collection, empty if the key does not exist. To change it, call `save`. Raises CommandError."""
        if self.data is None:
            return kind.unpack([])
        if not self.collection or self.data[:1] != kind.tag:
            raise wrong_type()
        if self._decoded is None:
            self._decoded = kind.unpack(loads(self.data[1:]))
        self.work += kind.cost * len(self._decoded) // 4
        return self._decoded

    def save(self, kind: Type, members: Any) -> None:
        """Store a collection; an empty one deletes the key. Raises CommandError beyond the size limit."""
        if not members:
            self.delete()
            return
        self._decoded = None  # `data` is still what it was, in case the limit refuses the change
        if len(members) > MEMBERS_MAX_COUNT or len(data := kind.tag + dumps(kind.pack(members))) > COLLECTION_MAX:
            raise UnsupportedError(TOO_LARGE)
        self.data, self.collection, self._decoded, self.written = data, True, members, True
        self.work += len(data) + kind.cost * len(members)

    def remove(self, kind: Type, names: Sequence[bytes]) -> int:
        """Remove members from a hash, a set or a sorted set; return how many existed. Raises CommandError."""
        members = self.open(kind)
        before = len(members)
        for name in names:
            members.pop(name, None)
        if len(members) < before:
            self.save(kind, members)
        return before - len(members)

    def load(self, data: bytes) -> None:
        """Replace the value by an encoded collection that comes from outside. Raises CommandError."""
        try:
            kind, items = TYPES[data[:1]], loads(data[1:COLLECTION_MAX])
            if not isinstance(items, list) or set(map(type, items)) != {bytes}:
                raise ValueError("not a list of byte strings")  # noqa: TRY301
            members = kind.unpack(items)
        except (KeyError, ValueError, struct.error):
            raise CommandError("the encoded collection is corrupt") from None
        self.save(kind, members)


def _random_numbers(seed: bytes) -> Iterator[int]:
    state = xxh3_64_intdigest(seed)
    while True:  # Knuth's MMIX generator; only its high bits are good
        state = (state * 6364136223846793005 + 1442695040888963407) & (2**64 - 1)
        yield state >> 32


def sample_size(word: bytes) -> int:
    """Parse the count of SRANDMEMBER and its variants. Raises CommandError."""
    return integer(word, least=-INT_MAX)


def sample(members: Collection[_T], count: int, seed: bytes) -> list[_T]:
    """Return *count* distinct random members; if it is negative, that many with repetitions. Raises CommandError."""
    numbers, pool = _random_numbers(seed), list(members)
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
