"""Keys over HTTP: ``/keys/KEY``, and ``/atomic/KEY``, whose versions are ETags."""

import base64
import re
import time
from urllib.parse import unquote_to_bytes

from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from dynafast import AsyncClient
from dynafast._ext.clock import to_seconds
from dynafast.client.results import GetResult, differ
from dynafast.errors import BadContextError, BadRequestError, TooLargeError
from dynafast.protocol.limits import VALUE_MAX
from dynafast.text.wording import parse_duration
from dynafast.web.access import Visitors
from dynafast.web.queries import parameters
from dynafast.web.responses import problem, streamed
from dynafast.web.routes import Options

CONTEXT = "Dynafast-Context"  # of a read, for the write that is to replace what was read
_TOKEN = re.compile(r"[0-9]{1,19}")
_ETAG = re.compile(r'(?:W/)?"([0-9]{1,19})"')
_VALUE_HEADERS = {"Cache-Control": "no-store", "Content-Type": "application/octet-stream"}  # never shown as a page

KEY_OPTIONS = {
    "GET": Options(),
    "PUT": Options(["ttl"], [CONTEXT]),
    "DELETE": Options([], [CONTEXT]),
}
ATOMIC_OPTIONS = {
    "GET": Options([], ["If-None-Match"]),
    "PUT": Options(["ttl", "fence"], ["If-Match", "If-None-Match"]),
    "DELETE": Options(["fence"], ["If-Match"]),
}


async def key(request: Request) -> Response:
    """GET, HEAD, PUT or DELETE a key. Several versions are answered with 300 and all of them."""
    name = _name(request, "/keys/")
    client = (await _visitors(request).view(request)).client
    context = _context(request)
    if request.method == "PUT":
        value = await _body(request)
        # Without a context the value replaces whatever is there: so does a PUT of any other HTTP server.
        put = await client.put(name, value, context=context, overwrite=context is None, ttl=_ttl(request))
        return Response(status_code=204, headers=_context_header(put.context))
    if request.method == "DELETE":
        await _refuse_body(request)
        deleted = await client.delete(name, context=context)
        return Response(status_code=204, headers=_context_header(None if deleted is None else deleted.context))
    found = await client.get(name)
    headers = _VALUE_HEADERS | _context_header(found.context)
    if not found:
        answer: Response = problem("not-found", "the key has no value")
        answer.headers.update(_context_header(found.context))
        return answer
    if differ(found.values):
        return streamed({"versions": versions_of(found)}, 300, headers | {"Content-Type": "application/json"})
    return Response(found.versions[0].value, headers=headers | _expiry(client, found.expires))


async def atomic(request: Request) -> Response:
    """GET, HEAD, PUT or DELETE an atomic key. If-Match and If-None-Match are conditions on its version."""
    name = _name(request, "/atomic/")
    client = (await _visitors(request).view(request)).client
    match, none_match = request.headers.get("if-match"), request.headers.get("if-none-match")
    if request.method == "PUT":
        if none_match not in (None, "*"):
            raise BadRequestError("If-None-Match of a PUT must be *: write only if there is no value")
        value = await _body(request)
        version = await client.atomic.put(
            name,
            value,
            if_version=_version(match),
            if_absent=none_match == "*",
            fence=_fence(request),
            ttl=_ttl(request),
        )
        return Response(status_code=204, headers=_etag(version))
    if request.method == "DELETE":
        await _refuse_body(request)
        gone = await client.atomic.delete(name, if_version=_version(match), fence=_fence(request))
        return Response(status_code=204) if gone else problem("not-found", "the key has no value")
    found = await client.atomic.get(name)
    if found.value is None:
        return problem("not-found", "the key has no value")
    headers = _etag(found.version) | _expiry(client, found.expires)
    if none_match == "*" or (none_match is not None and _version(none_match) == found.version):
        return Response(status_code=304, headers=headers)
    return Response(found.value, headers=_VALUE_HEADERS | headers)


def versions_of(found: GetResult) -> list[dict[str, object]]:
    """Return the versions of a key for `streamed`, the oldest first."""
    return [
        {
            "id": version.write_id.hex(),
            "time": to_seconds(version.time),
            "expires": to_seconds(version.end) if version.end else None,
            "size": len(version.value),
            "base64": version.value,
        }
        for version in found.versions
    ]


def _visitors(request: Request) -> Visitors:
    visitors: Visitors = request.app.state.visitors
    return visitors


def _name(request: Request, prefix: str) -> bytes:
    """Return the key in the path: any bytes, written with % where needed."""
    path: bytes = request.scope["raw_path"].partition(b"?")[0]
    return unquote_to_bytes(path)[len(prefix) :]


async def _body(request: Request) -> bytes:
    """Return the body. One that is too large is refused as soon as that is known."""
    _check_size(int(request.headers.get("content-length", 0)))
    body = bytearray()
    try:
        async for part in request.stream():
            _check_size(len(body) + len(part))
            body += part
    except ClientDisconnect:
        raise BadRequestError("the connection ended before the value did") from None
    return bytes(body)


async def _refuse_body(request: Request) -> None:
    if await _body(request):
        raise BadRequestError("a DELETE deletes the whole key, and takes no body: leave it out")


def _check_size(size: int) -> None:
    if size > VALUE_MAX:
        raise TooLargeError(f"a value must have at most {VALUE_MAX} bytes", {"limit": VALUE_MAX})


def _ttl(request: Request) -> float | None:
    text = parameters(request).get("ttl")
    if text is None:
        return None
    seconds = parse_duration(text)
    if seconds is None or seconds <= 0:
        raise BadRequestError(f"ttl must be a number of seconds above 0, or a duration such as 30m, got {text!r:.40}")
    return seconds


def _fence(request: Request) -> int | None:
    text = parameters(request).get("fence")
    if text is not None and not _TOKEN.fullmatch(text):
        raise BadRequestError(f"fence must be a fencing token, which is a whole number, got {text!r:.40}")
    return None if text is None else int(text)


def _context(request: Request) -> bytes | None:
    text = request.headers.get(CONTEXT)
    if text is None:
        return None
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        raise BadContextError(f"the header {CONTEXT} did not come from a read") from None


def _context_header(context: bytes | None) -> dict[str, str]:
    return {} if context is None else {CONTEXT: base64.b64encode(context).decode()}


def _version(text: str | None) -> int | None:
    if text is None:
        return None
    found = _ETAG.fullmatch(text.strip())
    if found is None:
        raise BadRequestError(f"a condition must name one ETag of this key, got {text!r:.40}")
    return int(found[1])


def _expiry(client: AsyncClient, expires: float | None) -> dict[str, str]:
    """Return the headers for the expiry of a value. The TTL is always one that a PUT accepts."""
    if expires is None:
        return {}
    left_s = expires - (client.cluster_time() or time.time())
    return {"Dynafast-Expires": f"{expires:.3f}", "Dynafast-TTL": f"{max(left_s, 0.001):.3f}"}


def _etag(version: int) -> dict[str, str]:
    return {"ETag": f'"{version}"'}
