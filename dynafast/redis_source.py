"""Reads the keys of a running Redis or Valkey server, in the form that dynafast stores them. It sends only reads.

Each page of SCAN takes a few pipelined round trips: types, sizes, and then the values that fit, a bounded number of
bytes at a time. So a huge key is never transferred, and neither side buffers much.
"""

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, Self
from urllib.parse import urlsplit

import hiredis
import redis
from redis.connection import DefaultParser, parse_url

from dynafast._ext.data.values import END_MAX as END_MAX
from dynafast._ext.data.values import UnsupportedError, Value
from dynafast.core.redis.value import HASH, LIST, SET, ZSET, Type
from dynafast.errors import ConfigError, DynafastError, NotReachedError
from dynafast.limits import COLLECTION_MAX, KEY_MAX, MEMBERS_MAX_COUNT, VALUE_MAX
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, RESERVED_PREFIX, database_prefix

SCAN_COUNT = 1000
FETCH_SIZE = 4 * 1024 * 1024  # bytes of values that one round trip asks for, about
MEMORY_MAX = 32 * COLLECTION_MAX  # a collection that takes more of the server's memory is too large, without a look
DATABASES_MAX = 65_536  # how many are looked for
RECEIVE_SIZE = 256 * 1024

_NO_SUCH_DATABASE = re.compile(r"out of range|invalid DB index|cluster mode", re.IGNORECASE)
_TOO_LARGE = f"larger than a collection may be: {COLLECTION_MAX // 1024} KiB and {MEMBERS_MAX_COUNT:,} members"

Command = tuple[bytes | str | int, ...]


class _Reader(NamedTuple):
    """How to read one type: the commands for its length and its content, and its type here (None: a string)."""

    length: str
    content: str
    arguments: Command = ()
    kind: Type | None = None


_READERS = {
    b"string": _Reader("STRLEN", "GET"),
    b"hash": _Reader("HLEN", "HGETALL", (), HASH),
    b"set": _Reader("SCARD", "SMEMBERS", (), SET),
    b"list": _Reader("LLEN", "LRANGE", (0, MEMBERS_MAX_COUNT), LIST),  # one too many, in case it has grown
    b"zset": _Reader("ZCARD", "ZRANGE", (0, MEMBERS_MAX_COUNT, "WITHSCORES"), ZSET),
}


class Entry(NamedTuple):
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


_Key = tuple[bytes, _Reader, int]  # a key whose value is yet to be read, with about how many bytes that is


