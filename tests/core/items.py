"""Writes items, and finds them in the store."""

from itertools import count
from typing import Any

from dynafast._ext.keys import item_key, position_of
from dynafast.protocol import Op
from dynafast.storage.interface import object_key
from tests.core.harness import Pipe

IDS = (number.to_bytes(16, "big") for number in count(1))


def write(pipe: Pipe, key: bytes, name: bytes, value: bytes = b"v", *, atomic: bool = False, **options: Any) -> Any:
    if atomic:
        return pipe.ask(Op.CHANGE, item_key(key, name), "set", value, next(IDS), options)
    return pipe.ask(Op.PUT, item_key(key, name), value, None, next(IDS), options)


def stored(key: bytes, name: bytes) -> bytes:
    return object_key(position_of(item_key(key, b"")), item_key(key, name))
