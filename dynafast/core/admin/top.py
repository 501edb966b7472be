"""Responds to TOP with this node's costliest keys, prefixes and clients, and its slow log. Callers add them up."""

import heapq
import re
from collections import defaultdict
from collections.abc import Callable, Collection
from typing import Any

from dynafast._ext.clock import to_ms
from dynafast._ext.request.activity import SlowRequest
from dynafast._ext.wire.connection import Connection, Origin
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.core.requests.rights import name_filter
from dynafast.protocol import messages
from dynafast.protocol.costs import cost_of
from dynafast.protocol.tables import shard_of

ROWS_MAX = 100  # of each table
# The columns of a load.
_REQUESTS, _WRITES, _BYTES, _RECORDS, _SAMPLES = range(5)


class Top(RequestHandler):
    """Handles TOP."""

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Top.served_by(self._top)

    def _top(self, connection: Connection, id: int, request: messages.Top) -> None:
        requests = self.runner.requests
        covers = name_filter(request.prefix, connection.prefix)
        # One of the two prefixes begins with the other.
        prefix_of = _grouping(max(request.prefix, connection.prefix or b""))
        window_ms, keys, prefixes, origins = requests.sampler.count(covers, prefix_of, requests.now_ns)
        by_client: defaultdict[tuple[str, ...], list[list[int]]] = defaultdict(list)
        for origin, load in origins.items():
            by_client[_client(origin)].append(load)
        clients = {client: _total(loads) for client, loads in by_client.items()}
        # One sample of a busy node stands for many requests, but says nothing about its key.
        hot = {key: load for key, load in keys.items() if load[_SAMPLES] > 1 or load[_REQUESTS] == 1}
        count, _, size, records = _total(clients.values())
        now_ms = to_ms(requests.time)
        response = {
            "window_ms": window_ms,
            "requests": count,
            "bytes": size,
            "records": records,
            **_table("keys", hot),
            **_table("prefixes", {(prefix,): load for prefix, load in prefixes.items()}),
            **_table("clients", clients),
            "slow": [_described(one, now_ms) for one in requests.slow_log.entries if covers(one.kind, one.key)],
        }
        connection.reply(id, response)


def _client(origin: Origin) -> tuple[str, ...]:
    """Return what the connections of one client have in common, at every node: host, token name and client name."""
    return origin.address.rpartition(":")[0], origin.user, origin.name.decode()


def _grouping(start: bytes) -> Callable[[str, bytes], bytes]:
    """Return what gives a `user_key` its prefix one level below *start*. As in ``usage``, a table goes by its name."""
    next_part = re.compile(rb"[^/:]*+[/:]").match

    def prefix_of(kind: str, name: bytes) -> bytes:
        if kind == "atomic items" and (shard := shard_of(name)):
            return shard.table.encode()
        part = next_part(name, len(start))
        return start if part is None else name[: part.end()]

    return prefix_of


def _total(loads: Collection[list[int]]) -> list[int]:
    """Add up the requests, writes, bytes and records of several loads."""
    return [sum(load[column] for load in loads) for column in range(_SAMPLES)]


def _table(field: str, loads: dict[Any, list[int]]) -> dict[str, list[list[object]]]:
    """Return the costliest rows. Their bytes and records are a list apart, since 0.6.0 rejects longer rows."""
    names = heapq.nlargest(ROWS_MAX, loads, key=lambda name: cost_of(loads[name]))
    return {
        field: [[*name, *loads[name][:_BYTES]] for name in names],
        f"{field}_sizes": [[*loads[name][_BYTES:_SAMPLES]] for name in names],
    }


def _described(entry: SlowRequest, now_ms: int) -> dict[str, object]:
    return {
        "age_ms": max(0, now_ms - entry.time_ms),
        "took_us": entry.took_us,
        "op": entry.op,
        "kind": entry.kind,
        "key": entry.key,
        "client": None if entry.origin is None else entry.origin.address,
        "error": entry.error,
        "waits": [[cause, list(nodes), took_us] for cause, nodes, took_us in entry.waits],
    }
