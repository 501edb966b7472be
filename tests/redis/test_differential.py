"""Sequences of commands get the same replies from dynafast as from a real redis-server, but for `DIFFERENCES`.

REDIS_EXAMPLES=5000 searches longer, and with new seeds.
"""

import os
import re
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dynafast._ext.data.values import END_MAX
from dynafast.core.redis.differences import DIFFERENCES
from dynafast.core.redis.table import COMMANDS, RANDOM, READ, REFUSED, WRITE, Words, rows
from tests.redis.commands import CALL, FILLING, PCALL, ROWS, command_of
from tests.redis.servers import Ours, Real, Reply, lone_node, redis_server

EXAMPLES = int(os.environ.get("REDIS_EXAMPLES", "0"))
REFUSAL = re.compile("|".join(each.refusal for each in DIFFERENCES.values() if each.refusal).encode())
UNORDERED = {b"SMEMBERS", b"SUNION", b"SINTER", b"SDIFF", b"KEYS", b"SSCAN", b"SCAN"}
BY_NAME = {row.name: row for row in ROWS}
WHOLE = ("TYPE", "GET", "HGETALL", "SMEMBERS", "LRANGE 0 -1", "ZRANGE 0 -1 WITHSCORES", "PTTL")

Step = tuple[int, Words]  # which of two connections sends which command


class Diverged(Exception):
    """The servers differ for a reason in `DIFFERENCES`, so later replies cannot be compared."""

    def __init__(self, reason: str) -> None:
        super().__init__(DIFFERENCES[reason].text)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    with redis_server(tmp_path_factory.mktemp("r")) as path:
        yield path


def name_of(words: Words) -> bytes:
    return words[4] if words[1:2] in ([CALL], [PCALL]) else words[0]


