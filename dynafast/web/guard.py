"""What every request passes first: protection from other web sites, and the limits of requests in flight."""

import anyio
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from dynafast.http.origins import is_foreign, is_local
from dynafast.web import feed
from dynafast.web.responses import PIECE_SIZE, problem

# Each request for a key may hold a value of 8 MiB, or a few of them. Further ones wait.
KEYS_MAX = 32
KEYS_WAIT_S = 30.0

# Each stream of the change feed holds a page of changes, and what it has delivered.
STREAMS_MAX = 32

_KEY_PATHS = ("/key", "/atomic/")
_HEADERS = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class Guard:
    """Refuses what foreign sites send and what finds no capacity, and adds the headers that protect the page."""

    def __init__(self, app: ASGIApp, *, loopback: bool) -> None:
        self._app = app
        self._loopback = loopback
        self._keys = anyio.CapacityLimiter(KEYS_MAX)
        self._streams = anyio.CapacityLimiter(STREAMS_MAX)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request: the interface of ASGI."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        # No file is large enough for ranges, and Starlette's work grows faster than their number.
        del MutableHeaders(scope=scope)["range"]
        send = _guarded(send)
        if refusal := self._refusal(scope):
            await refusal(scope, receive, send)
        elif scope["path"].startswith(_KEY_PATHS):
            await self._serve_key(scope, receive, send)
        elif scope["path"] == "/changes":
            async with self._streams:
                await self._app(scope, receive, send)
        else:
            await self._app(scope, receive, send)

    def _refusal(self, scope: Scope) -> Response | None:
        headers = Headers(scope=scope)

        # A browser always sends the header Host.
        if self._loopback and not is_local(headers.get("host", "localhost")):
            return problem("cross-origin", "this server listens on loopback: use localhost or 127.0.0.1")
        if is_foreign(scope["method"], headers, encrypted=scope["scheme"] == "https"):
            return problem("cross-origin", "pages of other sites may not write: name this server by its IP address")
        if scope["path"] == "/changes" and not self._streams.available_tokens:
            return feed.refusal(headers, "overloaded", f"{STREAMS_MAX} streams of changes are open already")
        return None

    async def _serve_key(self, scope: Scope, receive: Receive, send: Send) -> None:
        with anyio.move_on_after(KEYS_WAIT_S) as waiting:
            await self._keys.acquire()
        if waiting.cancelled_caught:
            await problem("overloaded", f"no capacity for the request within {KEYS_WAIT_S:g} s")(scope, receive, send)
            return
        try:
            await self._app(scope, receive, send)
        finally:
            self._keys.release()


def _guarded(send: Send) -> Send:
    """Return a *send* that adds the protecting headers, and hands a body over in pieces.

    The server waits for the reader before each piece. So a request counts as in flight until its response is read.
    """

    async def send_guarded(message: Message) -> None:
        if message["type"] == "http.response.start":
            MutableHeaders(scope=message).update(_HEADERS)
        body = message.get("body", b"")
        if len(body) <= PIECE_SIZE:
            await send(message)
            return
        for start in range(0, len(body), PIECE_SIZE):
            await send({**message, "body": body[start : start + PIECE_SIZE], "more_body": True})
        await send({**message, "body": b""})

    return send_guarded
