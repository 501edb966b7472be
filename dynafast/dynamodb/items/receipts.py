"""Receipts: an item, or a table's catalog record, lists the requests that it has answered, so that each counts once.

A receipt is stored by the same compare-and-set as its write. A request that is refused or changes nothing stores one
too, so another copy of it finds the receipt, or loses its own compare-and-set. A list holds, from old to new:

- ``["*", time, null]``: receipts up to that time were dropped early, because there were too many.
- ``["*" + names, time, null]``: a group of receipts without their responses. *time* is that of the newest.
- ``[name, time, response]``, or ``[name, time, null, error]`` for a refusal.

A response or error that is too large to keep is null. If a response only repeats the item, ``true`` stands for its
``Attributes`` until the item changes.

Lists are held as JSON. A busy item has dozens of receipts, and most writes need to parse none of them.
"""

from base64 import b64encode
from collections.abc import Callable
from functools import lru_cache
from math import ceil
from typing import Any

import orjson

from dynafast._ext.dynamodb.receipts import split_receipts
from dynafast._ext.dynamodb.sized import Sized
from dynafast.dynamodb.data.keys import digest
from dynafast.dynamodb.errors import ApiError, InternalServerError, Throttling
from dynafast.dynamodb.items import times
from dynafast.dynamodb.steps import Context
from dynafast.protocol.limits import TIMEOUT_MAX_MS

KEPT_MAX_COUNT = 64  # with their responses
KEPT_S = 300
# The name of a request is kept at least so long, even by a deleted item. A copy that was waiting already may begin its
# write until it is too old. That write may wait at a paused node, and two gateways may differ on the time.
REMEMBERED_S = times.AGE_MAX_S + TIMEOUT_MAX_MS / 1000 + times.FUTURE_S
GROUP_COUNT = 64  # names in a group
GROUPS_MAX_COUNT = 8
RESPONSE_MAX = 200  # bytes of JSON
ERROR_MAX = 400
NONE = b"[]"

_GROUP = "*"
_NAME_LENGTH = 12

Response = dict[str, Any]
Receipt = list[Any]
_parsed: Callable[[bytes], list[Receipt]] = orjson.loads


