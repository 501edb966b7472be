"""The ``cjson`` library of scripts: JSON to and from Lua values, with the conventions of Lua CJSON.

A table can hold one string or table many times over, and a short text can stand for many values. So both directions
count what they make.
"""

import json
import math
import re
from collections.abc import Callable
from typing import Any

import lupa.lua51 as lupa

from dynafast.scripts import MEMORY_MAX, RESULT_MAX

DEPTH_MAX = 100
SPARSE_SAFE = 10  # an array may have gaps if it is at most this long, or at least half full
VALUE_COST, TABLE_COST = 48, 192  # bytes that a decoded value takes in Python and in Lua

_ESCAPES = {bytes([byte]): b"\\u%04x" % byte for byte in (*range(0x20), 0x7F)}
_ESCAPES |= {bytes([byte]): b"\\%c" % letter for byte, letter in zip(b'"\\/\b\f\n\r\t', b'"\\/bfnrt', strict=True)}
_ESCAPED = re.compile(rb'["\\/\x00-\x1f\x7f]')
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"', re.DOTALL)
_PIECE_SIZE = 64 * 1024  # bytes of a string that are escaped at once

RawGet = Callable[[Any, object], Any]


def encode(rawget: RawGet, item: Any) -> bytes:
    """Return a Lua value as JSON. Lua's *rawget* reads tables without running the script's code. Raises ValueError."""
    out = bytearray()
    _write(out, rawget, item, 0)
    return bytes(out)


def _append(out: bytearray, text: bytes) -> None:
    if len(out) + len(text) > RESULT_MAX:
        raise ValueError(f"cjson.encode may return at most {RESULT_MAX} bytes")
    out += text


def _write(out: bytearray, rawget: RawGet, item: Any, depth: int) -> None:
    if item is None:
        _append(out, b"null")
    elif isinstance(item, bool):
        _append(out, b"true" if item else b"false")
    elif isinstance(item, bytes):
        out += b'"'
        for at in range(0, len(item), _PIECE_SIZE):
            _append(out, _ESCAPED.sub(lambda match: _ESCAPES[match[0]], item[at : at + _PIECE_SIZE]))
        _append(out, b'"')
    elif isinstance(item, int | float) and math.isfinite(item):
        _append(out, b"%.14g" % item)
    elif (kind := lupa.lua_type(item)) == "userdata":
        # A script has no other userdata than cjson.null.
        _append(out, b"null")
    elif kind != "table" or depth == DEPTH_MAX:
        raise ValueError("Cannot serialise a function, NaN, infinity, or excessive nesting")
    elif length := _array_length(item):
        for index in range(length):
            out += b"," if index else b"["
            _write(out, rawget, rawget(item, index + 1), depth + 1)
        out += b"]"
    else:
        out += b"{"
        for index, key in enumerate(item.keys()):
            if type(key) not in (bytes, int, float):
                raise ValueError("Cannot serialise table: a key must be a number or a string")
            out += b"," * bool(index)
            _write(out, rawget, key if isinstance(key, bytes) else encode(rawget, key), depth)
            out += b":"
            _write(out, rawget, rawget(item, key), depth + 1)
        _append(out, b"}")


def _array_length(table: Any) -> int:
    """Return the length of a table whose keys are all positive integers; otherwise 0. Raises ValueError."""
    count = length = 0
    for key in table.keys():  # noqa: SIM118 - not a dict
        if type(key) is not int or key <= 0:
            return 0
        count, length = count + 1, max(length, key)
    if length > max(SPARSE_SAFE, 2 * count):
        raise ValueError("Cannot serialise table: excessively sparse array")
    return length


def decode(lua: Any, null: object, text: Any) -> Any:
    """Return the value of the runtime *lua* for JSON text. *null* is cjson.null. Raises ValueError, MemoryError."""
    if type(text) in (int, float):
        text = b"%.14g" % text
    if not isinstance(text, bytes):
        raise ValueError("cjson.decode takes a string")  # noqa: TRY004 - it is an error of the script
    cost = len(text) * (1 if text.isascii() else 4) + _cost(text, 0, len(text))
    if cost > MEMORY_MAX and cost - sum(_cost(text, *string.span()) for string in _STRING.finditer(text)) > MEMORY_MAX:
        raise MemoryError
    return _value(lua, null, json.loads(text.decode(errors="surrogateescape"), parse_int=float, strict=False))


def _cost(text: bytes, start: int, stop: int) -> int:
    """Estimate the memory for the values in a part of *text*, as if none of it were inside a string."""
    commas, colons, arrays, objects = (text.count(mark, start, stop) for mark in b",:[{")
    return (commas + colons) * VALUE_COST + (arrays + objects) * TABLE_COST


def _value(lua: Any, null: object, item: Any) -> Any:
    if isinstance(item, str):
        return item.encode(errors="surrogateescape")
    if isinstance(item, list):
        return lua.table_from([_value(lua, null, element) for element in item])
    if isinstance(item, dict):
        return lua.table_from({_value(lua, null, key): _value(lua, null, element) for key, element in item.items()})
    return null if item is None else item
