"""The HTTP application: its routes, and its search for the cluster's members."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Mount
from starlette.staticfiles import StaticFiles

from dynafast.errors import AccessDeniedError, DynafastError
from dynafast.web import feed, keys, metrics, search
from dynafast.web.access import Visitors
from dynafast.web.guard import Guard
from dynafast.web.queries import BYTES, parameters
from dynafast.web.responses import error_response, http_error_response
from dynafast.web.routes import Options, get_route, route

PAGE = Path(__file__).parent / "page"
DISCOVERY_S = 15.0  # between two requests for the cluster's members,
DISCOVERY_RETRY_S = 2.0  # or after one that failed. The start waits as long for the first one

# A browser sends these when it loads the page again.
_REVALIDATION = Options(headers=["If-None-Match", "If-Modified-Since"])


async def _index(_: Request) -> Response:
    return FileResponse(PAGE / "index.html", headers={"Cache-Control": "no-cache"})


async def _cluster(request: Request) -> Response:
    """Answer with what the page shows."""
    view = await request.app.state.visitors.view(request)
    return JSONResponse((await view.state()).shown(request.query_params.get("ring", "")))


async def _top(request: Request) -> Response:
    view = await request.app.state.visitors.view(request)
    prefix = parameters(request).get("prefix", "").encode(BYTES)
    return JSONResponse(await view.top(prefix), headers={"Cache-Control": "no-store"})


async def _limits(request: Request) -> Response:
    view = await request.app.state.visitors.view(request)
    return JSONResponse(await view.most_used_limits(), headers={"Cache-Control": "no-store"})


async def _metrics(request: Request) -> Response:
    view = await request.app.state.visitors.view(request)
    try:
        state = await view.state()
    except AccessDeniedError:
        raise
    except DynafastError:
        state = None  # a scrape that fails would look like a dead web process
    limits = [] if state is None else await view.limits()
    accept = request.headers.get("accept", "")
    body, content_type = metrics.render(state, accept, request.app.state.expires_in_s(), limits)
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
            route("/", _index, {"GET": _REVALIDATION}),
            get_route("/cluster", _cluster, "ring"),
            get_route("/changes", feed.changes, "prefix", "cursor", "existing", "follow"),
            get_route("/key", search.places, "key"),
            get_route("/key/items", search.items, "key"),
            get_route("/key/value", search.value, "key", "id"),
            get_route("/key/versions", search.versions, "key"),
            get_route("/limits", _limits),
            get_route("/metrics", _metrics),
            get_route("/ready", _ready),
            get_route("/top", _top, "prefix"),
            route("/keys/{key:path}", keys.key, keys.KEY_OPTIONS),
            route("/atomic/{key:path}", keys.atomic, keys.ATOMIC_OPTIONS),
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