class RedisSource:
    """A connection to the server at *url*, for a ``with`` statement. No error repeats the URL's password.

    Args:
        url: as redis-py takes it. If it names a database, only that is read.
        password: used if the URL has none.
        timeout: seconds to wait for each response.

    Raises:
        ConfigError: the URL is malformed.
        NotReachedError: from any method: the server does not respond.
        DynafastError: from any method: it refuses a command.
    """

    def __init__(self, url: str, *, password: str | None, timeout: float) -> None:
        try:
            options: dict[str, Any] = parse_url(url)  # type: ignore[no-untyped-call]
            options = {"password": password, "socket_timeout": timeout, "socket_connect_timeout": timeout} | options
            self._only: int | None = options.pop("db", None)
            options.update(protocol=2, decode_responses=False)
            self._connection: Any = redis.ConnectionPool(**options).make_connection()
            understood = self._only is not None or "path" in options or not urlsplit(url).path.strip("/")
        except (ValueError, TypeError, redis.RedisError):
            understood = False
        if not understood:
            raise ConfigError(
                "the URL must look like redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], with rediss:// for TLS, "
                "or like unix:///PATH[?db=DATABASE]. Percent-encode special characters in the password"
            )
        self._place = options.get("path") or f"{self._connection.host}:{self._connection.port}"
        self._has_field_ttls = True  # until the server turns out not to know HPTTL

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.disconnect()

    def is_shard(self) -> bool:
        """Whether the server says that it is a node of a Redis Cluster, and so has only some of the keys."""
        (info,) = self._pipeline([("INFO", "cluster")])
        return isinstance(info, bytes) and b"cluster_enabled:1" in info

    def databases(self) -> dict[int, int]:
        """Return the number of keys of each database that is to be read and has any."""
        counts = {}
        for number in range(DATABASES_MAX) if self._only is None else [self._only]:
            if number:  # a new connection is in database 0, and its user may lack the right to select
                (selected,) = self._pipeline([("SELECT", number)])
                if self._only is None and _NO_SUCH_DATABASE.search(str(selected)):
                    break
                self._check(selected, f"SELECT {number}", "name a database in the URL, such as /0, that it allows")
            counts[number] = self._ask(("DBSIZE",))
        self._connection.disconnect()  # back to database 0
        return {number: count for number, count in counts.items() if count}

    def read(self, database: int) -> Iterator[Entry | Skipped]:
        """Yield the keys of a database. Call this in ascending order. One that is written meanwhile may come twice."""
        if database:
            self._ask(("SELECT", database))
        cursor = b"0"
        while True:
            cursor, names = self._ask(("SCAN", cursor, "COUNT", SCAN_COUNT))
            keys, size = [], 0
            for key in self._measure(database, names):
                if isinstance(key, Skipped):
                    yield key
                    continue
                keys.append(key)
                size += key[2]
                if size >= FETCH_SIZE:
                    yield from self._fetch(database, keys)
                    keys, size = [], 0
            yield from self._fetch(database, keys)
            if cursor == b"0":
                return

    def _measure(self, database: int, names: Sequence[bytes]) -> Iterator[_Key | Skipped]:
        """Yield each key with its size, or with the reason why it cannot move. Leave out those that are gone."""
        typed = []
        most = _name_max(database)
        for name, kind in zip(names, self._pipeline([("TYPE", name) for name in names]), strict=True):
            if kind in _READERS and 0 < len(name) <= most and (database or not name.startswith(RESERVED_PREFIX)):
                typed.append((name, _READERS[kind]))
            elif isinstance(kind, redis.ResponseError):
                yield Skipped(database, name, _refused(kind))
            elif kind != b"none":
                yield Skipped(database, name, _bad_name(database, name) or _bad_type(kind))
        lengths = self._pipeline([(reader.length, name) for name, reader in typed])
        memories = iter(
            self._pipeline(
                [("MEMORY", "USAGE", name, "SAMPLES", MEMBERS_MAX_COUNT) for name, reader in typed if reader.kind]
            )
        )
        for (name, reader), length in zip(typed, lengths, strict=True):
            memory = next(memories) if reader.kind else None
            if isinstance(length, redis.ResponseError):
                yield Skipped(database, name, _refused(length))
            elif reader.kind is None and length > VALUE_MAX:
                yield Skipped(database, name, f"a string of {length:,} bytes; the limit is {VALUE_MAX:,}")
            elif reader.kind is None:
                yield name, reader, length
            elif length > MEMBERS_MAX_COUNT:
                yield Skipped(
                    database, name, f"a {reader.kind.name} of {length:,} members; the limit is {MEMBERS_MAX_COUNT:,}"
                )
            elif isinstance(memory, int) and memory > MEMORY_MAX:
                yield Skipped(database, name, f"a {reader.kind.name} {_TOO_LARGE}")
            else:  # managed services may refuse MEMORY
                yield name, reader, memory if isinstance(memory, int) else COLLECTION_MAX

    def _fetch(self, database: int, keys: Sequence[_Key]) -> Iterator[Entry | Skipped]:
        """Yield the values of *keys*. Leave out those that are gone."""
        commands: list[Command] = []
        for name, reader, _ in keys:
            commands += (reader.content, name, *reader.arguments), ("PTTL", name)
        asked = time.monotonic()
        replies = self._pipeline(commands)
        contents = replies[::2]
        expiring = self._with_field_ttls(
            [(name, content) for (name, reader, _), content in zip(keys, contents, strict=True) if reader.kind is HASH]
        )
        for (name, reader, _), content, ttl_ms in zip(keys, contents, replies[1::2], strict=True):
            expiry = asked + ttl_ms / 1000 if isinstance(ttl_ms, int) and ttl_ms >= 0 else None
            if isinstance(error := content, redis.ResponseError) or isinstance(error := ttl_ms, redis.ResponseError):
                yield Skipped(database, name, _refused(error))
            elif content is None or content == [] or ttl_ms == -2:
                continue
            elif reader.kind is None:
                yield Entry(database, name, content, is_collection=False, expiry=expiry)
            elif name in expiring:
                yield Skipped(database, name, "a hash whose fields have TTLs of their own, which dynafast lacks")
            elif (data := _encoded(reader.kind, content)) is None:
                yield Skipped(database, name, f"a {reader.kind.name} {_TOO_LARGE}")
            else:
                yield Entry(database, name, data, is_collection=True, expiry=expiry)

    def _with_field_ttls(self, hashes: Sequence[tuple[bytes, Any]]) -> set[bytes]:
        """Return the names of the hashes that have a field with a TTL, given their contents."""
        asked = [
            (name, content[::2])
            for name, content in hashes
            if self._has_field_ttls and isinstance(content, list) and content
        ]
        replies = self._pipeline([("HPTTL", name, "FIELDS", len(fields), *fields) for name, fields in asked])
        if any(isinstance(reply, redis.ResponseError) and "unknown command" in str(reply) for reply in replies):
            self._has_field_ttls = False
        return {
            name for (name, _), ttls in zip(asked, replies, strict=True) if isinstance(ttls, list) and max(ttls) >= 0
        }

    def _ask(self, command: Command) -> Any:
        (reply,) = self._pipeline([command])
        self._check(
            reply, str(command[0]), "the source must be a Redis or Valkey server, and its user may need more rights"
        )
        return reply

    def _check(self, reply: object, command: str, remedy: str) -> None:
        if isinstance(reply, redis.ResponseError):
            raise DynafastError(f"{self._place} refused {command} ({reply}): {remedy}")

    def _pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Return the reply to each command; an error reply as a `redis.ResponseError`."""
        try:
            return self._exchange(commands) if commands else []
        except redis.AuthenticationError as error:
            raise DynafastError(
                f"{self._place} needs a valid password: put it in the URL, as in redis://USER:PASSWORD@HOST, "
                "or in the variable REDISCLI_AUTH"
            ) from error
        except redis.BusyLoadingError as error:
            raise NotReachedError(f"{self._place} is still loading its data: try again when it has finished") from error
        except (redis.RedisError, hiredis.ProtocolError, OSError) as error:
            raise NotReachedError(
                f"no response from a Redis server at {self._place} ({error}). Check the address, and whether it needs "
                "rediss:// for TLS. The import can be run again"
            ) from error

    def _exchange(self, commands: Sequence[Command]) -> list[Any]:
        """Send *commands* and parse the replies with hiredis alone: redis-py takes microseconds for each."""
        packed = b"".join(map(hiredis.pack_command, commands))  # type: ignore[arg-type]
        self._connection.send_packed_command([packed])
        replies: list[Any] = []
        incomplete = object()
        parser = hiredis.Reader(replyError=_reply_error, notEnoughData=incomplete)
        while len(replies) < len(commands):
            if not (received := self._connection._sock.recv(RECEIVE_SIZE)):
                raise redis.ConnectionError("it closed the connection")
            parser.feed(received)
            replies += iter(parser.gets, incomplete)
        return replies


def _reply_error(text: str) -> redis.ResponseError:
    """Return the error in a reply. Raise one that concerns the connection or the server, and not the command."""
    error: Exception = DefaultParser.parse_error(text)  # type: ignore[no-untyped-call]
    if not isinstance(error, redis.ResponseError):
        raise error
    return error


def _name_max(database: int) -> int:
    """Return how many bytes a key may have; 0 in a database that dynafast lacks."""
    return KEY_MAX - len(ATOMIC_PREFIX) - len(database_prefix(database)) if database < DATABASES_COUNT else 0


def _bad_name(database: int, name: bytes) -> str | None:
    if database >= DATABASES_COUNT:
        return f"dynafast has only the databases 0 to {DATABASES_COUNT - 1}"
    most = _name_max(database)
    if not 0 < len(name) <= most:
        return f"a key of {len(name):,} bytes; it must have 1 to {most:,}"
    return (
        "the key begins with a prefix that dynafast reserves"
        if not database and name.startswith(RESERVED_PREFIX)
        else None
    )


def _bad_type(kind: bytes) -> str:
    if kind == b"stream":
        return "a stream; dynafast has no streams"
    return f"of the module type {kind.decode('ascii', 'replace')!r}; dynafast has no modules"


def _refused(error: redis.ResponseError) -> str:
    if str(error).startswith("WRONGTYPE"):
        return "its type changed while it was read: run the import again"
    return f"the source refused to read it: {error}"


def _encoded(kind: Type, content: list[bytes]) -> bytes | None:
    """Return a collection as nodes store it, given the server's reply; None if it is too large."""
    members = dict(zip(content[::2], map(float, content[1::2]), strict=True)) if kind is ZSET else kind.unpack(content)
    value = Value(None, 0, 0)
    with suppress(UnsupportedError):
        value.save(kind, members)
    return value.data
