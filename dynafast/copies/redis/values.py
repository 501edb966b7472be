"""Reads the values of Redis keys in the form that dynafast stores them, without ever asking for a large one.

Keys take a few pipelined round trips: types, sizes, and then the values that fit, a bounded number of bytes at a time.
Where MEMORY USAGE is refused, or may report a compressed size, a collection is measured a few members at a time. Its
value still comes from one command, so that it is a state that the key has had.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, NamedTuple

from hiredis import ReplyError

from dynafast._ext.data.values import UnsupportedError, Value
from dynafast.copies.redis.server import Command, DroppedError, Server
from dynafast.core.redis.value import HASH, LIST, SET, ZSET, Type
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, RESERVED_PREFIX, database_prefix
from dynafast.protocol.limits import COLLECTION_MAX, KEY_MAX, MEMBERS_MAX_COUNT, VALUE_MAX

FETCH_SIZE = 4 * 1024 * 1024  # bytes of values that one round trip asks for, about
REPLIES_MAX = 2 * VALUE_MAX  # bytes of one round trip at which the connection is dropped
MEMORY_MAX = 32 * COLLECTION_MAX  # a collection that takes more of the server's memory is too large, without a look
COMPRESSION_MAX = 100  # the factor by which Redis can shrink a list
SLICE_COUNT = 16  # members that one command measures, after the first

MOVED = "it has moved to another node of a Redis Cluster"
_REDIRECTS = ("MOVED ", "ASK ", "TRYAGAIN ")
_TOO_LARGE = f"larger than a collection may be: {COLLECTION_MAX // 1024} KiB and {MEMBERS_MAX_COUNT:,} members"


class RedisEntry(NamedTuple):
    """A key that can move. *data* is a string or an encoded collection; *expiry* is by `time.monotonic`, or None."""

    database: int
    key: bytes
    data: bytes
    is_collection: bool
    expiry: float | None


class Skipped(NamedTuple):
    """A key that cannot move, and why."""

    database: int
    key: bytes
    reason: str


class _Commands(NamedTuple):
    """The commands for the length, the content and some members of one type, and its type here (None: a string)."""

    length: str
    content: Command
    members: str = ""
    kind: Type | None = None


_TYPES = {
    b"string": _Commands("STRLEN", ("GET",)),
    b"bitmap": _Commands("EXISTS", ("GET",)),  # of Kvrocks, which does not tell its length
    b"hash": _Commands("HLEN", ("HGETALL",), "HSCAN", HASH),
    b"set": _Commands("SCARD", ("SMEMBERS",), "SSCAN", SET),
    b"list": _Commands("LLEN", ("LRANGE", 0, MEMBERS_MAX_COUNT), "LRANGE", LIST),  # one too many, in case it has grown
    b"zset": _Commands("ZCARD", ("ZRANGE", 0, MEMBERS_MAX_COUNT, "WITHSCORES"), "ZRANGE", ZSET),
}


class _Key(NamedTuple):
    """A key whose value is yet to be read.

    Attributes:
        size: about how many bytes the next reply about it has.
        cursor: where its measuring continues, as an index or a cursor of the server; None: the value comes next.
        measured: the bytes of the members before the cursor.
    """

    name: bytes
    commands: _Commands
    size: int
    cursor: int | bytes | None = None
    measured: int = 0


_Found = Iterator[RedisEntry | Skipped | _Key]


class ValueReader:
    """Reads keys of one database, through a connection that it may drop."""

    def __init__(self, server: Server, database: int) -> None:
        self._server, self._database = server, database
        self._has_field_ttls = True  # until the server turns out not to know HPTTL

    def read(self, names: Sequence[bytes]) -> Iterator[RedisEntry | Skipped]:
        """Yield each key with its value, or with the reason why it cannot move. Leave out those that are gone."""
        steps = [self._size_up(names)]
        while steps:
            sized: list[_Key] = []
            unsized: list[_Key] = []
            for found in chain(*steps):
                if isinstance(found, _Key):
                    (sized if found.cursor is None else unsized).append(found)
                else:
                    yield found
            work = (sized, self._fetch), (unsized, self._measure)
            steps = [self._in_batches(keys, step) for keys, step in work if keys]

    def _in_batches(self, keys: Iterable[_Key], step: Callable[[list[_Key]], _Found]) -> _Found:
        """Take a step for some keys at a time. If the replies prove too large, find the cause one key at a time."""
        batches: list[list[_Key]] = []
        size = FETCH_SIZE
        for key in keys:
            if size >= FETCH_SIZE:
                batches.append([])
                size = 0
            batches[-1].append(key)
            size += key.size
        for batch in batches:
            try:
                yield from step(batch)
            except DroppedError:
                if len(batch) > 1:
                    yield from self._in_batches((key._replace(size=FETCH_SIZE) for key in batch), step)
                else:
                    yield self._skipped(batch[0].name, "larger than a value may be, or than the source will send")

    def _size_up(self, names: Sequence[bytes]) -> _Found:
        named, typed = [], []
        most = KEY_MAX - len(ATOMIC_PREFIX) - len(database_prefix(min(self._database, DATABASES_COUNT - 1)))
        for name in names:
            if self._database >= DATABASES_COUNT:
                yield self._skipped(name, f"dynafast has only the databases 0 to {DATABASES_COUNT - 1}")
            elif not 0 < len(name) <= most:
                yield self._skipped(name[:KEY_MAX], f"a key of {len(name):,} bytes; it must have 1 to {most:,}")
            elif not self._database and name.startswith(RESERVED_PREFIX):
                yield self._skipped(name, "the key begins with a prefix that dynafast reserves")
            else:
                named.append(name)
        for name, kind in zip(named, self._server.pipeline([("TYPE", name) for name in named]), strict=True):
            if kind in _TYPES:
                typed.append((name, _TYPES[kind]))
            elif kind != b"none":
                yield self._skipped(name, kind if isinstance(kind, ReplyError) else _bad_type(kind))
        usages = [("MEMORY", "USAGE", name, "SAMPLES", MEMBERS_MAX_COUNT) for name, commands in typed if commands.kind]
        replies = self._server.pipeline([*((commands.length, name) for name, commands in typed), *usages])
        memories = iter(replies[len(typed) :])
        for (name, commands), length in zip(typed, replies, strict=False):
            kind = commands.kind
            memory = next(memories) if kind else None
            if isinstance(length, ReplyError):
                yield self._skipped(name, length)
            elif kind is None:
                yield _Key(name, commands, length) if length <= VALUE_MAX else self._long_string(name, length)
            elif length > MEMBERS_MAX_COUNT:
                yield self._skipped(name, f"a {kind.name} of {length:,} members; the limit is {MEMBERS_MAX_COUNT:,}")
            elif isinstance(memory, int) and memory > MEMORY_MAX:
                yield self._skipped(name, f"a {kind.name} {_TOO_LARGE}")
            elif isinstance(memory, int) and (size := memory * (COMPRESSION_MAX if kind is LIST else 1)) <= MEMORY_MAX:
                yield _Key(name, commands, size)
            else:
                yield _Key(name, commands, COLLECTION_MAX, cursor=0)

    def _measure(self, keys: list[_Key]) -> _Found:
        """Read the next few members of each collection; at first only one, since each may be huge."""
        counts = [SLICE_COUNT if key.cursor else 1 for key in keys]
        replies = self._server.pipeline(list(map(_slice_command, keys, counts, strict=True)), REPLIES_MAX)
        for key, count, reply in zip(keys, counts, replies, strict=True):
            if isinstance(reply, ReplyError):
                yield self._skipped(key.name, reply)
                continue
            cursor, members = _parse_slice(key, count, reply)
            size = sum(map(len, members)) + len(members)
            if (measured := key.measured + size) > 2 * COLLECTION_MAX:  # a scan may repeat members
                yield self._large_collection(key)
            elif cursor is not None:
                yield key._replace(size=size * SLICE_COUNT // count, cursor=cursor, measured=measured)
            else:
                yield key._replace(size=measured, cursor=None)

    def _fetch(self, keys: list[_Key]) -> _Found:
        asked: list[Command] = []
        for key in keys:
            asked += (key.commands.content[0], key.name, *key.commands.content[1:]), ("PTTL", key.name)
        asked_at = time.monotonic()
        replies = self._server.pipeline(asked, REPLIES_MAX)
        field_ttls = self._field_ttls(keys, replies[::2])
        for key, content, ttl_ms in zip(keys, replies[::2], replies[1::2], strict=True):
            name, kind, ttls = key.name, key.commands.kind, field_ttls.get(key.name, ())
            if isinstance(content, ReplyError) or isinstance(ttl_ms, ReplyError) or isinstance(ttls, ReplyError):
                yield self._skipped(name, next(one for one in (content, ttl_ms, ttls) if isinstance(one, ReplyError)))
                continue
            # A field that has expired since it was read has the TTL -2.
            kept: Any = [one for at, one in enumerate(content) if ttls[at // 2] != -2] if -2 in ttls else content
            expiry = asked_at + ttl_ms / 1000 if ttl_ms >= 0 else None
            if kept is None or kept == [] or ttl_ms == -2:
                continue
            if kind is None and len(kept) > VALUE_MAX:
                yield self._long_string(name, len(kept))
            elif ttls and max(ttls) >= 0:
                yield self._skipped(name, "a hash whose fields have TTLs of their own, which dynafast lacks")
            elif (data := kept if kind is None else _encoded(kind, kept)) is None:
                yield self._large_collection(key)
            else:
                yield RedisEntry(self._database, name, data, kind is not None, expiry)

    def _field_ttls(self, keys: list[_Key], contents: list[Any]) -> dict[bytes, Any]:
        """Return the reply of HPTTL for each of the hashes among some keys; nothing if the server lacks it."""
        fields = {
            key.name: content[::2]
            for key, content in zip(keys, contents, strict=True)
            if key.commands.kind is HASH and self._has_field_ttls and isinstance(content, list) and content
        }
        replies = self._server.pipeline([("HPTTL", name, "FIELDS", len(one), *one) for name, one in fields.items()])
        if any(isinstance(reply, ReplyError) and str(reply).startswith("ERR ") for reply in replies):
            self._has_field_ttls = False
            return {}
        # The first releases with HPTTL do not list the fields of a key that is gone.
        return {name: reply or [-2] * len(fields[name]) for name, reply in zip(fields, replies, strict=True)}

    def _long_string(self, name: bytes, length: int) -> Skipped:
        return self._skipped(name, f"a string of {length:,} bytes; the limit is {VALUE_MAX:,}")

    def _large_collection(self, key: _Key) -> Skipped:
        assert key.commands.kind is not None
        return self._skipped(key.name, f"a {key.commands.kind.name} {_TOO_LARGE}")

    def _skipped(self, name: bytes, cause: str | ReplyError) -> Skipped:
        if isinstance(cause, str):
            reason = cause
        elif str(cause).startswith(_REDIRECTS):
            reason = MOVED
        elif str(cause).startswith("WRONGTYPE"):
            reason = "its type changed while it was read: run the import again"
        else:
            reason = f"the source refused to read it: {cause}"
        return Skipped(self._database, name, reason)


def _has_ranks(key: _Key) -> bool:
    return key.commands.kind in (LIST, ZSET)


def _slice_command(key: _Key, count: int) -> Command:
    at = key.cursor or 0
    if _has_ranks(key):
        return key.commands.members, key.name, at, int(at) + count - 1
    return key.commands.members, key.name, at, "COUNT", count


def _parse_slice(key: _Key, count: int, reply: Any) -> tuple[int | bytes | None, list[bytes]]:
    """Return the next cursor, or None at the end, and the members. A server's cursor is opaque: Kvrocks's is text."""
    if _has_ranks(key):
        return int(key.cursor or 0) + count if len(reply) == count else None, reply
    cursor, members = reply
    return None if cursor == b"0" else cursor, members


def _bad_type(kind: bytes) -> str:
    if kind in (b"stream", b"hyperloglog", b"sortedint"):  # the last two are Kvrocks's
        return f"a {kind.decode()}; dynafast has no {kind.decode()}s"
    return f"of the module type {kind.decode('ascii', 'replace')!r}; dynafast has no modules"


def _encoded(kind: Type, content: list[bytes]) -> bytes | None:
    """Return a collection as nodes store it, given the server's reply; None if it is too large."""
    members = dict(zip(content[::2], map(float, content[1::2]), strict=True)) if kind is ZSET else kind.unpack(content)
    value = Value(None, 0, 0)
    with suppress(UnsupportedError):
        value.save(kind, members)
    return value.data
