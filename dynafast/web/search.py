"""The dashboard's key search: the routes below ``/key``.

The page repeats only `places`, which no node counts as a request. It asks for `versions` when those have changed, and
for `items` when the user does. A *stored key* is one of any kind, under the name that it has on the nodes.
"""

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

import anyio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import item_key
from dynafast.client.kinds import counter_window_ms
from dynafast.client.results import AtomicValue, GetResult, Version
from dynafast.errors import (
    AccessDeniedError,
    BadRequestError,
    DynafastError,
    NotReachedError,
    TooLargeError,
    UnavailableError,
)
from dynafast.protocol import ATOMIC_PREFIX, DATABASES_COUNT, Op, database_prefix
from dynafast.protocol.limits import KEY_MAX
from dynafast.security.tokens import claim
from dynafast.text.wording import key_text
from dynafast.web.access import token_of
from dynafast.web.queries import BYTES, parameters
from dynafast.web.replicas import copy_of, fingerprint, verdict
from dynafast.web.responses import problem
from dynafast.web.view import RESPONSE_S, Place, State, View

ITEMS_SHOWN = 20
CHARACTERS_SHOWN = 200

# A binary byte can take four characters.
BYTES_SHOWN = CHARACTERS_SHOWN // 4

# A browser shows nothing for these control characters, so a value that has one counts as binary.
_INVISIBLE = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]")

# The first byte of an encoded collection: see `dynafast.core.redis.value`.
_COLLECTIONS = {b"h": "hash", b"l": "list", b"s": "set", b"z": "sorted set"}
_HEADERS = {"Cache-Control": "no-store"}

Json = dict[str, Any]


async def places(request: Request) -> Response:
    """Respond with the replicas of the ordinary key, and of the atomic key in each Redis database that may have one."""
    view, key = await _arguments(request)
    state = await view.state()
    now_s = _now_s(view)
    found = [_described(key, None, await view.place(key, state), state, now_s)]

    # Nodes let a token with a prefix read an atomic key, but not inspect its replicas.
    may_inspect = not claim(token_of(request), "prefix")

    async def add(database: int, stored: bytes) -> None:
        place = None
        if may_inspect:
            with suppress(DynafastError):
                place = await view.place(stored, state)
        found.append(_described(stored, database, place, state, now_s))

    async with anyio.create_task_group() as tasks:
        for database in range(DATABASES_COUNT):
            if len(stored := ATOMIC_PREFIX + database_prefix(database) + key) <= KEY_MAX:
                tasks.start_soon(add, database, stored)
    found.sort(key=lambda entry: DATABASES_COUNT if entry["database"] is None else entry["database"])
    return JSONResponse({"now": now_s, "keys": found}, headers=_HEADERS)


def _described(stored: bytes, database: int | None, place: Place | None, state: State, now_s: float) -> Json:
    """Describe the replicas of a stored key. The page reads it again whenever its ``fingerprint`` changes."""
    entry = {"query": urlencode({"key": stored}), "database": database}
    if place is None:
        return entry | {"fingerprint": "unknown", "replicas": None}
    atomic = database is not None
    copies = {name: copy_of(here, atomic=atomic, now_s=now_s) for name, here in place.here.items() if here}
    owners = place.preference[: state.cluster["replicas"]]
    keepers = [name for name in place.preference if name in owners or (name in copies and copies[name].newest)]
    compared = [copies[name] for name in keepers if name in copies]
    rows = []
    for name in keepers:
        if name not in place.here:
            level, text = "down", "not responding"
        elif name not in copies:
            level, text = "other", "has a corrupt copy"
        else:
            is_current, text = verdict(copies[name], compared)
            level = "same" if is_current else "other"
        if hints := (place.here.get(name) or {}).get("hints"):
            text += f", kept for {', '.join(hints)}"
        rows.append({"name": name, "level": level if name in owners else "fallback", "text": text})
    return entry | {
        "fingerprint": fingerprint(compared),
        "has_record": any(copy.newest for copy in compared),
        "may_miss_writes": sum(name not in copies for name in owners) >= state.cluster["w"],
        "partition": place.partition,
        "replicas": rows,
    }


async def versions(request: Request) -> Response:
    """Respond with the beginning of each value of a stored key."""
    view, stored = await _arguments(request)
    found, is_collection = await _read(view, stored)
    shown = [_version(stored, version, is_collection=is_collection) for version in found]
    return JSONResponse({"versions": shown}, headers=_HEADERS)


async def value(request: Request) -> Response:
    """Respond with all of one value of a stored key: the one whose write has the given ``id``, or else the last."""
    view, stored = await _arguments(request)
    wanted = parameters(request).get("id", "")
    found, _ = await _read(view, stored)
    values = [version.value for version in found if wanted in ("", version.write_id.hex())]
    if not values:
        return problem("not-found", "the key has this value no more: look it up again")
    media_type = "application/octet-stream" if _text(values[-1]) is None else "text/plain"
    return Response(values[-1], headers=_HEADERS, media_type=media_type)