def comparable(reply: Reply, name: bytes) -> Any:
    """Return what must be equal of a reply: of an error its code, of a random member that there is one."""
    mark, value = reply
    if mark == "-":
        return mark, value.split()[0]
    if isinstance(value, list):
        items = [comparable(item, name) for item in value]
        if name.endswith(b"SCAN") and value and isinstance(value[-1].value, list):
            return mark, items
        if name == b"ZSCAN":
            return mark, sorted(zip(items[::2], items[1::2], strict=True))
        return mark, sorted(items) if name in UNORDERED else items
    if value is not None and (name in (b"TIME", b"RANDOMKEY") or (name in COMMANDS and COMMANDS[name].flags & RANDOM)):
        return "any"
    if mark == ":" and name in (b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME") and int(value) > 0:
        seconds = int(value) // (1000 if name.startswith(b"P") else 1)
        if seconds > END_MAX // 1000 - 2**32:
            raise Diverged("far expiry")
        exact = b"TIME" in name and seconds in range(4102444800, 4102446000)
        return mark, value if exact else pytest.approx(seconds, abs=300)
    return mark, b"0" if value == b"-0" and name.startswith(b"Z") else value  # the difference "zero"


def agree(ours: Reply, real: Reply, name: bytes) -> bool:
    """Return whether two replies are equal, or Redis's is the first page of a scan that ours returns whole."""
    if (ours, real) == ((":", b"%d" % (2**63 - 1)), (":", b"%d" % -(2**63))):
        raise Diverged("scripts")  # Redis casts a Lua number that is too large, which overflows on x86
    if name.endswith(b"SCAN") and ours.mark == real.mark == "*" and real.value[0].value != b"0":
        return ours.value[0].value == b"0" and set(real.value[1].value) <= set(ours.value[1].value)
    return comparable(ours, name) == comparable(real, name)


def has_refusal(reply: Reply) -> bool:
    if isinstance(reply.value, list):
        return any(map(has_refusal, reply.value))
    return reply.mark == "-" and REFUSAL.search(reply.value) is not None


class Pair:
    """One connection to each server."""

    def __init__(self, ours: Ours, real: Real) -> None:
        self.ours, self.real = ours, real
        self.queued: list[bytes] = []
        self.epoch = 0

    def ask(self, words: Words) -> None:
        name, connection = name_of(words), self.ours.connection
        in_multi, replica = connection.in_multi, self.ours.member.node.cluster.replica
        paged = name.endswith(b"SCAN") and b"COUNT" in map(bytes.upper, words)
        if name == b"SCAN" and words[1:2] != [b"0"] and b"".join(words[1:2]).lstrip(b"+-").isdigit():
            paged = True  # a cursor that the server has not given out starts anywhere
        if in_multi and (paged or name == b"SPOP"):
            return
        if connection.session.watch is None:
            self.epoch = replica.epoch
        ours = self.ours.reply(*words)
        if has_refusal(ours):
            if ours.mark != "-":
                raise Diverged("transactions")
            if in_multi:  # discard the transaction at Redis too, or fail it
                self.real.ask(b"DISCARD" if name == b"EXEC" else b"GET")
                self.queued = []
            return
        if paged and ours.mark == "*":
            return  # the difference "order": Redis may return a shorter page
        real = self.real.ask(*words)
        if name == b"EXEC" and ours != real and not ours.value and replica.epoch != self.epoch:
            raise Diverged("watch")
        if name == b"EXEC" and isinstance(ours.value, list) and isinstance(real.value, list):
            for queued, *both in zip(self.queued, ours.value, real.value, strict=True):
                assert agree(*both, queued), (queued, both)
        else:
            assert agree(ours, real, name), (words, ours, real)
        self.queued = [*self.queued, *[name] * (ours == ("+", b"QUEUED"))] if connection.in_multi else []
        if name == b"SPOP" and ours.mark != "-" and ours.value:
            raise Diverged("order")


def compare(server: Path, protocol: int, steps: list[Step]) -> None:
    """Send the steps to both servers, and then read all that they hold. With RESP2, ours runs them key by key."""
    member = lone_node().members[0]
    with ExitStack() as stack:
        *pairs, last = [
            Pair(Ours(member, all_atomic=True, key_by_key=protocol == 2), stack.enter_context(closing(Real(server))))
            for _ in range(3)
        ]
        last.real.ask(b"FLUSHALL")
        last.real.ask(b"SCRIPT", b"FLUSH")
        for pair in pairs:
            assert pair.ours.reply(b"HELLO", b"%d" % protocol).mark == pair.real.ask(b"HELLO", b"%d" % protocol).mark
        try:
            for number, words in steps:
                pairs[number].ask(words)
            for key in (b"k", b"l"):
                for name, *rest in map(str.split, WHOLE):
                    last.ask([name.encode(), key, *map(str.encode, rest)])
        except Diverged:
            pass


def steps_of(family: str, seeds: list[int]) -> list[Step]:
    """Return a few steps for each seed: mostly commands on one type, some in a transaction, some after WATCH."""
    steps: list[Step] = []
    own = [row for row in ROWS if row.family == family]

    def some(rng: Random, number: int, most: int) -> None:
        for _ in range(rng.randint(1, most)):
            row = rng.choice(rng.choices((own, [BY_NAME[FILLING[family]]], ROWS), (5, 2, 3))[0])
            steps.append((number, command_of(row, rng.getrandbits(32), len(steps))))

    for rng in map(Random, seeds):
        number, chance = rng.randrange(2), rng.random()
        if chance < 0.15:
            steps.append((number, [b"WATCH", b"k"]))
            some(rng, 1 - number, 2)
        if chance < 0.25:
            steps.append((number, [b"MULTI"]))
        some(rng, number, 3)
        if chance < 0.25:
            steps.append((number, [b"EXEC"]))
    # Redis defines ranges of members only where all scores are equal.
    lexical = any(b"LEX" in word.upper() for _, words in steps for word in words)
    return [step for step in steps if _fits(step[1], equal_scores=lexical and seeds[0] % 3 == 0)]


def _fits(words: Words, *, equal_scores: bool) -> bool:
    if not equal_scores:
        return not any(b"LEX" in word.upper() for word in words)
    if name_of(words) == b"ZADD" and b"INCR" not in map(bytes.upper, words):
        first = next((at for at, word in enumerate(words) if word == b"ZADD"), 0) + (2 if words[0] == b"ZADD" else 1)
        first += sum(word.upper() in (b"NX", b"XX", b"GT", b"LT", b"CH") for word in words[first:])
        words[first::2] = [b"0"] * len(words[first::2])
        return True
    return name_of(words) not in (b"ZADD", b"ZINCRBY")


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("family", FILLING)
@settings(max_examples=EXAMPLES or 40, derandomize=not EXAMPLES, suppress_health_check=list(HealthCheck))
@given(seeds=st.lists(st.integers(0, 2**32), min_size=12, max_size=40, unique=True))
def test_replies_equal_those_of_redis(server: Path, family: str, protocol: int, seeds: list[int]) -> None:
    compare(server, protocol, steps_of(family, seeds))


@pytest.mark.parametrize("family", ["hashes", "sets", "zsets", "lists"])
@pytest.mark.parametrize("size", [11, 23, 126])
def test_replies_equal_those_of_redis_on_larger_collections(server: Path, family: str, size: int) -> None:
    """One command with so many members decodes the collection. The others then work on the bytes that it has stored."""
    members = [b"m" * (number % 40) + b"%d" % number for number in range(size)]
    if family == "hashes":
        members = [word for member in members for word in (member, b"1")]
    elif family == "zsets":
        members = [word for member in members for word in (b"%d" % (len(member) % 5), member)]
    own = [row for row in ROWS if row.family == family and row.name != b"SPOP"]
    rng, steps = Random(size), []
    for number in range(EXAMPLES or 400):
        if number % 20 == 0:
            steps.append((0, [FILLING[family], b"k", *members]))
        steps.append((0, command_of(rng.choice(own), rng.getrandbits(32), number)))
    compare(server, 2, [step for step in steps if _fits(step[1], equal_scores=False)])


def test_the_comparison_notices_a_difference(server: Path) -> None:
    with pytest.raises(AssertionError):
        compare(server, 2, [(0, [b"CONFIG", b"GET", b"appendonly"])])


def test_the_table_has_the_arities_flags_and_key_positions_of_redis(server: Path) -> None:
    with closing(Real(server)) as real:
        for row in rows():
            if row.name.startswith((b"SENTINEL", b"CLIENT SETINFO")):  # of another mode, and of Redis 7.2
                continue
            [found] = real.ask(b"COMMAND", b"INFO", row.name.replace(b" ", b"|")).value
            arity, flags, *keys = (item.value for item in found.value[1:6])
            assert int(arity) == row.arity or row.name == b"COMMAND LIST", row.name
            if row.name == b"SLOWLOG RESET":  # Redis flags it as admin; here it needs a token that may write
                continue
            if row.family not in ("connection", "scripting", "transactions"):
                assert tuple(map(int, keys)) == row.keys[:3], row.name
                named = {flag.value for flag in flags}
                assert (b"readonly" in named, b"write" in named) == (bool(row.flags & READ), bool(row.flags & WRITE))


def test_every_command_of_redis_on_collections_is_served_or_refused_with_a_reason(server: Path) -> None:
    refused = {name.encode() for names in REFUSED.values() for name in names.split()}
    with closing(Real(server)) as real:
        for category in (b"hash", b"set", b"sortedset", b"list"):
            names = {item.value.upper() for item in real.ask(b"ACL", b"CAT", category).value}
            assert names - refused - COMMANDS.keys() == set()
