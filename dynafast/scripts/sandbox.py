"""A Lua interpreter that keeps its compiled scripts, and in which no call leaves anything that another call could see.

A script sees `KEYS`, `ARGV`, ``redis``, ``cjson``, and the parts of the Lua 5.1 libraries that can touch no file and no
other process. Each call gets its own copy of every table that it can reach: the globals, the libraries, and the
metatable of strings. So calls share only what cannot be changed, which is functions and strings.

No Python exception crosses Lua. lupa would keep it, and with its traceback a pointer to a coroutine that Lua may free.
So a script reaches no object of Python, and reaches its functions only through `Sandbox._outside`.

May not: know what a command means.
"""

from collections.abc import Callable
from functools import partial
from hashlib import sha1
from typing import Any

import lupa.lua51 as lupa

from dynafast._ext.data.values import CommandError
from dynafast.core.redis.replies import Reply, is_error
from dynafast.core.redis.steps import Run
from dynafast.core.redis.table import Words
from dynafast.protocol.limits import FRAME_MAX
from dynafast.scripts import MEMORY_MAX, cjson

# These bytes of compiled scripts and garbage may stay between two calls.
KEPT_MAX = 8 * 1024 * 1024
NO_MEMORY = b"not enough memory"  # Lua's own error

# This returns the function that runs a script. That returns whether the script has ended well, and its result; or nil
# and the syntax error. No script reaches the globals that this code uses, nor a function that loads code: binary chunks
# could corrupt the memory of the process.
PRELUDE = rb"""
local command_max, limit_memory, call, sha1hex, encode, decode, null = ...
local set_any_metatable = debug.setmetatable
-- Otherwise lupa would add a traceback to each error.
debug = nil

-- This takes what `Sandbox._outside` returns.
local function checked(done, result)
    limit_memory()
    if not done then error(result, 0) end
    return result
end
local function err_as_text(done, ...)
    local text = not done and type((...)) == "table" and rawget((...), "err")
    if type(text) == "string" then return false, text end
    return done, ...
end
local function command(...)
    local words, size = {...}, 0
    for i = 1, select("#", ...) do  -- Python gets a copy of each word, also if they are all the same string
        if type(words[i]) == "string" then size = size + #words[i] end
    end
    if size > command_max then return {err = "ERR a command must have at most " .. command_max .. " bytes"} end
    return checked(call(...))
end

local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"
local redis = {LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
               REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
               REDIS_VERSION = "7.0.0", REDIS_VERSION_NUM = 0x070000}
function redis.log() end
function redis.set_repl() end
function redis.replicate_commands() return true end
function redis.setresp(version) if version ~= 2 then error("scripts get replies in RESP2 only") end end
function redis.status_reply(text) return type(text) == "string" and {ok = text} or {err = WRONG_ARGUMENTS} end
function redis.error_reply(text)
    if type(text) ~= "string" then return {err = WRONG_ARGUMENTS} end
    text = string.gsub(text, "^-", "")
    return {err = string.find(text, " ") and text or "ERR " .. text}
end
function redis.sha1hex(...)
    if select("#", ...) ~= 1 then error("wrong number of arguments") end
    local text = ...
    return checked(sha1hex((type(text) == "string" or type(text) == "number") and tostring(text) or ""))
end
redis.pcall = command
function redis.call(...)
    local reply = command(...)
    if type(reply) == "table" and reply.err then error(reply, 0) end
    return reply
end
local cjson = {null = null}
function cjson.encode(item) return checked(encode(item)) end
function cjson.decode(text) return checked(decode(text)) end

string.dump = nil
local GLOBALS = {
    redis = redis, cjson = cjson, coroutine = coroutine, math = math, string = string, table = table,
    assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
    rawequal = rawequal, rawget = rawget, rawset = rawset, select = select, setmetatable = setmetatable,
    tonumber = tonumber, tostring = tostring, type = type, unpack = unpack, xpcall = xpcall, _VERSION = _VERSION,
    pcall = function(...) return err_as_text(pcall(...)) end,
}
-- This returns the source of an expression that copies a table, and the tables in it. Unlike a loop, a constructor
-- allocates its table at the final size.
local function constructor_of(original, path)
    local fields = {}
    for name, item in next, original do
        local field = string.format("%s[%q]", path, name)
        if type(item) == "table" then field = constructor_of(item, field) end
        fields[#fields + 1] = string.format("[%q] = %s", name, field)
    end
    return "{" .. table.concat(fields, ", ") .. "}"
end
local copy_globals = loadstring("local GLOBALS = ... return " .. constructor_of(GLOBALS, "GLOBALS"))
local function refuse_read(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end
local function refuse_write() error("Attempt to modify a readonly table", 2) end

local compiled, NOTHING = {}, {}
return function(source, compile_only, keys, arguments, seed)
    limit_memory()
    local script, problem = compiled[source]
    if not script then
        script, problem = loadstring(source, "@user_script")
        if not script then return nil, problem end
        compiled[source] = script
    end
    if compile_only then return true, false end

    local globals = copy_globals(GLOBALS)
    globals._G, globals.KEYS, globals.ARGV = globals, keys, arguments
    set_any_metatable("", {__index = globals.string})
    setfenv(script, setmetatable(globals, {__index = refuse_read, __newindex = refuse_write}))
    math.randomseed(seed)
    local done, result = pcall(script)
    -- The call's values become garbage.
    setfenv(script, NOTHING)
    set_any_metatable("", nil)
    return done, result or false
end
"""