async def _read(view: View, stored: bytes) -> tuple[Sequence[Version], bool]:
    """Return the versions of a stored key, and whether it is a Redis collection."""
    if not stored.startswith(ATOMIC_PREFIX):
        return (await view.client.get(stored)).versions, False

    # Unlike a get, STATES reads strings and collections alike.
    (state,) = (await view.client._run(lambda call: call.feed_request(Op.STATES, [stored])))["states"]
    if state is None:
        raise UnavailableError("no majority of its replicas responds")
    _, data, version, end, _, is_collection = state
    if data is None or 0 < to_seconds(end) <= _now_s(view):
        return [], False
    return [Version(0, 0, version, b"", data, end)], is_collection


async def items(request: Request) -> Response:
    """Respond with the first ordinary and atomic items of a key."""
    view, key = await _arguments(request)
    kinds = [found for atomic in (False, True) if (found := await _find_items(view, key, atomic=atomic))]
    return JSONResponse({"kinds": kinds}, headers=_HEADERS)


async def _find_items(view: View, key: bytes, *, atomic: bool) -> Json | None:
    try:
        items = (view.client.atomic if atomic else view.client).sorted_map(key)
        found, cursor = await items.page(limit=ITEMS_SHOWN + 1, timeout=RESPONSE_S)
        if not found and cursor is None:
            return None
        place = await view.client.ring(item_key(key, b""))
    except TooLargeError:
        # The key is too long for any items.
        return None
    except AccessDeniedError:
        raise
    except NotReachedError:
        return {"atomic": atomic, "error": "no node responds"}
    except DynafastError as error:
        return {"atomic": atomic, "error": error.args[0]}
    return {
        "atomic": atomic,
        "counter": None if atomic else await _counter(view, key, [name for name, _ in found]),
        "first": [_item(key, name, result) for name, result in found[:ITEMS_SHOWN]],
        "more": cursor is not None or len(found) > ITEMS_SHOWN,
        "partition": place["partition"],
        "preference": place["preference"],
    }


async def _counter(view: View, key: bytes, names: list[bytes]) -> Json | None:
    """Return the counts of a key whose first items all belong to counters: one for each length of window."""
    windows_ms = {counter_window_ms(key, name) for name in names}
    if not names or None in windows_ms:
        return None
    counts = []
    for window_ms in sorted(length or 0 for length in windows_ms):
        window = window_ms / 1000 or None
        try:
            count = await view.client.counter(key, window=window).value(timeout=RESPONSE_S)
        except DynafastError as error:
            return {"error": str(error)}
        # The count is a string, since JavaScript would round it.
        counts.append({"count": str(count), "window": window})
    return {"counts": counts}


def _item(key: bytes, name: bytes, found: GetResult | AtomicValue) -> Json:
    stored = item_key(key, name)
    if isinstance(found, GetResult):
        values = [_version(stored, version) for version in found.versions]
    else:
        values = [_preview(found.value or b"", ATOMIC_PREFIX + stored) | {"expires": found.expires}]
    return {"name": _text(name) or key_text(name), "values": values}


def _version(stored: bytes, version: Version, *, is_collection: bool = False) -> Json:
    times = {"written": to_seconds(version.time), "expires": to_seconds(version.end) or None}
    if is_collection:
        return times | {"size": len(version.value), "collection": _COLLECTIONS.get(version.value[:1], "collection")}

    # The version of an atomic key is too large for a number of JavaScript.
    return times | {"version": str(version.time)} | _preview(version.value, stored, version.write_id)


def _preview(data: bytes, stored: bytes, write_id: bytes = b"") -> Json:
    """Return the beginning of a value, escaped if it is binary. Unless that is the value itself, ``url`` has it."""
    text = _text(data)
    if text is None:
        shown = key_text(data[:BYTES_SHOWN])
        is_whole = len(data) <= BYTES_SHOWN
    else:
        shown = text[:CHARACTERS_SHOWN]
        is_whole = shown == text
    return {
        "size": len(data),
        "text": shown,
        "is_binary": text is None,
        "is_whole": is_whole,
        "url": None if shown == text else f"key/value?{urlencode({'key': stored, 'id': write_id.hex()})}",
    }


def _text(data: bytes) -> str | None:
    """Return bytes as text; None if they are binary."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return None
    return None if _INVISIBLE.search(text) else text


def _now_s(view: View) -> float:
    return view.client.cluster_time() or time.time()


async def _arguments(request: Request) -> tuple[View, bytes]:
    key = parameters(request).get("key", "").encode(BYTES)
    if not key:
        raise BadRequestError("the key must not be empty")
    if len(key) > KEY_MAX:
        raise TooLargeError(f"a key must have at most {KEY_MAX} bytes", {"limit": KEY_MAX})
    return await request.app.state.visitors.view(request), key
