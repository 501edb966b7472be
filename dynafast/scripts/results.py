"""Turns what a script returns into a reply, by the rules of Redis."""

import math
from collections.abc import Callable
from typing import Any

import lupa.lua51 as lupa

from dynafast._ext.data.values import CommandError
from dynafast.core.redis.numbers import INT_MAX
from dynafast.core.redis.replies import Reply
from dynafast.scripts import RESULT_MAX

DEPTH_MAX = 32  # of tables in tables
# A value counts at least these bytes. That keeps a result below the million items that the node's decoder takes.
ITEM_COST = 64
TABLE_COST = 128
ERROR_MAX = 64 * 1024  # bytes of an error that reach the client


class Result:
    """Converts one result of at most *budget* bytes. A table can hold a string or a table many times: each time counts.

    *get* is Lua's ``rawget``, so that no code of the script runs. See `Run` for replies that RESP2 has no type for.
    """

    def __init__(self, get: Callable[[Any, object], Any], budget: int) -> None:
        self._get = get
        self._left = budget

    def reply(self, item: Any, depth: int = 0) -> Reply:
        """Return the reply for a Lua value. Raises CommandError."""
        if isinstance(item, bytes):
            self._count(len(item))
            return item
        if lupa.lua_type(item) != "table":
            self._count(ITEM_COST)
            if isinstance(item, int | float) and item is not False:
                return 0 if math.isnan(item) else int(max(-INT_MAX - 1, min(INT_MAX, item)))
            return None
        self._count(TABLE_COST)
        if depth == DEPTH_MAX:
            raise CommandError(f"the result of a script may have at most {DEPTH_MAX} levels: nothing was done")
        if (typed := self._typed(item, depth + 1)) is not None:
            return typed
        found: list[Reply] = []
        while (element := self._get(item, len(found) + 1)) is not None:
            found.append(self.reply(element, depth + 1))
        return found

    def _count(self, size: int) -> None:
        self._left -= max(size, ITEM_COST)
        if self._left < 0:
            raise CommandError(f"the result of a script may have at most {RESULT_MAX} bytes: nothing was done")

    def _typed(self, table: Any, depth: int) -> Reply:
        """Return the reply for a table with a field that names a type; None for an array."""
        get = self._get
        if isinstance(text := get(table, b"err"), bytes):
            return "-" + error_line(self.reply(text))
        if isinstance(text := get(table, b"ok"), bytes):
            text = _line(self.reply(text).partition(b"\0")[0])
            return text.decode() if text.isascii() and not text.startswith(b"-") else {"+": text}
        if type(number := get(table, b"double")) in (int, float):
            return {",": b"%.17g" % number}
        if isinstance(text := get(table, b"big_number"), bytes):
            return {"(": _line(self.reply(text))}
        if lupa.lua_type(inner := get(table, b"verbatim_string")) == "table":
            kind, text = get(inner, b"format"), get(inner, b"string")
            if isinstance(kind, bytes) and isinstance(text, bytes):
                return {"=": b"%-3.3s:%b" % (kind[:3], self.reply(text))}
        if lupa.lua_type(inner := get(table, b"map")) == "table":
            return {"%": [self.reply(part, depth) for pair in inner.items() for part in pair]}
        if lupa.lua_type(inner := get(table, b"set")) == "table":
            return {"~": [self.reply(member, depth) for member in inner.keys()]}  # noqa: SIM118 - not a dict
        return None


def _line(text: bytes) -> bytes:
    return text.replace(b"\r", b" ").replace(b"\n", b" ")


def error_line(text: bytes) -> str:
    """Return the text of a script's error as one line."""
    return _line(text[:ERROR_MAX]).decode(errors="replace")
