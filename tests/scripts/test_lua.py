"""Lua scripts of redis clients: what they may do, what they return, and what they cannot reach."""

from typing import Any

import pytest

from dynafast.core.redis.steps import Run
from dynafast.scripts.lua import run_script

NOW = 1_700_000_000_000


def run(source: str, *arguments: bytes, value: bytes | None = None, end: int = 0) -> list[Any]:
    """Return the value and the expiry after a script, and its reply."""
    changed, reply = run_script(Run(source.encode(), [b"key"], list(arguments), value, end=end), NOW)
    return [*(changed[::2] if changed else (value, end)), reply]


# A script, and what its client gets.
REPLIES: list[tuple[str, Any]] = [
    ("return 1", 1),
    ("return 3.99", 3),
    ("return 2^63", 2**63 - 1),
    ("return {0/0, -1/0}", [0, -(2**63)]),
    ("return 'text'", b"text"),
    ("return true", 1),
    ("return false", None),
    ("return", None),
    ("return {1, 'b', {true}, false, 5}", [1, b"b", [1], None, 5]),
    ("return {ok = 'FINE'}", "FINE"),
    ("return redis.error_reply('MY problem')", "-MY problem"),
    ("return {KEYS[1], ARGV[1], #ARGV}", [b"key", b"a", 2]),
    ("return redis.call('get', KEYS[1])", b"5"),
    ("return redis.call('incrby', KEYS[1], 2)", 7),
    ("return tonumber(redis.call('get', KEYS[1])) * 2", 10),
    ("return redis.call('set', KEYS[1], 'x')", "OK"),
    ("return redis.pcall('incr', 'another').err", b"ERR a script may use no other key than KEYS[1]"),
    ("return redis.call('get', 'another')", "-ERR a script may use no other key than KEYS[1]"),
    ("return redis.call('keys', '*')", "-ERR a script may use commands on its key, TIME, PING and ECHO, not 'keys'"),
    ("return redis.call('time')", [b"1700000000", b"0"]),
    ("return redis.call('ttl', KEYS[1])", -1),
]


@pytest.mark.parametrize(("source", "reply"), REPLIES, ids=[source for source, _ in REPLIES])
def test_a_client_gets_what_redis_would_give(source: str, reply: Any) -> None:
    assert run(source, b"a", b"b", value=b"5")[2] == reply


def test_a_script_changes_its_key_as_a_whole_or_not_at_all() -> None:
    source = "redis.call('incrby', KEYS[1], ARGV[1]); redis.call('pexpire', KEYS[1], 500); return 'done'"
    assert run(source, b"5") == [b"5", NOW + 500, b"done"]
    value, end, reply = run(source + " .. nil", b"5", value=b"1")
    assert (value, end) == (b"1", 0)
    assert reply.startswith("-")


@pytest.mark.parametrize(
    "source",
    [
        "return os.time()",
        "return io.open('/etc/passwd')",
        "return python.eval('1')",
        "return require('os')",
        "return loadstring('return 1')()",
        "return string.dump(function() end)",
        "return debug.getinfo(1)",
        "local s = 'x'; while true do s = s .. s end",
        "local function f() return {f()} end; return f()",
        "return redis.call.__class__",
        "local t = {}; t[1] = t; return t",
        "return redis.call({})",
        "this is no Lua",
        "\x1bLua",
    ],
)
def test_a_script_reaches_nothing_but_its_key(source: str) -> None:
    value, end, reply = run(source, value=b"5")
    assert (value, end) == (b"5", 0)
    assert isinstance(reply, str)
    assert reply.startswith("-")
