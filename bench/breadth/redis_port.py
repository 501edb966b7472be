"""Operations through the Redis port, on raw connections: redis-py would cost more than the servers do."""

import random
import socket
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from hashlib import sha1
from itertools import count, cycle, islice
from typing import Any

import hiredis

from bench.breadth.measuring import SIZES, Job, Operations, text
from bench.breadth.stores import Store
from bench.load import LoadError

CONNECTIONS = 16
REPLY_S = 60.0
# The number of members, and the bytes of each.
COLLECTIONS = {"10": (10, 16), "1,000": (1000, 16), "the limit": (1023, 112)}
SCRIPTS = {
    "WINDOW": b"""
        local hits = redis.call('incr', KEYS[1])
        if hits == 1 then redis.call('expire', KEYS[1], 600) end
        return hits""",
    "UNLOCK": b"""
        if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end
        return redis.call('del', KEYS[1])""",
    "BUCKET": b"""
        local state = redis.call('hmget', KEYS[1], 'tokens', 'time')
        local gained = (ARGV[1] - (tonumber(state[2]) or 0)) / 10
        local tokens = math.min(100, (tonumber(state[1]) or 100) + gained) - 1
        redis.call('hset', KEYS[1], 'tokens', tokens, 'time', ARGV[1])
        return redis.call('expire', KEYS[1], 600)""",
    "LOG": b"""
        redis.call('zremrangebyrank', KEYS[1], 0, 0)
        local hits = redis.call('zcard', KEYS[1])
        redis.call('zadd', KEYS[1], ARGV[1], ARGV[1])
        redis.call('expire', KEYS[1], 600)
        return hits""",
}

_NUMBERS = count(1_000_000)

Command = Sequence[bytes]


class Link:
    """A connection that speaks RESP."""

    def __init__(self, port: int, stack: ExitStack) -> None:
        self._socket = stack.enter_context(socket.create_connection(("127.0.0.1", port), timeout=REPLY_S))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = hiredis.Reader()

    def send(self, *commands: Command) -> None:
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(words)) for words in commands))

    def reply(self) -> Any:
        """Return the next reply. Raises LoadError if that is an error, or a transaction's with one."""
        while (reply := self._reader.gets()) is False:
            if not (data := self._socket.recv(65536)):
                raise LoadError("the server closed the connection before it replied")
            self._reader.feed(data)
        for part in reply if isinstance(reply, list) else [reply]:
            if isinstance(part, hiredis.ReplyError):
                raise LoadError(f"the server replied: {part}")
        return reply

    def ask(self, *words: bytes) -> Any:
        self.send(words)
        return self.reply()


def _links(store: Store, stack: ExitStack, number: int) -> list[Link]:
    return [Link(port, stack) for port in islice(cycle(store.ports), number)]


@dataclass(frozen=True, slots=True)
class Commands:
    """An operation that each connection runs on a key of its own.

    Attributes:
        template: its commands. ";" separates round trips, and "," the commands of one. `_blanks` has the placeholders.
        fill: the template that first writes each key.
        size: the bytes of a value, or of a member that has none.
        members: of a collection, or the keys of a command that has several.
        keys: how many keys the connections choose from.
    """

    template: str
    fill: str = ""
    size: int = 100
    members: int = 1
    keys: int = 64

    def _blanks(self) -> dict[str, Callable[[bytes], list[bytes]]]:
        """Return the placeholders, each with a function from the key to its words."""
        has_values = "FIELDS" in self.fill or "PAIRS" in self.fill
        names = [b"%d:%b" % (number, b"" if has_values else text(self.size - 5)) for number in range(self.members)]
        return {
            "KEY": lambda key: [key],
            "VALUE": lambda _: [text(self.size)],
            "NUMBER": lambda _: [b"%d" % next(_NUMBERS)],
            "MEMBER": lambda _: [random.choice(names)],
            "MEMBERS": lambda _: names,
            "FIELDS": lambda _: [word for name in names for word in (name, text(self.size))],
            "SCORES": lambda _: [word for score, name in enumerate(names) for word in (b"%d" % score, name)],
            "KEYS": lambda key: [key + name for name in names],
            "PAIRS": lambda key: [word for name in names for word in (key + name, text(self.size))],
        }

    def __call__(self, store: Store, stack: ExitStack) -> Job:
        prefix = next(_NUMBERS)
        keys = [b"%d:%d:" % (prefix, number) for number in range(self.keys)]
        links = _links(store, stack, min(self.keys, CONNECTIONS))
        blanks = self._blanks()
        for name in SCRIPTS.keys() & self.template.split():
            links[0].ask(b"SCRIPT", b"LOAD", SCRIPTS[name])
            blanks[name] = partial(_constant, sha1(SCRIPTS[name]).hexdigest().encode())

        def expanded(command: str, key: bytes) -> Command:
            parts = (blanks[word](key) if word in blanks else [word.encode()] for word in command.split())
            return [word for part in parts for word in part]

        def exchange(template: str, chosen: Sequence[bytes]) -> None:
            for trip in template.split(";"):
                commands = trip.split(",")
                for link, key in zip(links, chosen, strict=True):
                    link.send(*(expanded(command, key) for command in commands))
                for link in links:
                    for _ in commands:
                        link.reply()

        def fill() -> None:
            for first in range(0, self.keys, len(links)):
                exchange(self.fill, keys[first : first + len(links)])

        def run() -> None:
            exchange(self.template, random.sample(keys, len(links)))

        if self.fill:
            fill()
        return Job(run, len(links), fill if self.template.startswith("DEL") else None)


