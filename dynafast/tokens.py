"""What a token says about itself. Only nodes check its signature, so this can refuse a request, but never allow one."""

import base64
import json
from functools import lru_cache

from dynafast.errors import AccessDeniedError


@lru_cache(maxsize=64)
def _only_reads(token: str) -> bool:
    try:
        return bool(json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))["may"] == "read")
    except (LookupError, ValueError, TypeError, RecursionError):
        return False  # no node accepts it


def check_may_write(token: str | None) -> None:
    """Raise AccessDeniedError for a read token. A write that finds nothing to change never reaches a node."""
    if token is not None and _only_reads(token):
        raise AccessDeniedError("this token may only read", code="forbidden")
