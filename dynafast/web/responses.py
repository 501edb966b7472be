"""HTTP responses: errors of the cluster, and JSON with large values."""

import base64
import json
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, StreamingResponse

from dynafast.errors import DynafastError, NotReachedError, RequestError, UnavailableError, without_tokens
from dynafast.protocol import Next, meaning
from dynafast.text.advice import without_degrade

PIECE_SIZE = 64 * 1024  # of a large response

# Codes whose HTTP status does not follow from what the sender should do next (`status_of`).
_STATUSES = {
    "bad-request": HTTPStatus.BAD_REQUEST,
    "bad-context": HTTPStatus.BAD_REQUEST,
    "too-large": HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    "conflict": HTTPStatus.PRECONDITION_FAILED,
    "fenced": HTTPStatus.PRECONDITION_FAILED,
    "feed-gap": HTTPStatus.GONE,
    "unauthenticated": HTTPStatus.UNAUTHORIZED,
    "forbidden": HTTPStatus.FORBIDDEN,
    "throttled": HTTPStatus.TOO_MANY_REQUESTS,
    "limited": HTTPStatus.TOO_MANY_REQUESTS,
    "unknown-op": HTTPStatus.NOT_IMPLEMENTED,
    "cross-origin": HTTPStatus.FORBIDDEN,
    "not-found": HTTPStatus.NOT_FOUND,
    "not-reached": HTTPStatus.BAD_GATEWAY,
}
_ENCODER = json.JSONEncoder(separators=(",", ":"), default=lambda data: base64.b64encode(data).decode())


def streamed(content: object, status: int = 200, headers: Mapping[str, str] | None = None) -> StreamingResponse:
    """Return a JSON response in which bytes become base64. Only one such value at a time is encoded in memory."""

    async def pieces() -> AsyncIterator[str]:
        pending = ""
        for text in _ENCODER.iterencode(content):
            pending += text
            if len(pending) >= PIECE_SIZE:
                for start in range(0, len(pending), PIECE_SIZE):
                    yield pending[start : start + PIECE_SIZE]
                pending = ""
        yield pending

    return StreamingResponse(pieces(), status, headers, "application/json")


def status_of(code: str) -> HTTPStatus:
    """Return the HTTP status for an error code."""
    if code in _STATUSES:
        return _STATUSES[code]
    if meaning(code).unknown:
        return HTTPStatus.GATEWAY_TIMEOUT  # what became of the request is not known
    return HTTPStatus.CONFLICT if meaning(code).then is Next.GIVE_UP else HTTPStatus.SERVICE_UNAVAILABLE


def problem(code: str, message: str, details: dict[str, object] | None = None) -> JSONResponse:
    """Return the response for an error."""
    headers = {}
    if isinstance(pause_ms := (details or {}).get("retry_after_ms"), int):
        headers["Retry-After"] = str(max(1, pause_ms // 1000))
    if status_of(code) is HTTPStatus.UNAUTHORIZED:
        headers["WWW-Authenticate"] = 'Basic realm="dynafast: the token is the password", charset="UTF-8"'
    content = {"error": {"code": code, "message": without_tokens(message), "details": details or {}}}
    return JSONResponse(content, status_of(code), headers)


async def error_response(_: Request, error: Exception) -> JSONResponse:
    """Return the response to a request that has failed with a `DynafastError`."""
    match error:
        case UnavailableError():  # without its advice: HTTP takes no quorums
            return problem(error.code, error.args[0], error.details)
        case RequestError():
            return problem(error.code, without_degrade(str(error)), error.details)
        case NotReachedError():
            return problem("not-reached", str(error))
        case DynafastError():
            return problem("error", str(error))
    raise error


async def http_error_response(_: Request, error: Exception) -> JSONResponse:
    """Return the response to a request for a path or with a method that does not exist."""
    assert isinstance(error, HTTPException)
    answer = problem("not-found" if error.status_code == HTTPStatus.NOT_FOUND else "bad-request", error.detail)
    answer.status_code = error.status_code
    answer.headers.update(error.headers or {})
    return answer
