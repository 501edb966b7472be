"""Responds to TOP with this node's hottest keys, busiest clients and slow log. Callers add up those of all nodes."""

from collections import defaultdict
from typing import Any

from dynafast._ext.clock import to_ms
from dynafast._ext.request.activity import SlowRequest
from dynafast._ext.wire.connection import Connection, Origin
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.core.requests.rights import name_filter
from dynafast.protocol import messages

ROWS_MAX = 100  # keys, and clients


class Top(RequestHandler):
    """Handles TOP."""

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Top.served_by(self._top)

    def _top(self, connection: Connection, id: int, request: messages.Top) -> None:
        requests = self.runner.requests
        covers = name_filter(request.prefix, connection.prefix)
        window_ms, keys, origins = requests.sampler.count(covers, requests.now_ns)
        clients: defaultdict[tuple[str, ...], list[int]] = defaultdict(lambda: [0, 0])
        for origin, (count, writes, _) in origins.items():
            counts = clients[_client(origin)]
            counts[0] += count
            counts[1] += writes
        # One sample of a busy node stands for many requests, but says nothing about its key.
        hot = {key: [count, writes] for key, (count, writes, samples) in keys.items() if samples > 1 or count == 1}
        now_ms = to_ms(requests.time)
        response = {
            "window_ms": window_ms,
            "requests": sum(count for count, _ in clients.values()),
            "keys": _busiest(hot),
            "clients": _busiest(clients),
            "slow": [_described(one, now_ms) for one in requests.slow_log.entries if covers(one.kind, one.key)],
        }
        connection.reply(id, response)


def _client(origin: Origin) -> tuple[str, ...]:
    """Return what the connections of one client have in common, at every node: host, token name and client name."""
    return origin.address.rpartition(":")[0], origin.user, origin.name.decode()


def _busiest(counts: dict[Any, list[int]]) -> list[list[object]]:
    return [[*name, *counts[name]] for name in sorted(counts, key=counts.__getitem__, reverse=True)[:ROWS_MAX]]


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
