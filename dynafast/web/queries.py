"""The parameters in a request's URL."""

from urllib.parse import parse_qsl

from starlette.requests import Request

from dynafast.errors import BadRequestError

# This encoding has one character for each byte, so that a key or a prefix may have any bytes.
BYTES = "latin-1"


def parameters(request: Request) -> dict[str, str]:
    """Return the parameters, decoded as `BYTES`. Raises BadRequestError for one that is repeated."""
    found: dict[str, str] = {}
    for name, text in parse_qsl(request.scope["query_string"].decode(BYTES), keep_blank_values=True, encoding=BYTES):
        if found.setdefault(name, text) != text:
            raise BadRequestError(f"the parameter {name!r:.40} has several values: pass only one")
    return found
