"""The ``cjson`` library of scripts: JSON to and from Lua values, with the conventions of Lua CJSON."""

import json
import math
import re
from typing import Any

import lupa.lua51 as lupa

DEPTH_MAX = 100
SPARSE_SAFE = 10  # an array may have gaps if it is at most this long, or at least half full

_ESCAPED = re.compile(rb'["\\/\x00-\x1f\x7f]')
_ESCAPES = dict(zip(b'"\\/\b\f\n\r\t', b'"\\/bfnrt', strict=True))


class Json:
    """``cjson.encode`` and ``cjson.decode`` for one Lua runtime.

    Attributes:
        null: what stands for JSON's null in Lua.
    """

    def __init__(self, lua: Any) -> None:
        self._lua = lua
        self.null = object()

    def encode(self, item: Any, depth: int = 0) -> bytes:
        """Return a Lua value as JSON. Raises ValueError."""
        if item is None or item is self.null:
            return b"null"
        if isinstance(item, bool):
            return b"true" if item else b"false"
        if isinstance(item, bytes):
            return b'"%s"' % _ESCAPED.sub(_escape, item)
        if isinstance(item, int | float) and math.isfinite(item):
            return b"%.14g" % item
        if lupa.lua_type(item) != "table" or depth == DEPTH_MAX:
            raise ValueError("Cannot serialise a function, NaN, infinity, or excessive nesting")
        keys = list(item.keys())
        if keys and all(type(key) is int and key > 0 for key in keys):
            if max(keys) > max(SPARSE_SAFE, 2 * len(keys)):
                raise ValueError("Cannot serialise table: excessively sparse array")
            return b"[%s]" % b",".join(self.encode(item[index + 1], depth + 1) for index in range(max(keys)))
        return b"{%s}" % b",".join(self._key(key) + b":" + self.encode(item[key], depth + 1) for key in keys)

    def _key(self, key: Any) -> bytes:
        if type(key) not in (bytes, int, float):
            raise ValueError("Cannot serialise table: a key must be a number or a string")
        return self.encode(key if isinstance(key, bytes) else self.encode(key))

    def decode(self, text: Any) -> Any:
        """Return the Lua value for JSON text. Raises ValueError."""
        if type(text) not in (bytes, int, float):
            raise ValueError("cjson.decode takes a string")
        text = text if isinstance(text, bytes) else self.encode(text)
        return self._value(json.loads(text.decode(errors="surrogateescape"), parse_int=float, strict=False))

    def _value(self, item: Any) -> Any:
        if isinstance(item, str):
            return item.encode(errors="surrogateescape")
        if isinstance(item, list):
            return self._lua.table_from([self._value(element) for element in item])
        if isinstance(item, dict):
            return self._lua.table_from({self._value(key): self._value(element) for key, element in item.items()})
        return self.null if item is None else item


def _escape(match: re.Match[bytes]) -> bytes:
    byte = match[0][0]
    return b"\\%c" % _ESCAPES[byte] if byte in _ESCAPES else b"\\u%04x" % byte
