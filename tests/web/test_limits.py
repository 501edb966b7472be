"""Every input of ``dynafast web`` has a limit, and the process stops working on a request once that is passed."""

import asyncio
import json
import os
import resource
import socket
from contextlib import ExitStack, suppress
from http.client import HTTPResponse
from itertools import repeat
from pathlib import Path
from urllib.parse import quote

import httpx
import pytest
import uvicorn

from dynafast.protocol.address import parse_address
from dynafast.protocol.limits import KEY_MAX, VALUE_MAX
from dynafast.web import connections, guard
from dynafast.web.connections import CONNECTIONS_MAX, HEAD_MAX, REQUEST_MAX, BoundedProtocol
from tests.cluster.load import eventually
from tests.web.conftest import web_process

MORE_MEMORY = 96 * 2**20
MORE_CPU_S = 60
PUT = b"PUT /keys/k HTTP/1.1\r\nHost: localhost\r\n"
CHUNKED = PUT + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.fixture(scope="module")
def url(cluster):
    """A process that dies, or fails its requests, if it takes much more memory or CPU time than it has at its start."""
    with web_process(cluster.addresses[0]) as (process, url):
        httpx.get(f"{url}/page/page.js")  # starts a thread
        size = int(Path(f"/proc/{process.pid}/statm").read_text().split()[0]) * os.sysconf("SC_PAGE_SIZE")
        resource.prlimit(process.pid, resource.RLIMIT_AS, (size + MORE_MEMORY,) * 2)
        resource.prlimit(process.pid, resource.RLIMIT_CPU, (MORE_CPU_S,) * 2)
        yield url


def connect(url):
    return socket.create_connection(parse_address(url.removeprefix("http://")), timeout=60)


def error_of(connection):
    with HTTPResponse(connection) as response:
        response.begin()
        return response.status, json.loads(response.read())["error"]["message"]


@pytest.mark.parametrize(
    ("start", "piece", "status", "limit"),
    [
        pytest.param(b"GET /keys/", b"k", 431, HEAD_MAX, id="url"),
        pytest.param(PUT, b"a:\r\n", 431, HEAD_MAX, id="headers"),
        pytest.param(PUT + b"Content-Length: 1000000000000\r\n\r\n", b"v", 413, VALUE_MAX, id="announced body"),
        pytest.param(CHUNKED, b"1000\r\n" + b"v" * 4096 + b"\r\n", 413, VALUE_MAX, id="chunks"),
        pytest.param(CHUNKED, b"1\r\nv\r\n", 413, REQUEST_MAX, id="tiny chunks"),
        pytest.param(CHUNKED, b"1;" + b"x" * 4096 + b"\r\nv\r\n", 413, REQUEST_MAX, id="chunk extensions"),
        pytest.param(CHUNKED + b"0\r\n", b"a:\r\n", 431, HEAD_MAX, id="trailers"),
    ],
)
def test_an_endless_request_is_refused_and_cut_off(url, start, piece, status, limit):
    block = piece * (2**16 // len(piece))
    with connect(url) as connection:
        connection.sendall(start)
        with pytest.raises(ConnectionError):  # noqa: PT012
            for _ in range(2 * REQUEST_MAX // len(block)):
                connection.sendall(block)
        found, message = error_of(connection)
    assert (found, str(limit) in message) == (status, True)
    assert httpx.get(f"{url}/keys/k").status_code == 404


@pytest.mark.parametrize("head", [PUT + b"a:\r\n" * 1100, b"GET /?" + b"&" * 1100 + b" HTTP/1.0\r\n"], ids=["h", "p"])
def test_headers_and_parameters_cost_more_than_their_bytes(url, head):
    with connect(url) as connection:
        connection.sendall(head + b"\r\n")
        assert error_of(connection)[0] == 431


def test_the_largest_real_requests_pass(url):
    path = f"{url}/keys/{quote(bytes([200]) * KEY_MAX)}"
    cookies = {"Cookie": "c=" + "x" * 30_000}
    line = b"v" * 127 + b"\n"
    with httpx.Client(headers=cookies, timeout=60) as http:
        assert http.put(path, content=repeat(line, VALUE_MAX // len(line))).status_code == 204
        assert len(http.get(path).content) == VALUE_MAX
        assert http.get(f"{url}/page/page.js", headers={"Range": "bytes=0-0,2-2"}).status_code == 200


def test_connections_are_bounded(url):
    with ExitStack() as stack:
        *_, last = [stack.enter_context(connect(url)) for _ in range(CONNECTIONS_MAX + 1)]
        assert error_of(last) == (503, f"{CONNECTIONS_MAX} connections are open already")

    def is_served():
        with suppress(httpx.TransportError):
            return httpx.get(url).status_code == 200

    eventually(is_served, "there is space again")


async def endless(scope, receive, send):
    """Read the request, and respond until the connection ends."""
    while (message := await receive()).get("more_body"):
        pass
    ended = asyncio.ensure_future(receive())
    await send({"type": "http.response.start", "status": 200, "headers": []})
    while message["type"] == "http.request" and not ended.done():
        await send({"type": "http.response.body", "body": bytes(2**20), "more_body": True})
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("limit", "sent", "status"),
    [("REQUEST_S", b"", 408), ("REQUEST_S", PUT, 408), ("REQUEST_S", CHUNKED, 408), ("STALLED_S", PUT + b"\r\n", 200)],
    ids=["silent", "head", "body", "reader"],
)
def test_a_caller_that_stalls_loses_its_connection(monkeypatch, limit, sent, status):
    monkeypatch.setattr(connections, limit, 0.05)

    async def main():
        config = uvicorn.Config(guard.Guard(endless, loopback=True), lifespan="off", log_config=None, ws="none")
        state = uvicorn.server.ServerState()
        ours, theirs = socket.socketpair()
        with ours:
            ours.sendall(sent)
            await asyncio.get_running_loop().connect_accepted_socket(lambda: BoundedProtocol(config, state, {}), theirs)
            async with asyncio.timeout(30):
                while state.connections or state.tasks:
                    await asyncio.sleep(0.01)
            return ours.recv(12)

    assert asyncio.run(main()) == b"HTTP/1.1 %d" % status


def test_a_request_for_a_key_waits_only_so_long_for_capacity(monkeypatch):
    monkeypatch.setattr(guard, "KEYS_MAX", 1)
    monkeypatch.setattr(guard, "KEYS_WAIT_S", 0.01)
    scope = {"type": "http", "scheme": "http", "method": "PUT", "path": "/keys/k", "headers": []}
    sent = []

    async def record(message):
        sent.append(message)

    async def busy(*_):
        await asyncio.create_task(guarded(scope, None, record))

    guarded = guard.Guard(busy, loopback=True)
    asyncio.run(guarded(scope, None, None))
    assert sent[0]["status"] == 503
