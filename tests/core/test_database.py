"""Database 1 of redis clients: what its commands do, transactions, and lists of all keys, on nodes in memory."""

import time
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from dynafast._ext.data.values import CommandError, Value, run_one
from dynafast.core.redis.patterns import glob
from dynafast.core.redis.table import COMMANDS
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.oracle.resp import Error

NOW = 1_700_000_000_000
ALONE = Cluster(1, replicas=1, r=1, w=1)
WRONG = "value is not an integer"

# The commands on one key, each with its reply: None is null, a str a status or a part of an error.
STRINGS: list[list[tuple[str, Any]]] = [
    [
        ("SET a", "OK"),
        ("GET", b"a"),
        ("SET b NX", None),
        ("SET b XX GET", b"a"),
        ("GET", b"b"),
        ("DEL", 1),
        ("SET c XX", None),
    ],
    [
        ("SETNX a", 1),
        ("SETNX b", 0),
        ("GETSET c", b"a"),
        ("GETDEL", b"c"),
        ("GETDEL", None),
        ("EXISTS", 0),
        ("TYPE", "none"),
    ],
    [("INCR", 1), ("INCRBY 41", 42), ("DECR", 41), ("DECRBY 50", -9), ("GET", b"-9"), ("TYPE", "string")],
    [("SET x", "OK"), ("INCR", WRONG), ("GET", b"x"), ("SET 9223372036854775807", "OK"), ("INCR", "overflow")],
    [
        ("INCRBYFLOAT 0.1", b"0.1"),
        ("INCRBYFLOAT 0.2", b"0.3"),
        ("INCRBYFLOAT 5e3", b"5000.29999999999999982"),
        ("INCRBYFLOAT inf", "Infinity"),
        ("INCRBYFLOAT x", "float"),
    ],
    [("APPEND ab", 2), ("APPEND cd", 4), ("GETRANGE 1 2", b"bc"), ("GETRANGE -2 -1", b"cd"), ("GETRANGE 3 1", b"")],
    [("SETRANGE 3 x", 4), ("GET", b"\0\0\0x"), ("STRLEN", 4), ("SETRANGE -1 x", "out of range")],
    [
        ("SET a EX 10", "OK"),
        ("TTL", 10),
        ("PTTL", 10_000),
        ("EXPIRETIME", NOW // 1000 + 10),
        ("SET b KEEPTTL", "OK"),
        ("TTL", 10),
    ],
    [
        ("EXPIRE 5", 0),
        ("TTL", -2),
        ("SET a", "OK"),
        ("TTL", -1),
        ("EXPIRE 5", 1),
        ("PERSIST", 1),
        ("PERSIST", 0),
        ("TTL", -1),
    ],
    [
        ("SET a", "OK"),
        ("EXPIRE 5 XX", 0),
        ("EXPIRE 5 NX", 1),
        ("EXPIRE 4 GT", 0),
        ("EXPIRE 4 LT", 1),
        ("EXPIRE -1", 1),
        ("GET", None),
    ],
    [
        ("SETEX 5 a", "OK"),
        ("GETEX PERSIST", b"a"),
        ("TTL", -1),
        ("GETEX PX 70", b"a"),
        ("PTTL", 70),
        ("PSETEX 0 a", "invalid expire"),
    ],
    [
        ("SET a EX 0", "invalid expire"),
        ("SET a EX x", WRONG),
        ("SET a NX XX", "syntax"),
        ("SET a EX", "syntax"),
        ("GET a", "wrong"),
    ],
]


@pytest.mark.parametrize("story", STRINGS)
def test_commands_on_a_string(story: list[tuple[str, Any]]) -> None:
    value = Value(None, 0, NOW)
    for typed, wanted in story:
        reply = run_one(value, typed.encode().split())
        if isinstance(reply, str) and reply.startswith("-"):
            assert wanted in reply, typed
        else:
            assert reply == wanted, typed


def test_a_value_that_is_over_is_none() -> None:
    value = Value(b"a", NOW + 1, NOW)
    assert run_one(value, [b"PEXPIREAT", b"%d" % NOW]) == 1
    assert (value.data, value.end) == (None, 0)


@pytest.mark.parametrize(
    ("pattern", "fits", "not_"),
    [
        ("a*", "a abc", "ba"),
        ("?b", "ab", "b abb"),
        ("[a-c]x", "ax cx", "dx"),
        ("[^a]", "b", "a"),
        ("\\*", "*", "a"),
        ("[b", "b", "[ a"),
    ],
)
def test_patterns(pattern: str, fits: str, not_: str) -> None:
    assert all(glob(pattern.encode()).fullmatch(word.encode()) for word in fits.split())
    assert not any(glob(pattern.encode()).fullmatch(word.encode()) for word in not_.split())


def fits(pattern: str, text: str) -> bool:
    """Say by definition whether a pattern of letters, ``*`` and ``?`` describes a text."""
    if not pattern:
        return not text
    if pattern[0] == "*":
        return fits(pattern[1:], text) or (bool(text) and fits(pattern, text[1:]))
    return bool(text) and pattern[0] in ("?", text[0]) and fits(pattern[1:], text[1:])


@given(st.text("ab*?", max_size=8), st.text("ab", max_size=8))
def test_patterns_match_as_defined(pattern: str, text: str) -> None:
    assert bool(glob(pattern.encode()).fullmatch(text.encode())) == fits(pattern, text)


@pytest.mark.parametrize("length", [63, 64, 65, 128, 255])
def test_long_patterns_match_at_every_place(length: int) -> None:
    assert glob(b"a" * length).fullmatch(b"a" * length)
    for at in range(length):
        pattern = glob(b"a" * at + b"*" + b"b" * (length - at))
        assert pattern.fullmatch(b"a" * at + b"ba" + b"b" * (length - at))
        assert not pattern.fullmatch(b"a" * at + b"ba" + b"b" * (length - at - 1))


@pytest.mark.alone
def test_no_pattern_takes_long() -> None:
    begun = time.process_time()
    assert not glob(b"a*" * 127 + b"b").fullmatch(b"a" * 4000)
    assert not glob(b"*" + b"?" * 253 + b"b*").fullmatch(b"a" * 10_000_000)
    assert time.process_time() - begun < 1.0
    with pytest.raises(CommandError, match="at most 256 bytes"):
        glob(b"*" * 257)


WORDS = [
    b"",
    b"k",
    b"0",
    b"1",
    b"-1",
    b"5",
    b"9" * 5000,
    b"100000000000",
    b"1e999999",
    b"nan",
    b"*",
    b"EX",
    b"GET",
    b"\xff",
]
NAMES = sorted(name for name in COMMANDS if name != b"QUIT" and b"SUBSCRIBE" not in name)


@settings(max_examples=300)
@given(st.lists(st.tuples(st.sampled_from(NAMES), st.lists(st.sampled_from(WORDS), max_size=4)), max_size=5))
def test_every_command_is_answered_whatever_its_arguments(commands: list[tuple[bytes, list[bytes]]]) -> None:
    pipe = RedisPipe(ALONE.members[0])
    pipe.ask(b"SELECT", b"%d" % (len(commands) % 4 > 0))
    for name, words in commands:
        pipe.ask(name, *words)


@pytest.fixture(params=["one", "some"])
def pipe(request: pytest.FixtureRequest) -> RedisPipe:
    """A client of a lone node, and of one of four, which passes on what is about others' keys."""
    cluster = Cluster(1, replicas=1, r=1, w=1) if request.param == "one" else Cluster(4)
    pipe = RedisPipe(cluster.members[0])
    assert pipe.ask(b"SELECT", b"1") == "OK"
    return pipe


def test_databases_are_apart(pipe: RedisPipe) -> None:
    assert pipe.ask(b"SET", b"k", b"one") == "OK"
    assert pipe.ask(b"SELECT", b"0") == "OK"
    assert pipe.ask(b"GET", b"k") is None
    assert "database 1" in str(pipe.ask(b"INCR", b"k"))
    assert "0 and 1" in str(pipe.ask(b"SELECT", b"2"))


def test_several_keys_and_all_keys(pipe: RedisPipe) -> None:
    assert pipe.ask(b"MSET", b"a", b"1", b"b", b"2", b"a", b"3") == "OK"
    assert pipe.ask(b"MGET", b"a", b"none", b"b") == [b"3", None, b"2"]
    assert pipe.ask(b"EXISTS", b"a", b"a", b"none") == 2
    assert sorted(pipe.ask(b"KEYS", b"*")) == [b"a", b"b"]
    assert pipe.ask(b"DBSIZE") == 2
    found, cursor = [], b"0"
    while True:
        cursor, keys = pipe.ask(b"SCAN", cursor, b"MATCH", b"[ab]", b"COUNT", b"1")
        found += keys
        if cursor == b"0":
            break
    assert sorted(found) == [b"a", b"b"]
    assert pipe.ask(b"UNLINK", b"a", b"none") == 1
    assert pipe.ask(b"FLUSHDB") == "OK"
    assert pipe.ask(b"RANDOMKEY") is None


def test_pipelined_commands_take_effect_in_order(pipe: RedisPipe) -> None:
    for number in range(20):
        pipe.send(b"SET", b"k", b"%d" % number)
        pipe.send(b"GET", b"k")
        pipe.send(b"SET", b"other", b"x")
    assert pipe.wait(60)[1::3] == [b"%d" % number for number in range(20)]


def test_a_transaction_is_done_as_a_whole_or_not_at_all(pipe: RedisPipe) -> None:
    assert pipe.ask(b"MULTI") == "OK"
    assert pipe.ask(b"INCR", b"n") == "QUEUED"
    assert pipe.ask(b"EXPIRE", b"n", b"60") == "QUEUED"
    assert pipe.ask(b"MSET", b"x", b"1", b"y", b"2") == "QUEUED"
    assert pipe.ask(b"EXEC") == [1, 1, "OK"]
    pipe.ask(b"MULTI")
    pipe.ask(b"INCR", b"n")
    assert isinstance(pipe.ask(b"BLPOP", b"l", b"1"), Error)
    assert "EXECABORT" in str(pipe.ask(b"EXEC"))
    assert pipe.ask(b"GET", b"n") == b"1"
    pipe.ask(b"MULTI")
    pipe.ask(b"INCR", b"n")
    assert pipe.ask(b"DISCARD") == "OK"
    assert isinstance(pipe.ask(b"EXEC"), Error)


def test_a_watched_key_must_not_have_changed(pipe: RedisPipe) -> None:
    other = RedisPipe(pipe.member)
    other.ask(b"SELECT", b"1")
    for key, changed, wanted in ((b"k", False, ["OK"]), (b"k", True, None), (b"new", True, None)):
        assert pipe.ask(b"WATCH", key) == "OK"
        if changed:
            other.ask(b"SET", key, b"by another")
        pipe.ask(b"MULTI")
        pipe.ask(b"SET", key, b"mine")
        assert pipe.ask(b"EXEC") == wanted
    pipe.ask(b"WATCH", b"k")
    pipe.ask(b"MULTI")
    pipe.ask(b"SET", b"another", b"x")
    assert "EXECABORT" in str(pipe.ask(b"EXEC"))
    assert pipe.ask(b"GET", b"another") is None


@pytest.mark.parametrize("commands", [[], [b"PUBLISH channel message"], [b"SET k mine"]])
def test_a_watch_counts_for_every_transaction_and_outlives_select(pipe: RedisPipe, commands: list[bytes]) -> None:
    other = RedisPipe(pipe.member)
    other.ask(b"SELECT", b"1")
    for changed in (False, True):
        assert pipe.ask(b"WATCH", b"k") == "OK"
        if changed:
            other.ask(b"SET", b"k", b"by another")
        pipe.ask(b"SELECT", b"0")
        pipe.ask(b"SELECT", b"1")
        pipe.ask(b"MULTI")
        for words in commands:
            assert pipe.ask(*words.split()) == "QUEUED"
        assert (pipe.ask(b"EXEC") is None) == changed


@pytest.mark.slow
def test_no_reply_has_more_than_64_mib_of_values(pipe: RedisPipe) -> None:
    keys = [b"%d" % number for number in range(9)]
    for key in keys:
        pipe.ask(b"SETRANGE", key, b"8000000", b"x")
    assert "67108864 bytes" in str(pipe.ask(b"MGET", *keys))
    assert len(pipe.ask(b"MGET", *keys[1:])) == 8
    pipe.ask(b"MULTI")
    for key in keys:
        pipe.ask(b"GET", key)
    pipe.ask(b"INCR", b"n")
    *values, counted = pipe.ask(b"EXEC")
    [refused] = [value for value in values if isinstance(value, Error)]
    assert ("67108864 bytes" in refused, counted) == (True, 1)


def test_commands_on_one_key_that_read_and_write_too_much_do_nothing(pipe: RedisPipe) -> None:
    pipe.ask(b"SETRANGE", b"k", b"8000000", b"x")
    pipe.ask(b"MULTI")
    for _ in range(10):
        pipe.ask(b"APPEND", b"k", b"y")
    assert all("nothing was done" in str(reply) for reply in pipe.ask(b"EXEC"))
    assert pipe.ask(b"STRLEN", b"k") == 8_000_001


@pytest.mark.alone
def test_long_commands_take_time_that_grows_with_their_length() -> None:
    """And not with its square: three times the words would take nine times as long."""
    pipe = RedisPipe(ALONE.members[0])
    pipe.ask(b"SELECT", b"1")

    def took(words: int) -> float:
        begun = time.process_time()
        assert len(pipe.ask(b"MGET", *[b"none"] * words)) == words
        pipe.ask(b"SCAN", b"0", *[b"COUNT", b"1"] * (words // 2))
        pipe.ask(b"SET", b"k", b"v", *[b"GET"] * words)
        return time.process_time() - begun

    assert took(90_000) < 6 * took(30_000) + 1
    assert "100000 words" in str(pipe.ask(b"DEL", *[b"none"] * 100_000))


def test_a_sentinel_names_this_node(pipe: RedisPipe) -> None:
    assert pipe.ask(b"SENTINEL", b"MASTERS")[0][:2] == [b"name", b"mymaster"]
    assert pipe.ask(b"SENTINEL", b"SENTINELS", b"any") == []
