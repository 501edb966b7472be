"""Fills fake nodes with values that name their keys, so that a response to the wrong call shows."""

from collections.abc import Callable
from random import Random
from typing import Any

from tests.client.fake import GET, PUT, Twist
from tests.client.server import Server


def expected(key: bytes) -> bytes:
    return key * 5


def fill(server: Server, count: int) -> list[bytes]:
    keys = [b"key %d" % i for i in range(count)]
    for i, key in enumerate(keys):
        server.store.put(key, expected(key), None, b"%16d" % i, overwrite=False)
    return keys


def holding(seed: str) -> Callable[[Any], Any]:
    """Answer half of the requests late and out of order."""
    dice = Random(seed)
    return lambda item: Twist.HOLD if item[0] in (GET, PUT) and dice.random() < 0.5 else None
