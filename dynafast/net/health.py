"""Serves ``--health``: ``/live`` and ``/ready`` over plain HTTP, for probes, which have no certificate or token.

It runs in the node's event loop, so a node that hangs does not respond. It must work without the extra ``web``.
"""

import socket
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus

import trio

CONNECTIONS_MAX = 16  # beyond that, the oldest is closed: idle connections must not make a probe fail
REQUEST_MAX = 8192  # bytes
REQUEST_S = 5.0
ACCEPT_PAUSE_S = 0.1  # after an error such as a lack of file descriptors


async def serve_health(listener: socket.socket, problem: Callable[[], str | None]) -> None:
    """Respond to probes until cancelled. *problem* says why the node is not ready, or returns None."""
    connections: dict[trio.SocketStream, trio.CancelScope] = {}  # the oldest first

    async def serve(stream: trio.SocketStream, scope: trio.CancelScope) -> None:
        with stream.socket, scope, suppress(trio.BrokenResourceError):
            request = b""
            while b"\n\r\n" not in request and b"\n\n" not in request and len(request) < REQUEST_MAX:
                if not (more := await stream.receive_some(REQUEST_MAX)):
                    break
                request += more
            await stream.send_all(_response(request, problem))
        connections.pop(stream, None)

    with trio.socket.from_stdlib_socket(listener.dup()) as accepting:
        async with trio.open_nursery() as nursery:
            while True:
                try:
                    stream = trio.SocketStream((await accepting.accept())[0])
                except OSError:
                    await trio.sleep(ACCEPT_PAUSE_S)
                    continue
                if len(connections) == CONNECTIONS_MAX:
                    connections.pop(next(iter(connections))).cancel()
                connections[stream] = trio.CancelScope(deadline=trio.current_time() + REQUEST_S)
                nursery.start_soon(serve, stream, connections[stream])


def _response(request: bytes, problem: Callable[[], str | None]) -> bytes:
    method, _, rest = request.partition(b" ")
    path = rest.partition(b" ")[0].partition(b"?")[0]
    if method not in (b"GET", b"HEAD", b"OPTIONS") or path not in (b"/live", b"/ready"):
        status, text = HTTPStatus.NOT_FOUND, "this port serves only GET /live and GET /ready"
    elif path == b"/ready" and (reason := problem()) is not None:
        status, text = HTTPStatus.SERVICE_UNAVAILABLE, f"not ready: {reason}"
    else:
        status, text = HTTPStatus.OK, path[1:].decode()
    head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: text/plain\r\nContent-Length: {len(text) + 1}\r\n"
    return f"{head}Connection: close\r\n\r\n".encode() + (b"" if method == b"HEAD" else f"{text}\n".encode())
