"""The dashboard's key search: where a key belongs, what each node has of it, and what a read returns."""

from typing import Any

from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import item_key
from dynafast.client.kinds import counter_window_ms
from dynafast.client.results import AtomicValue, GetResult
from dynafast.errors import AccessDeniedError, BadRequestError, DynafastError, TooLargeError
from dynafast.limits import KEY_MAX
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.web.keys import versions_of
from dynafast.web.view import RESPONSE_S, View

ITEMS_SHOWN = 20


async def find(view: View, key: bytes) -> dict[str, Any]:
    """Return the result for an ordinary key, for `dynafast.web.responses.streamed`.

    Its field ``atomic`` has that for the atomic key, or None, and ``items`` the first items of each kind that it has.
    """
    result = _shown(await view.place(key), atomic=False)
    try:
        result["versions"] = versions_of(await view.client.get(key))
    except DynafastError as error:
        result["error"] = str(error)
    items = [found for atomic in (False, True) if (found := await _find_items(view, key, atomic=atomic))]
    return {**result, "atomic": await _find_atomic(view, key), "items": items}


async def _find_items(view: View, key: bytes, *, atomic: bool) -> dict[str, Any] | None:
    try:
        items = (view.client.atomic if atomic else view.client).sorted_map(key)
        found, cursor = await items.page(limit=ITEMS_SHOWN + 1, timeout=RESPONSE_S)
    except (BadRequestError, TooLargeError):  # the cluster's data format has no items, or the key is too long for any
        return None
    except DynafastError as error:
        return {"atomic": atomic, "error": str(error)}
    if not found and cursor is None:
        return None
    try:
        place = await view.client.ring(item_key(key, b""))
    except DynafastError:
        place = {"partition": None, "preference": []}
    return {
        "atomic": atomic,
        "counter": None if atomic else await _counter(view, key, [name for name, _ in found]),
        "first": [_item(name, result) for name, result in found[:ITEMS_SHOWN]],
        "more": cursor is not None or len(found) > ITEMS_SHOWN,
        "partition": place["partition"],
        "preference": place["preference"],
    }


async def _counter(view: View, key: bytes, names: list[bytes]) -> dict[str, Any] | None:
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


def _item(name: bytes, found: GetResult | AtomicValue) -> dict[str, Any]:
    values = found.values if isinstance(found, GetResult) else [found.value or b""]
    return {"name": _encoded(name), "values": [_encoded(value) for value in values]}


def _encoded(data: bytes) -> dict[str, Any]:
    return {"size": len(data), "base64": data}


async def _find_atomic(view: View, key: bytes) -> dict[str, Any] | None:
    if len(ATOMIC_PREFIX + key) > KEY_MAX:
        return None
    try:
        result = _shown(await view.place(ATOMIC_PREFIX + key), atomic=True)
    except AccessDeniedError:  # a node may let a token with a prefix read the key, but not inspect its replicas
        result = {"partition": None, "preference": [], "here": {}}
    replicas = list(result["here"].values())
    if replicas and all(here is not None and not here["versions"] for here in replicas):
        return None  # the page repeats its search every second: spare the cluster a consensus read
    try:
        found = await view.client.atomic.get(key, timeout=RESPONSE_S)
    except DynafastError as error:
        return {**result, "error": str(error)}
    if found.value is None:
        return None
    newest = max((version["id"] for here in replicas if here for version in here["versions"]), default=None)
    value = {
        "id": newest,
        "version": str(found.version),  # too large for a number of JavaScript
        "expires": found.expires,
        **_encoded(found.value),
    }
    return {**result, "versions": [value]}


def _shown(place: dict[str, Any], *, atomic: bool) -> dict[str, Any]:
    """Return a result of `View.place` as JSON can hold it. States of an atomic key have no write id, but a ballot."""
    here = {
        node: None
        if found is None
        else {
            "hints": found["hints"],
            "versions": [
                {"id": f"{time:016x}" if atomic else id.hex(), "time": to_seconds(time), "size": size}
                for time, id, size, _ in found["versions"]
            ],
        }
        for node, found in place["here"].items()
    }
    return {**place, "position": str(place["position"]), "here": here}