def _constant(word: bytes, _key: bytes) -> list[bytes]:
    return [word]


def _publish(subscribers: int, patterns: int, store: Store, stack: ExitStack) -> Job:
    senders = _links(store, stack, CONNECTIONS)
    receivers = _links(store, stack, subscribers)
    for link in receivers:
        link.ask(b"SUBSCRIBE", b"news")
    for number in range(patterns):
        receivers[0].ask(b"PSUBSCRIBE", b"topic%d.*" % number)

    def run() -> None:
        for link in senders:
            link.send([b"PUBLISH", b"news", text(100)])
        for link in senders + receivers * len(senders):
            link.reply()

    return Job(run, len(senders))


def strings() -> Operations:
    templates = ["GET KEY", "TTL KEY", "SET KEY VALUE", "EXPIRE KEY NUMBER", "GETEX KEY EX NUMBER", "APPEND KEY x"]
    operations: Operations = {}
    for label, size in SIZES.items():
        keys = CONNECTIONS if size > 100_000 else 256
        for template in templates:
            name = f"{template.split()[0]}, {label}"
            operations[name] = Commands(template, "SET KEY VALUE EX 3600", size=size, keys=keys)
    return operations


def of_tenants() -> Operations:
    """Return a command of each kind that a limit admits in its own way."""
    return {
        "GET": Commands("GET KEY", "SET KEY VALUE"),
        "SET": Commands("SET KEY VALUE"),
        "HGET": Commands("HGET KEY MEMBER", "HSET KEY FIELDS", members=10),
        "HSET": Commands("HSET KEY MEMBER VALUE", "HSET KEY FIELDS", members=10),
        "MGET, 100 keys": Commands("MGET KEYS", "MSET PAIRS", members=100, keys=CONNECTIONS),
    }


def collections() -> Operations:
    rows = [
        ("HGET", "HGET KEY MEMBER", "HSET KEY FIELDS"),
        ("HSET", "HSET KEY MEMBER VALUE", "HSET KEY FIELDS"),
        ("HGETALL", "HGETALL KEY", "HSET KEY FIELDS"),
        ("SISMEMBER", "SISMEMBER KEY MEMBER", "SADD KEY MEMBERS"),
        ("SADD + SREM", "SADD KEY x; SREM KEY x", "SADD KEY MEMBERS"),
        ("SADD of an existing member", "SADD KEY MEMBER", "SADD KEY MEMBERS"),
        ("LRANGE", "LRANGE KEY 0 9", "RPUSH KEY MEMBERS"),
        ("LPUSH + RPOP", "LPUSH KEY MEMBER; RPOP KEY", "RPUSH KEY MEMBERS"),
        ("ZSCORE", "ZSCORE KEY MEMBER", "ZADD KEY SCORES"),
        ("ZINCRBY", "ZINCRBY KEY 1 MEMBER", "ZADD KEY SCORES"),
        ("ZREVRANGE", "ZREVRANGE KEY 0 9 WITHSCORES", "ZADD KEY SCORES"),
    ]
    return {
        f"{name}, {label}": Commands(template, fill, size=size, members=members, keys=32)
        for name, template, fill in rows
        for label, (members, size) in COLLECTIONS.items()
    }


def batches() -> Operations:
    operations: Operations = {
        f"{template.split()[0]}, {members:,} keys": Commands(template, "MSET PAIRS", members=members, keys=keys)
        for template in ("MGET KEYS", "MSET PAIRS", "DEL KEYS")
        for members, keys in ((10, CONNECTIONS), (1000, 2))
    }
    operations |= {
        "MULTI with INCR and EXPIRE": Commands("MULTI, INCR KEY, EXPIRE KEY 600, EXEC"),
        "WATCH, GET, MULTI with SET": Commands("WATCH KEY; GET KEY; MULTI, SET KEY VALUE, EXEC", "SET KEY VALUE"),
        "Lua: fixed window": Commands("EVALSHA WINDOW 1 KEY"),
        "Lua: token bucket": Commands("EVALSHA BUCKET 1 KEY NUMBER"),
        "Lua: SET NX and unlock": Commands("SET KEY me NX PX 9000; EVALSHA UNLOCK 1 KEY me"),
    }
    logs = {
        "MULTI": "MULTI, ZREMRANGEBYRANK KEY 0 0, ZADD KEY NUMBER NUMBER, ZCARD KEY, EXPIRE KEY 600, EXEC",
        "Lua": "EVALSHA LOG 1 KEY NUMBER",
    }
    operations |= {
        f"{name}: sliding log of {members:,}": Commands(template, "ZADD KEY SCORES", size=16, members=members)
        for members in (10, 1000)
        for name, template in logs.items()
    }
    return operations | {
        f"PUBLISH to {subscribers}, {patterns} patterns": partial(_publish, subscribers, patterns)
        for subscribers, patterns in ((1, 0), (100, 0), (1, 100))
    }
