"""The calls behind a map's ``pop``. They get the value before they delete it, so that an unreadable item stays.

Each returns a list with the value, or an empty one, since a typed value can be None.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable, Generator
from datetime import timedelta
from enum import Enum
from typing import Any

from dynafast.client import atomic_calls
from dynafast.client.calls import Call, Step, asked
from dynafast.client.calls.misses import reached_only_fallbacks, unproven_miss
from dynafast.client.maps.options import ReadOptions
from dynafast.errors import RefusedError, UnavailableError


class NoDefault(Enum):
    """Says that the caller has passed no default."""

    NO_DEFAULT = "no default"

    def __repr__(self) -> str:
        return "..."


def popped(values: list[Any], item: bytes | str, default: object) -> Any:
    """Return the value that a call below has removed, or else *default*. Without one, raise `KeyError`."""
    if values:
        return values[0]
    if isinstance(default, NoDefault):
        raise KeyError(item)
    return default


def pop_ordinary[T](
    call: Call, key: bytes, value_of: Callable[[Any], T], *, overwrite: bool, **options: Any
) -> Generator[Step, Any, list[T]]:
    """Read an item, and delete what was read. With *overwrite*, delete its earlier writes too, seen or not."""
    reads = {name: value for name, value in options.items() if name in ReadOptions.__annotations__}
    options.pop("timeout", None)  # the read starts it for both requests
    try:
        found = yield from call.get(key, **reads)
    except UnavailableError as error:
        if not (overwrite and reached_only_fallbacks(error)):
            raise
        yield from call.delete(key, **options)
        return []
    values = [(yield from asked(value_of, found))] if found else []
    if overwrite:
        yield from call.delete(key, **options)
    elif found:
        yield from call.delete(key, context=found.context, **options)
    elif unproven := unproven_miss(found):
        raise unproven
    return values


def pop_atomic[T](
    call: Call,
    key: bytes,
    value_of: Callable[[Any], T],
    *,
    fence: int | None = None,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, list[T]]:
    """Delete the very version that was read, so that only one caller gets each value.

    A missing item still gets the *fence*, or refuses it.
    """
    found = yield from atomic_calls.read(call, key, timeout, for_update=True)
    while found.value is not None or fence is not None:
        values = [] if found.value is None else [(yield from asked(value_of, found))]
        try:
            yield from atomic_calls.delete(call, key, if_version=found.version, fence=fence)
        except RefusedError as error:
            if error.code != "conflict":
                raise
        else:
            return values
        found = yield from atomic_calls.read(call, key, for_update=True)
    return []
