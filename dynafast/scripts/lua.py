"""Runs one Lua script of a Redis client on the value of its key.

A script sees `KEYS`, `ARGV`, ``redis``, ``cjson``, and the parts of the Lua 5.1 libraries that can touch no file and no
other process. May not: be used in a node, whose memory and time a script could take.
"""

from hashlib import sha1
from itertools import count
from typing import Any

import lupa.lua51 as lupa

from dynafast.core.redis.numbers import INT_MAX
from dynafast.core.redis.operations import check, joined, run_one, spread
from dynafast.core.redis.replies import CommandError, Reply, is_error, shown, time_reply
from dynafast.core.redis.steps import NOT_COMPILED, Run
from dynafast.core.redis.table import COMMANDS, WRITE, Kind, Words, find
from dynafast.core.redis.value import Value
from dynafast.scripts.cjson import Json

MEMORY_MAX = 64 * 1024 * 1024
DEPTH_MAX = 32  # of arrays in the reply

# Returns whether the script has ended well, and its result; or nil and the syntax error. Binary chunks could corrupt
# the memory of the process, so no function is left that loads any.
PRELUDE = rb"""
local source, compile_only, keys, arguments, call, sha1hex, encode, decode, null = ...
local script, problem = loadstring(source, "@user_script")
if not script then return nil, problem end
if compile_only then return true, false end
for _, name in ipairs({"python", "os", "io", "package", "require", "module", "debug", "dofile", "loadfile", "load",
                       "loadstring", "print", "newproxy", "collectgarbage", "gcinfo", "getfenv", "setfenv"}) do
    _G[name] = nil
end
string.dump = nil
redis = {LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
         REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
         REDIS_VERSION = "7.0.0", REDIS_VERSION_NUM = 0x070000}
function redis.log() end
function redis.set_repl() end
function redis.replicate_commands() return true end
function redis.setresp(version) if version ~= 2 then error("scripts get replies in RESP2 only") end end
function redis.status_reply(text) return {ok = text} end
function redis.error_reply(text)
    text = string.gsub(text, "^-", "")
    return {err = string.find(text, " ") and text or "ERR " .. text}
end
function redis.sha1hex(...)
    if select("#", ...) ~= 1 then error("wrong number of arguments") end
    return sha1hex(tostring((...) or ""))
end
function redis.pcall(...) return call(...) end
function redis.call(...)
    local reply = call(...)
    if type(reply) == "table" and reply.err then error(reply, 0) end
    return reply
end
local function checked(done, result)
    if not done then error(tostring(result), 0) end
    return result
end
cjson = {null = null}
function cjson.encode(item) return checked(pcall(encode, item)) end
function cjson.decode(text) return checked(pcall(decode, text)) end
KEYS, ARGV = keys, arguments
setmetatable(_G, {
    __index = function(_, name)
        if name == "debug" then return nil end  -- lupa looks for it outside of any protected call
        error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
    end,
    __newindex = function() error("Attempt to modify a readonly table", 2) end,
})
local done, result = pcall(script)
if result == nil then result = false end
return done, result
"""


class _Commands:
    """Runs the commands of one script."""

    def __init__(self, script: Run, now: int) -> None:
        self.value = Value(script.data, script.end, now, script.collection)
        self._script = script
        self._seeds = count(script.seed)

    def run(self, words: Words) -> Reply:
        """Return the reply to a command. Raises CommandError."""
        script, name = self._script, words[0].upper()
        if name == b"TIME" and len(words) == 1:
            return time_reply(self.value.now)
        if (name, len(words)) in ((b"PING", 1), (b"PING", 2), (b"ECHO", 2)):
            return words[1] if words[1:] else "PONG"
        if name not in COMMANDS or COMMANDS[name].kind not in (Kind.KEY, Kind.KEYS):
            raise CommandError(f"a script may use commands on its key, TIME, PING and ECHO, not '{shown(words[0])}'")
        row = find(words)
        if row.flags & WRITE and script.mode == "read":
            raise CommandError("Write commands are not allowed from read-only scripts.")
        check(row, words, upgraded=script.upgraded)
        plan = spread(row, words, self._seeds.__next__)
        if any([key] != script.keys for key, _ in plan.operations):
            raise CommandError("a script may use no other key than KEYS[1]")
        return joined(plan, [run_one(self.value, it, upgraded=script.upgraded) for _, it in plan.operations])


