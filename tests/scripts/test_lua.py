"""Lua scripts of redis clients: what they may do, what they return, and what they cannot reach."""

from typing import Any

import pytest

from dynafast.core.redis.steps import Run
from dynafast.scripts import lua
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


# This describes all that a script can reach, and uses the parts that are not plain tables.
LOOK = """
local seen, lines = {}, {}
local function walk(path, item)
    local meta = getmetatable(item)
    lines[#lines + 1] = path .. "=" .. (type(item) == "table" and "table" or tostring(item))
    if type(item) == "table" and not seen[item] then
        seen[item] = true
        for name, inner in pairs(item) do walk(path .. "." .. tostring(name), inner) end
    end
    if type(meta) == "table" and not seen[meta] then walk(path .. "^", meta) end
end
walk("", _G)
table.sort(lines)
return {lines, ("a"):upper(), math.random(1e9), redis.call("get", KEYS[1]), cjson.encode({cjson.null}),
        redis.error_reply("-x").err, select(2, pcall(function() return missing end))}
"""
# This overwrites every field of every table that it can reach.
WRECK = """
local getmetatable, setmetatable, next, rawset, type, pcall = getmetatable, setmetatable, next, rawset, type, pcall
local seen = {}
local function find(item)
    if item == nil or seen[item] then return end
    seen[item] = true
    find(getmetatable(item))
    if type(item) == "table" then for _, inner in next, item do find(inner) end end
end
find(_G)
find(redis.call("set", KEYS[1], "5"))
find(select(2, pcall(function() return cjson.null.x end)))
math.randomseed(7)
for item in next, seen do
    if type(item) == "table" then
        for name in next, item do rawset(item, name, "wrecked") end
        rawset(item, "added", 1)
        pcall(setmetatable, item, {__metatable = 1})
    end
end
"""


@pytest.mark.parametrize(("ending", "reply"), [("return 1", 1), ("local _ = nil + 1", "-ERR user_script")])
def test_no_script_changes_what_another_sees(ending: str, reply: Any) -> None:
    before = run(LOOK, value=b"5")[2]
    assert len(before[0]) > 90
    assert before[1] == b"A"
    for _ in range(2):
        assert str(run(WRECK + ending)[2]).startswith(str(reply))
        assert run(LOOK, value=b"5")[2] == before


def test_a_call_sees_nothing_of_an_earlier_call_of_its_script() -> None:
    source = "local old = string.kept or rawget(_G, 'kept') string.kept = ARGV[1] rawset(_G, 'kept', 1) return old"
    assert [run(source, b"secret")[2] for _ in range(2)] == [None, None]


def test_each_call_has_random_numbers_of_its_own() -> None:
    source = b"return math.random(1e9)"
    assert len({run_script(Run(source, [], [], seed=2**63 + seed), NOW)[1] for seed in range(1, 20)}) == 19


def test_compiled_scripts_are_kept_until_they_take_too_much_memory() -> None:
    lua._sandbox.cache_clear()
    sandbox = lua._sandbox()
    for number in range(200):
        assert run(f"return {number}")[2] == number
    assert lua._sandbox() is sandbox
    for number in range(200):
        assert run(f"return {number} --" + "x" * 60_000)[2] == number
    assert lua._sandbox() is not sandbox


@pytest.mark.parametrize("use", ["cjson.null[{}]", "cjson.null.name", "cjson.null()", "cjson.decode('[null]')[1].x"])
def test_a_misused_null_raises_a_text_and_leaves_nothing_for_later_scripts(use: str) -> None:
    caught = f"return coroutine.wrap(function() return select(2, pcall(function() return {use} end)) end)()"
    garbage = "local t = {} for i = 1, 20000 do t[i % 50] = string.rep('x', 120 + i % 90) .. i end return 1"
    for _ in range(2):
        assert run(caught)[2].endswith(b"(a userdata value)")
        assert run(garbage)[2] == 1


def test_an_unexpected_exception_of_python_reaches_a_script_as_a_text(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dynafast.scripts.cjson.decode", lambda *_: 1 // 0)
    assert run("return select(2, pcall(cjson.decode, '1'))")[2] == b"division by zero"


def test_encoding_runs_no_code_of_the_script() -> None:
    source = "return cjson.encode(setmetatable({[1] = 1, [3] = 3}, {__index = function() error('it has run') end}))"
    assert run(source)[2] == b"[1,null,3]"
