"""The HTTP application: its routes, and what protects the visitors of the page from other web sites."""

import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from starlette.applications import Starlette
from starlette.datastructures import Headers, MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from dynafast.errors import AccessDeniedError, BadRequestError, DynafastError
from dynafast.http.origins import is_foreign, is_local
from dynafast.web import feed, keys, metrics, search
from dynafast.web.access import Visitors
from dynafast.web.responses import error_response, http_error_response, problem, streamed

PAGE = Path(__file__).parent / "page"
KEYS_MAX = 32  # requests for keys at the same time; each may hold a value of 8 MiB, or a few of them
STREAMS_MAX = 32  # streams of the change feed; each holds a page of changes, and what it has delivered
KEYS_S = 60.0  # for one of them, with its value on the way in and out
DISCOVERY_S = 15.0  # between two requests for the cluster's members,
DISCOVERY_RETRY_S = 2.0  # or after one that failed. The start waits as long for the first one
STALLED_S = 60.0  # a stream whose reader takes nothing for so long is closed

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
    """Refuses what foreign sites send, and adds the headers that protect the page."""

    def __init__(self, app: ASGIApp, *, loopback: bool) -> None:
        self._app, self._loopback = app, loopback
        self._room = anyio.CapacityLimiter(KEYS_MAX)
        self._streams = anyio.CapacityLimiter(STREAMS_MAX)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one request: the interface of ASGI."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        begun = False

        async def send_guarded(message: Message) -> None:
            nonlocal begun
            begun = True
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(_HEADERS)
            await send(message)

        headers = Headers(scope=scope)
        if self._loopback and not is_local(headers.get("host", "localhost")):  # a browser always sends it
            refusal = problem("cross-origin", "this server listens on loopback: use localhost or 127.0.0.1")
            await refusal(scope, receive, send_guarded)
        elif is_foreign(scope["method"], headers, encrypted=scope["scheme"] == "https"):
            refusal = problem("cross-origin", "pages of other sites may not write: name this server by its IP address")
            await refusal(scope, receive, send_guarded)
        elif scope["path"].startswith(("/keys/", "/atomic/")) or scope["path"] == "/key":
            with anyio.move_on_after(KEYS_S):  # if the answer has begun, the server closes the connection
                async with self._room:
                    await self._app(scope, receive, send_guarded)
                return
            if not begun:
                await problem("overloaded", f"no capacity for the request within {KEYS_S:.0f} s")(
                    scope, receive, send_guarded
                )
        elif scope["path"] == "/changes":
            await self._stream(scope, receive, send_guarded)
        else:
            await self._app(scope, receive, send_guarded)

    async def _stream(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not self._streams.available_tokens:
            message = f"{STREAMS_MAX} streams of changes are open already"
            await feed.refusal(Headers(scope=scope), "overloaded", message)(scope, receive, send)
            return

        async def send_in_time(message: Message) -> None:
            limit.deadline = anyio.current_time() + STALLED_S
            await send(message)
            limit.deadline = math.inf

        async with self._streams:
            with anyio.CancelScope() as limit:
                await self._app(scope, receive, send_in_time)


async def _index(_: Request) -> Response:
    return FileResponse(PAGE / "index.html", headers={"Cache-Control": "no-cache"})


async def _cluster(request: Request) -> Response:
    """Answer with what the page shows."""
    view = await request.app.state.visitors.view(request)
    return JSONResponse((await view.state()).shown(request.query_params.get("ring", "")))


async def _top(request: Request) -> Response:
    view = await request.app.state.visitors.view(request)
    return JSONResponse(await view.top(), headers={"Cache-Control": "no-store"})


async def _key(request: Request) -> Response:
    """Answer the dashboard's search for a key."""
    name = request.query_params.get("key", "").encode()
    if not name:
        raise BadRequestError("the key must not be empty")
    view = await request.app.state.visitors.view(request)
    return streamed(await search.find(view, name))


async def _metrics(request: Request) -> Response:
    view = await request.app.state.visitors.view(request)
    try:
        state = await view.state()
    except AccessDeniedError:
        raise
    except DynafastError:
        state = None  # a scrape that fails would look like a dead web process
    body, content_type = metrics.render(state, request.headers.get("accept", ""), request.app.state.expires_in_s())
    return Response(body, headers={"Content-Type": content_type})


async def _ready(request: Request) -> Response:
    """Respond with 200 if the cluster can serve any keys, and with the reason if it cannot serve all."""
    view = await request.app.state.visitors.view(request)
    state = await view.state()
    ready = state.is_ready()
    return JSONResponse({"ready": ready, "reason": state.problem()}, 200 if ready else 503)


async def _respond_denied(request: Request, error: Exception) -> Response:
    if isinstance(error, AccessDeniedError) and error.code == "unauthenticated":
        request.app.state.visitors.forget(request)
    return await error_response(request, error)


def _key_route(path: str, endpoint: Callable[[Request], Awaitable[Response]]) -> Route:
    """Return a route that matches every key. By itself, Starlette's ``path`` does not match line breaks."""
    route = Route(path, endpoint, methods=["GET", "PUT", "DELETE"])
    route.path_regex = re.compile(route.path_regex.pattern, re.DOTALL)
    return route


async def _follow_members(visitors: Visitors, token: str | Callable[[], str] | None, tried: anyio.Event) -> None:
    """Keep the addresses of all members, so that no request depends on the nodes that the operator has named."""
    while True:
        found = await visitors.discover(token)
        tried.set()
        await anyio.sleep(DISCOVERY_S if found else DISCOVERY_RETRY_S)


def make_app(
    addresses: Sequence[str],
    ca: Path | None,
    *,
    loopback: bool,
    is_stopping: Callable[[], bool] = lambda: False,
    expires_in_s: Callable[[], int | None] = lambda: None,
    token: str | Callable[[], str] | None = None,
) -> Starlette:
    """Return the application for a cluster. *loopback*: it can be reached from this machine alone.

    `Visitors` tells what *addresses* and *ca* are. Streams end once *is_stopping* returns true. The *token* serves
    only to list the members. *expires_in_s* returns the time left of the certificate for HTTPS.
    """

    @asynccontextmanager
    async def lifespan(app: Starlette) -> AsyncIterator[None]:
        async with Visitors(addresses, ca) as visitors, anyio.create_task_group() as tasks:
            app.state.visitors, tried = visitors, anyio.Event()
            tasks.start_soon(_follow_members, visitors, token, tried)
            with anyio.move_on_after(DISCOVERY_RETRY_S):
                await tried.wait()
            yield
            tasks.cancel_scope.cancel()

    app = Starlette(
        routes=[
            Route("/", _index),
            Route("/cluster", _cluster),
            Route("/changes", feed.changes),
            Route("/key", _key),
            Route("/metrics", _metrics),
            Route("/ready", _ready),
            Route("/top", _top),
            _key_route("/keys/{key:path}", keys.key),
            _key_route("/atomic/{key:path}", keys.atomic),
            Mount("/page", StaticFiles(directory=PAGE)),
        ],
        exception_handlers={
            AccessDeniedError: _respond_denied,
            DynafastError: error_response,
            HTTPException: http_error_response,
        },
        lifespan=lifespan,
    )
    app.state.is_stopping, app.state.expires_in_s = is_stopping, expires_in_s
    app.add_middleware(Guard, loopback=loopback)
    return app
