"""Operations through the HTTP API, beside the JSON API of etcd."""

import base64
import json
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import partial

from bench.breadth.measuring import SIZES, Job, Operations, text
from bench.breadth.stores import Store
from bench.dynamodb.load import CONNECTIONS, RESPONSE_S, Connection, Request
from bench.load import LoadError


def connections(store: Store, stack: ExitStack, count: int = CONNECTIONS) -> list[Connection]:
    """Return connections that speak HTTP."""
    return [stack.enter_context(closing(Connection(store.ports[0]))) for _ in range(count)]


def exchange(links: Sequence[Connection], requests: Sequence[Request]) -> list[bytes]:
    """Send one request on each connection, and return the bodies of the responses. Raises LoadError."""
    for link, request in zip(links, requests, strict=True):
        link.send(request)
    for link in links:
        link.socket.settimeout(RESPONSE_S)
        while not link.receive():
            pass
    return [link.body for link in links]


def _request(store: Store, key: bytes, value: bytes) -> Request:
    """Return the request that writes a value, or that reads one if *value* is empty."""
    if store.cluster:
        line = b"%b /keys/%b" % (b"PUT" if value else b"GET", key)
        body = value
    else:
        line = b"POST /v3/kv/put" if value else b"POST /v3/kv/range"
        fields = {"key": key, "value": value} if value else {"key": key}
        body = json.dumps({name: base64.b64encode(data).decode() for name, data in fields.items()}).encode()
    return Request(b"%b HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%b" % (line, len(body), body), b"", 0)


def _set_up(method: str, size: int, store: Store, stack: ExitStack) -> Job:
    links = connections(store, stack, CONNECTIONS if size < 100_000 else 2)
    keys = [b"%d-%d" % (size, number) for number in range(len(links))]

    def put() -> None:
        exchange(links, [_request(store, key, text(size)) for key in keys])

    def get() -> None:
        if min(map(len, exchange(links, [_request(store, key, b"") for key in keys]))) < size:
            raise LoadError("a response lacks the value")

    put()
    return Job(put if method == "PUT" else get, len(links))


def requests() -> Operations:
    return {
        f"{method}, {label}": partial(_set_up, method, size)
        for label, size in SIZES.items()
        for method in ("GET", "PUT")
    }
