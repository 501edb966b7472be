"""Objects that are in use, as receivers and arguments of the calls."""

import asyncio
import gc
from collections.abc import Iterable
from importlib import import_module
from typing import Any

import dynafast
from dynafast._ext.data.atomic import Register, accepted_record
from dynafast._ext.data.values import Value
from dynafast._ext.states import StatePage
from dynafast.client.typed.codecs import as_codec
from dynafast.protocol import Op
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.ext.wrong_arguments.values import RECORD


def by_class(objects: Iterable[Any]) -> dict[str, list]:
    """Return dynafast's objects under the names of their class and its bases."""
    found: dict[str, list] = {}
    for each in objects:
        if str(type(each).__module__).startswith(("dynafast.", "tests.core.")):
            for base in type(each).__mro__[:-1]:
                found.setdefault(base.__name__, []).append(each)
    return found


def of_a_node() -> dict[str, list]:
    """Return the parts of a node in memory that has served both protocols."""
    cluster = Cluster(1, partitions=8, replicas=1, r=1, w=1)
    cluster.client(0).ask(Op.PUT, b"key", b"value", None, bytes(16), {})
    RedisPipe(cluster.members[0]).ask(b"SET", b"1", b"value")
    page = StatePage.of_rows([(b"key", 0, 0, 0, [(1, b"value", 0)])])
    others = [RECORD, accepted_record(Register(b"1"), 1), page, Value(b"1", 2, 1), Batch()]
    return by_class([*others, *gc.get_objects()]) | {"Store": [cluster.members[0].store]}


def import_clients() -> None:
    """Import what clients load on first use, so that not every child process has to."""
    import_module("dynafast.client.loops.on_asyncio")
    as_codec(Any)


def of_clients(address: str, loop: asyncio.AbstractEventLoop) -> dict[str, list]:
    """Return both clients of a real node, with their views, their results and their parts."""
    blocking = dynafast.Client(address, timeout=60)
    objects = [blocking.put("read", "value", overwrite=True), blocking.get("read"), blocking._core, blocking._core.ring]
    objects.append(blocking._core.link(address))
    for client in (blocking, loop.run_until_complete(dynafast.AsyncClient(address, timeout=60).__aenter__())):
        typed = client.typed("typed/", Any)
        for view in (client, client.atomic, typed, typed.atomic):
            objects += [view, view.sorted_map("map")]
    return by_class(objects)
