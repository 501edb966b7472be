"""Right arguments that cannot be drawn from their types. Without these, some calls would end at their first check."""

import time
from importlib.util import find_spec
from pkgutil import resolve_name
from random import Random
from typing import Any

from dynafast import GetResult
from dynafast._ext.codec import dumps
from dynafast._ext.data.placement import Ranks
from dynafast.load.target import ordinary_target, resolve
from tests.ext.wrong_arguments.values import RECORD

RECEIPT = (1, 1, 1, 0, 0, False, False)
VERSION = (1, 1, 1, bytes(16), b"value")


def examples(address: str) -> dict[str, dict[str, Any]]:
    """Return some arguments by the name of the function or class. *address* is that of a running node."""
    columns = {"ranks": [Ranks(1, 2), Ranks(2, 2)], "shares": [1, 1]}
    return _of_the_load_generator(address) | {
        "AsyncClient": {"addresses": [address]},
        "Client": {"addresses": [address]},
        "Core": {"addresses": [address], "timeout_s": 1, "clock": time.monotonic, "random": Random(0)},
        "EncodedSortedSet": {"data": b"z" + dumps([b"key", bytes(8)])},
        "GetResult": {"versions": [(*VERSION, 0)], "receipt": RECEIPT},
        "Keys": {"distribution": "zipfian", "records": 10, "items": 5},
        "PutResult": {"dot": (1, 1), "receipt": RECEIPT},
        "Record": {"context": [(1, 1, 1)], "versions": [(*VERSION, (2,), 0, (0, 0, 0))]},
        "arrange": {"first": b"\1\0\0\1", "chosen": b"\1" * 4, "hosts": [0, 1], "zones": [0, 1], **columns},
        "checked_json": {"stored": b'{"a":{"S":"b"}}'},
        "decoded": {"entries": [(bytes(8) + b"key", bytes(25) + RECORD.encode())]},
        "frame": {"item": [1, 1]},
        "live_keys": {"entries": [(bytes(8) + b"key", bytes(25) + RECORD.encode())], "hidden": b"x"},
        "put_many": {"items": {"key": "value"}, "overwrite": True},
        "read_listed": {"rows": [[b"key", [list(VERSION)], None]], "kind": GetResult, "receipt": RECEIPT},
        "spread": {"demand": b"\1\1", "least": [1, 1], "most": [1, 1], **columns},
    }


def _of_the_load_generator(address: str) -> dict[str, dict[str, Any]]:
    if not address or not find_spec("dynafast._ext.load.driver"):
        return {}
    target = ordinary_target((resolve(address),), {})
    driver = {name: getattr(target, name) for name in ("nodes", "greeting", "get_tail", "put_tail", "owners")}
    driver |= {"codec": resolve_name(target.codec), "begin_tls": None, "routed": True, "connections": 1}
    driver |= {"mix": (2000, 2000, 2000, 2000, 1000, 1000), "timeout_ns": 10**9}
    return {"dynafast._ext.load.driver.LoadDriver": driver}
