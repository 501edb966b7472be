"""What the calls of a web worker cost its own thread, beside a get on a bare socket."""

import cProfile
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from statistics import median

from bench.cost.counted import python_calls_in
from bench.floors.counts import VALUE_SIZE
from bench.floors.rocksdb import RecordCosts
from bench.floors.rows import Count, Size, Time
from bench.load import LoadError
from dynafast import Client
from dynafast._ext.codec import dumps
from dynafast.protocol import Op
from dynafast.sessions import Sessions
from dynafast.testing import Cluster

TTL_S = 1800
PYTHON_CALLS_MAX = {
    "get": 7,
    "put": 7,
    "typed put": 20,
    "counter add": 52,
    "counter value": 100,
    "session load": 63,
    "session save": 52,
}

# It takes a number that differs from call to call.
Call = Callable[[int], object]


def _calls_of(client: Client) -> dict[str, Call]:
    value = os.urandom(VALUE_SIZE)
    carts = client.typed("cart/")
    counter = client.counter("views")
    # A counter gets further lanes while it is added to, so the one that is read is another.
    single_lane = client.counter("likes")
    single_lane.add()
    sessions = Sessions(client, prefix="web-session/")
    session = sessions.create(value, TTL_S)
    client.put("key", value, overwrite=True)

    def save(number: int) -> None:
        nonlocal session
        session = sessions.save(session, value + b"%d" % number, TTL_S)

    return {
        "get": lambda _: client.get("key"),
        "put": lambda _: client.put("key", value, overwrite=True, ttl=TTL_S),
        "typed put": lambda cups: carts.put("ada", {"tea": 2, "cups": cups, "name": "Ada"}, overwrite=True, ttl=TTL_S),
        "counter add": lambda _: counter.add(),
        "counter value": lambda _: single_lane.value(),
        "session load": lambda _: sessions.load(session.id),
        "session save": save,
    }


def _frame(*message: object) -> bytes:
    body = dumps(list(message))
    return len(body).to_bytes(4, "big") + body


@contextmanager
def _bare_get(address: str) -> Iterator[Call]:
    """Yield a call that sends a ready-made GET, and receives the response without decoding it."""
    host, port = address.rsplit(":", 1)
    request = _frame(Op.GET, 1, b"key", None)
    with socket.create_connection((host, int(port))) as link:

        def exchange(frame: bytes) -> bytes:
            link.sendall(frame)
            response = link.recv(65536)
            if len(response) != 4 + int.from_bytes(response[:4], "big"):
                raise LoadError("a response has not arrived in one piece")
            return response

        exchange(_frame(Op.HELLO, 0, {"version": 1, "role": "client"}))
        if len(exchange(request)) < VALUE_SIZE:
            raise LoadError("a get on a bare socket has not found its value")
        yield lambda _: exchange(request)


def _python_calls(call: Call, count: int) -> float:
    with cProfile.Profile() as profile:
        for number in range(count):
            call(number)
    return python_calls_in(profile) / count


def _cost_us(call: Call, count: int) -> float:
    begun_ns = time.thread_time_ns()
    for number in range(count):
        call(number)
    return (time.thread_time_ns() - begun_ns) / count / 1000


def calls(size: Size, _store: RecordCosts) -> Iterator[Count | Time]:
    """Yield the Python calls and the CPU time of each call."""
    with Cluster(1) as cluster, cluster.client(timeout=60) as client:
        by_name = _calls_of(client)
        for name, call in by_name.items():
            # The first call may have to connect, or to check its key.
            call(-1)
            yield Count(f"client's {name}: Python calls", _python_calls(call, size.calls), PYTHON_CALLS_MAX[name])
        costs_us: dict[str, list[float]] = {name: [] for name in by_name}
        floors_us = []
        with _bare_get(cluster.addresses[0]) as bare:
            for _ in range(size.rounds):
                for name, call in by_name.items():
                    costs_us[name].append(_cost_us(call, size.calls))
                    floors_us.append(_cost_us(bare, size.calls))
    for name, rounds in costs_us.items():
        yield Time(f"client's {name}", median(rounds), median(floors_us))
