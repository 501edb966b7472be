"""Routes that refuse what they would ignore. Each lists the parameters and the headers that its methods take."""

import re
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import NamedTuple

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from dynafast.errors import BadRequestError
from dynafast.web.queries import parameters

# These headers change what a request means. Proxies and browsers add many others, which do not.
_MEANINGFUL = ("if-", "dynafast-", "content-range")

Endpoint = Callable[[Request], Awaitable[Response]]


class Options(NamedTuple):
    """What one method of a route takes."""

    parameters: Collection[str] = ()
    headers: Collection[str] = ()


def route(path: str, endpoint: Endpoint, methods: Mapping[str, Options]) -> Route:
    """Return a route that calls *endpoint* only for a request whose options its method lists. HEAD is as GET."""

    async def checked(request: Request) -> Response:
        _check(request, methods["GET" if request.method == "HEAD" else request.method])
        return await endpoint(request)

    found = Route(path, checked, methods=methods)

    # By itself, Starlette's `path` does not match line breaks, which a key may have.
    found.path_regex = re.compile(found.path_regex.pattern, re.DOTALL)
    return found


def get_route(path: str, endpoint: Endpoint, *names: str) -> Route:
    """Return a route for GET alone, which takes the parameters of these *names*."""
    return route(path, endpoint, {"GET": Options(names)})


def _check(request: Request, options: Options) -> None:
    for name in parameters(request):
        if name not in options.parameters:
            remedy = ". In a key, write ? as %3F" if request.path_params else ""
            raise BadRequestError(_refusal(request, "parameter", name, options.parameters) + remedy)
    known = [name.lower() for name in options.headers]
    seen: dict[str, str] = {}
    for name, text in request.headers.items():
        if not name.startswith(_MEANINGFUL):
            continue
        if name not in known:
            raise BadRequestError(_refusal(request, "header", name, options.headers))
        if seen.setdefault(name, text) != text:
            raise BadRequestError(f"the header {name!r} has several values: pass only one")


def _refusal(request: Request, kind: str, name: str, known: Collection[str]) -> str:
    remedy = f"it takes only {', '.join(known)}" if known else "leave it out"
    return f"a {request.method} of this path has no {kind} {name!r:.40}: {remedy}"
