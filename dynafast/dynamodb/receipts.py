"""Receipts: an item lists its last writes, so that a request which an SDK resends is not applied twice.

A receipt is ``[request, Unix time, response]``, and is stored by the same compare-and-set as its write. A response that
is too large to keep is null. If it only repeats the item, ``true`` stands for its ``Attributes`` until the next write.
"""

from base64 import b64encode
from typing import Any

import orjson

from dynafast.dynamodb.envelope import State
from dynafast.dynamodb.errors import InternalServerError
from dynafast.dynamodb.keys import digest

KEPT_MAX_COUNT = 64
KEPT_S = 300
RESPONSE_MAX = 200  # bytes of JSON

Response = dict[str, Any]


def name_of(request_id: str) -> str:
    """Return the short name under which a request is listed."""
    return b64encode(digest(request_id.encode(), 9)).decode()


def response_to(state: State, request: str) -> Response | None:
    """Return the response to a request that has written the item, or None if no receipt lists it."""
    for receipt in state.receipts:
        if receipt[0] != request:
            continue
        response: Response | None = receipt[2]
        if response is None:
            raise InternalServerError("This request has been applied, but its response was too large to keep")
        if response.get("Attributes") is True and state.item is not None:
            return {**response, "Attributes": state.item.attributes}
        return response
    return None


def inherited(state: State, now: float) -> list[list[Any]]:
    """Return the receipts that the next state of an item keeps."""
    kept = [receipt for receipt in state.receipts[1 - KEPT_MAX_COUNT :] if receipt[1] > now - KEPT_S]
    if kept and kept[-1][2] and kept[-1][2].get("Attributes") is True:
        kept[-1] = [*kept[-1][:2], None]
    return kept


def add(state: State, request: str, response: Response, now: float) -> None:
    """List the request that makes *state*."""
    kept: Response | None = response
    if response and len(orjson.dumps(response)) > RESPONSE_MAX:
        repeats = state.item is not None and response.get("Attributes") == state.item.attributes
        kept = {**response, "Attributes": True} if repeats else None
    state.receipts.append([request, int(now), kept])