class Sandbox:
    """Runs scripts one after the other.

    Attributes:
        rawget: reads a table of a result without running any code of the script.
    """

    def __init__(self) -> None:
        self._lua: Any = lupa.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            max_memory=0,
            attribute_filter=_no_attribute,
        )
        self.rawget = self._lua.globals().rawget
        self._null = self._lua.eval("newproxy()")
        self._memory_max = 0
        self._run_command: Callable[[Words], Reply]
        callbacks = self._call, _sha1hex, self._encode, self._decode
        self._run = self._lua.execute(
            PRELUDE,
            FRAME_MAX,
            self._limit_memory,
            *(partial(self._outside, function) for function in callbacks),
            self._null,
        )

    @property
    def is_full(self) -> bool:
        """Whether it holds too much memory to be kept for another call."""
        used: int = self._lua.get_memory_used()
        return used > KEPT_MAX

    def close(self) -> None:
        """Free the interpreter at once. Its callbacks refer to this object, and the cycle would keep its memory."""
        self._lua = self._run = self._null = self.rawget = None

    def run(self, script: Run, run_command: Callable[[Words], Reply]) -> tuple[bool | None, Any]:
        """Return what the function of `PRELUDE` returns. Raises MemoryError, lupa.LuaError.

        Args:
            script: what to run.
            run_command: returns the reply to one of the script's commands, or raises CommandError.
        """
        # What earlier calls have left does not count against this one.
        self._memory_max = self._lua.get_memory_used() + MEMORY_MAX
        self._run_command = run_command
        keys = self._lua.table_from(script.keys)
        arguments = self._lua.table_from(script.arguments)
        try:
            done, result = self._run(script.source, script.mode == "compile", keys, arguments, script.seed % 2**31)
        finally:
            self._lua.set_max_memory(0)
            del self._run_command
        if not done and result == NO_MEMORY:
            raise MemoryError
        return done, result

    def _limit_memory(self) -> None:
        self._lua.set_max_memory(self._memory_max)

    def _outside(self, function: Callable[..., Any], *arguments: Any) -> tuple[bool, Any]:
        """Call a function for a script. Return whether it has succeeded, and its result or the error.

        Lua's limit is lifted meanwhile, because Lua reports a lack of memory by a jump that Python's frames do not
        survive. Each function bounds what it makes.
        """
        if self._lua.get_memory_used() > self._memory_max:
            return False, NO_MEMORY
        self._lua.set_max_memory(0)
        try:
            return True, function(*arguments)
        except MemoryError:
            return False, NO_MEMORY
        except Exception as error:  # noqa: BLE001 - no exception may cross Lua
            return False, str(error).encode(errors="replace")

    def _call(self, *arguments: Any) -> Any:
        try:
            return self._to_lua(self._run_command(_words(arguments)))
        except CommandError as error:
            return self._to_lua(error.reply)

    def _encode(self, item: Any) -> bytes:
        return cjson.encode(self.rawget, item)

    def _decode(self, text: Any) -> Any:
        return cjson.decode(self._lua, self._null, text)

    def _to_lua(self, reply: Reply) -> Any:
        if isinstance(reply, list):
            return self._lua.table_from([self._to_lua(item) for item in reply])
        if isinstance(reply, str):
            return self._lua.table_from({b"err": reply[1:].encode()} if is_error(reply) else {b"ok": reply.encode()})
        return False if reply is None else float(reply) if isinstance(reply, int) else reply


def _no_attribute(_object: object, name: object, _setting: object) -> str:
    raise AttributeError(f"a script may not use {name!r}")


def _sha1hex(text: bytes) -> bytes:
    return sha1(text, usedforsecurity=False).hexdigest().encode()


def _words(arguments: tuple[Any, ...]) -> Words:
    """Return the arguments of ``redis.call`` as the words of a command. Raises CommandError."""
    if not arguments:
        raise CommandError("Please specify at least one argument for this redis lib call")
    if not set(map(type, arguments)) <= {bytes, int, float}:
        raise CommandError("Lua redis lib command arguments must be strings or integers")
    return [word if isinstance(word, bytes) else b"%.17g" % word for word in arguments]
