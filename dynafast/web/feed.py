"""The change feed as server-sent events: ``/changes``."""

import json
from collections.abc import AsyncIterator
from http import HTTPStatus

from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from dynafast.client.feed import ChangePage
from dynafast.client.feed.text import change_fields, cursor_text, parse_cursor
from dynafast.errors import BadRequestError, DynafastError, NotReachedError, RequestError, without_tokens
from dynafast.web.access import Visitors
from dynafast.web.queries import BYTES, parameters
from dynafast.web.responses import problem, status_of

_HEADERS = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}  # nginx would hold events back
_MEDIA_TYPE = "text/event-stream"
_FLAGS = {"true": True, "1": True, "false": False, "0": False}
_OUTAGES = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


async def changes(request: Request) -> Response:
    """Stream the changes under a prefix. An error before the first page gets a `refusal`, a later one an event."""
    query = parameters(request)
    text = request.headers.get("last-event-id") or query.get("cursor")
    visitors: Visitors = request.app.state.visitors
    try:
        pages = (await visitors.view(request)).client.change_pages(
            query.get("prefix", "").encode(BYTES),
            cursor=None if text is None else parse_cursor(text),
            existing=_flag(query, "existing", "false"),
            follow=_flag(query, "follow", "true"),
        )
        first = await anext(pages)
    except (RequestError, NotReachedError) as error:
        if status_of(_code(error)) not in _OUTAGES:
            raise
        return refusal(request.headers, _code(error), str(error), getattr(error, "details", None))
    if request.method == "HEAD":
        return Response(headers=_HEADERS, media_type=_MEDIA_TYPE)

    async def events() -> AsyncIterator[str]:
        yield _same_id(request.headers) + _events(first)
        try:
            async for page in pages:
                yield _events(page)
                if request.app.state.is_stopping():
                    return
                await visitors.view(request)  # the token's client is still in use
        except DynafastError as error:
            yield _failure(_code(error), str(error))

    return StreamingResponse(events(), headers=_HEADERS, media_type=_MEDIA_TYPE)


def refusal(headers: Headers, code: str, message: str, details: dict[str, object] | None = None) -> Response:
    """Respond to a request for a stream that may succeed later.

    An EventSource gives up permanently after any status but 200, and connects again after the end of a stream.
    """
    if _MEDIA_TYPE not in headers.get("accept", ""):
        return problem(code, message, details)
    return Response(_same_id(headers) + _failure(code, message), headers=_HEADERS, media_type=_MEDIA_TYPE)


def _same_id(headers: Headers) -> str:
    """Return the field that repeats the reader's position. By the standard, a first event without an id erases it."""
    last = headers.get("last-event-id")
    return f"id: {last}\n" if last else ""


def _code(error: DynafastError) -> str:
    return error.code if isinstance(error, RequestError) else "not-reached"


def _failure(code: str, message: str) -> str:
    return f"event: failure\ndata: {json.dumps({'code': code, 'message': without_tokens(message)})}\n\n"


def _events(page: ChangePage) -> str:
    """Return an event for each change, and then one whose id is the cursor."""
    found = [f"event: change\ndata: {json.dumps(change_fields(change))}\n\n" for change in page.changes]
    end = f"event: cursor\nid: {cursor_text(page.cursor)}\ndata: {json.dumps({'caught_up': page.caught_up})}\n\n"
    return "".join([*found, end])


def _flag(query: dict[str, str], name: str, default: str) -> bool:
    text = query.get(name, default).lower()
    if text not in _FLAGS:
        raise BadRequestError(f"{name} must be true or false, got {text!r}")
    return _FLAGS[text]