@lru_cache(maxsize=256)  # a request needs it for each of its items
def name_of(request_id: str) -> str:
    """Return the short name under which a request is listed."""
    return b64encode(digest(request_id.encode(), _NAME_LENGTH * 3 // 4)).decode()


def _joined(first: bytes, second: bytes) -> bytes:
    return second if first == NONE else first if second == NONE else b"%b,%b" % (first[:-1], second[1:])


def find(context: Context, listed: bytes) -> Receipt | None:
    """Return the receipt of a request. None: it may write, if it does so with its next step.

    Raises:
        Throttling: the request has waited for so long that its receipt may be gone.
    """
    if context.request_id is not None and listed != NONE:
        name = name_of(context.request_id)
        for receipt in _parsed(listed) if name.encode() in listed else ():
            if name in receipt[0]:
                return receipt
        if may_be_dropped(context, listed):
            raise Throttling("Too many requests are writing the same item or table")
    times.check_age(context)
    return None


def may_be_dropped(context: Context, listed: bytes) -> bool:
    """Whether a list has dropped receipts that were issued after the request arrived."""
    return listed.startswith(b'[["*",') and times.arrived_before(context, float(listed.split(b",", 2)[1]))


def is_refusal(receipt: Receipt) -> bool:
    """Whether a receipt is known to be that of a refused request."""
    return len(receipt) > 3


def is_applied(receipt: Receipt) -> bool:
    """Whether a receipt is known to be that of a request that was applied."""
    return not is_refusal(receipt) and not receipt[0].startswith(_GROUP)


def replay(receipt: Receipt, item: Sized | None = None) -> Response:
    """Return the response in a receipt, or raise its error. *item* is the one that lists the receipt."""
    response: Response | None = receipt[2]
    if response is None:
        raise error_in(receipt)
    return (
        {**response, "Attributes": item.shown} if item is not None and response.get("Attributes") is True else response
    )


def error_in(receipt: Receipt) -> ApiError:
    """Return the error for a request whose receipt has no response."""
    if is_refusal(receipt):
        return _unpacked(receipt[3]) or InternalServerError(
            "This request has been refused before, but the reason was too large to keep"
        )
    if receipt[0].startswith(_GROUP):
        return InternalServerError("This request has been answered before, but its response is no longer known")
    return InternalServerError("This request has been applied, but its response was too large to keep")


def _unpacked(packed: list[Any] | None) -> ApiError | None:
    if packed is None:
        return None
    code, message, fields = packed
    kinds = [ApiError]
    for kind in kinds:
        if kind.code == code:
            error = kind.__new__(kind)
            ApiError.__init__(error, message, **fields)
            return error
        kinds += kind.__subclasses__()
    return None


def undecided(context: Context, conflict: ApiError) -> ApiError:
    """Return the error for a write that gave up. Without a receipt it must not be final, or a copy could belie it."""
    return conflict if context.request_id is None else Throttling(conflict.message)


def recent(listed: bytes, now: float) -> bytes:
    """Return what is left of a list once it has room for one more receipt."""
    older, whole = split_receipts(listed, now - KEPT_S, KEPT_MAX_COUNT - 1)
    if older == NONE:
        return whole
    groups: list[Receipt] = []
    for name, time, *_ in _parsed(older):
        if time > now - REMEMBERED_S and name.startswith(_GROUP):
            groups.append([name, min(time, now), None])
        elif time > now - REMEMBERED_S:
            fold(groups, name, min(time, now))
    if dropped := groups[:-GROUPS_MAX_COUNT]:
        groups[:-GROUPS_MAX_COUNT] = [[_GROUP, max(group[1] for group in dropped), None]]
    return _joined(orjson.dumps(groups), whole)


def fold(groups: list[Receipt], name: str, time: float) -> None:
    """Add a request to the last group, or to a new one."""
    if groups and len(_GROUP) < len(groups[-1][0]) < GROUP_COUNT * _NAME_LENGTH:
        groups[-1] = [groups[-1][0] + name, max(groups[-1][1], time), None]
    else:
        groups.append([_GROUP + name, time, None])


def _repeats_item(listed: list[Receipt]) -> bool:
    """Whether the last receipt refers to the item. No other one does."""
    return bool(listed and listed[-1][2]) and listed[-1][2].get("Attributes") is True


def inherited(listed: bytes, now: float) -> bytes:
    """Return the receipts that an item keeps when it changes."""
    kept = recent(listed, now)
    if b'"Attributes":true' in kept and _repeats_item(parsed := _parsed(kept)):
        return orjson.dumps([*parsed[:-1], [*parsed[-1][:2], None]])
    return kept


def added(
    context: Context, listed: bytes, response: Response, item: Sized | None = None, size_max: int = RESPONSE_MAX
) -> bytes:
    """Return a list with the receipt of a request, if that has an id. *item* is the one that it has written."""
    if context.request_id is None:
        return listed
    kept: Response | None = response
    if response and len(orjson.dumps(response)) > size_max:
        repeats = item is not None and orjson.dumps(response.get("Attributes")) == item.json
        kept = {**response, "Attributes": True} if repeats else None
    return _joined(listed, orjson.dumps([[name_of(context.request_id), round(context.time() * 100) / 100, kept]]))


def with_refusal(request_id: str, listed: bytes, error: ApiError, now: float) -> bytes:
    """Return the receipts of something that stays as it is, because it refuses a request."""
    packed = [error.code, error.message, error.fields]
    receipt = [name_of(request_id), round(now, 2), None, packed if len(orjson.dumps(packed)) <= ERROR_MAX else None]
    kept = _parsed(recent(listed, now))
    kept.insert(len(kept) - _repeats_item(kept), receipt)
    return orjson.dumps(kept)


def last_write(listed: bytes) -> float:
    """Return the time of the last request that is known to have been applied, or 0."""
    applied = filter(is_applied, _parsed(listed))
    return float(max((receipt[1] for receipt in applied), default=0))


def needed_s(listed: bytes, now: float) -> int:
    """Return for how many more seconds a list must be kept if nothing is stored with it; 0: not at all."""
    newest = min(max((receipt[1] for receipt in _parsed(listed)), default=0), now)
    return max(ceil(newest + REMEMBERED_S - now), 0)