def run_script(script: Run, now: int) -> list[Any]:
    """Run a script at the time *now*, in Unix milliseconds, and return the response to `Run`.

    A script that raises an error changes nothing. Redis keeps what it has done until then.
    """
    if script.source.startswith(b"\x1b"):
        return [None, f"{NOT_COMPILED}: it is not text"]
    lua = lupa.LuaRuntime(
        encoding=None,
        register_eval=False,
        register_builtins=False,
        max_memory=MEMORY_MAX,
        attribute_filter=_no_attribute,
    )
    commands, json = _Commands(script, now), Json(lua)

    def call(*words: Any) -> Any:
        try:
            return _to_lua(lua, commands.run(_words(words)))
        except CommandError as error:
            return _to_lua(lua, error.reply)

    given = script.source, script.mode == "compile", lua.table_from(script.keys), lua.table_from(script.arguments)
    try:
        done, result = lua.execute(PRELUDE, *given, call, _sha1hex, json.encode, json.decode, json.null)
        reply = _from_lua(result, 0)
    except (lupa.LuaError, RecursionError) as error:
        return [None, f"-ERR the script failed: {type(error).__name__}"]
    if not done:
        text = _line(reply) if isinstance(reply, bytes) else "the script failed"
        return [None, f"{NOT_COMPILED}: {text}" if done is None else reply if is_error(reply) else f"-ERR {text}"]
    value = commands.value
    return [[value.data, value.collection, value.end] if value.written else None, reply]


def _no_attribute(_object: object, name: object, _setting: object) -> str:
    raise AttributeError(f"a script may not use {name!r}")


def _sha1hex(text: bytes) -> bytes:
    return sha1(text, usedforsecurity=False).hexdigest().encode()


def _line(text: bytes) -> str:
    return text.decode(errors="replace").replace("\r", " ").replace("\n", " ")


def _words(words: tuple[Any, ...]) -> Words:
    """Return the arguments of ``redis.call`` as the words of a command. Raises CommandError."""
    if not words:
        raise CommandError("Please specify at least one argument for this redis lib call")
    if not set(map(type, words)) <= {bytes, int, float}:
        raise CommandError("Lua redis lib command arguments must be strings or integers")
    return [word if isinstance(word, bytes) else b"%.17g" % word for word in words]


def _to_lua(lua: Any, reply: Reply) -> Any:
    if isinstance(reply, list):
        return lua.table_from([_to_lua(lua, item) for item in reply])
    if isinstance(reply, str):
        return lua.table_from({b"err": reply[1:].encode()} if is_error(reply) else {b"ok": reply.encode()})
    return False if reply is None else float(reply) if isinstance(reply, int) else reply


def _from_lua(result: Any, depth: int) -> Reply:
    if isinstance(result, bytes):
        return result
    if isinstance(result, Exception):
        return f"-ERR {_line(str(result).encode(errors='replace'))}"
    if isinstance(result, int | float) and result is not False:
        return int(max(-INT_MAX - 1, min(INT_MAX, result))) if result == result else 0  # NaN differs from itself
    if lupa.lua_type(result) != "table":
        return None
    if depth == DEPTH_MAX:
        raise RecursionError
    for name, mark in ((b"err", "-"), (b"ok", "")):
        if isinstance(result[name], bytes):
            return mark + _line(result[name])
    found: list[Reply] = []
    while (item := result[len(found) + 1]) is not None:
        found.append(_from_lua(item, depth + 1))
    return found
