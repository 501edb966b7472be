"""The calls on an atomic key or item, written once for both clients.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable, Generator
from datetime import timedelta
from typing import Any

from dynafast._ext.client.arguments import as_value, ttl_ms
from dynafast.client.calls import Call, Step, asked
from dynafast.client.calls.atomic import CATALOG_ITEMS, atomic_value, checked_integer, checked_version, fence_option
from dynafast.client.calls.base import BEGINS_AGAIN
from dynafast.client.results import AtomicValue
from dynafast.errors import BadRequestError, RefusedError


def read(
    call: Call, key: bytes | str, timeout: float | timedelta | None = None, *, for_update: bool = False
) -> Generator[Step, Any, AtomicValue]:
    """Read a key."""
    steps = (
        call.get_for_update(key, timeout=timeout) if for_update else call.change(key, "get", None, {}, timeout=timeout)
    )
    value, version, end, _ = yield from steps
    return atomic_value(value, version, end)


def change(
    call: Call,
    key: bytes | str,
    action: str,
    argument: object = None,
    *,
    version: int | None = None,
    fence: int | None = None,
    ttl: float | timedelta | None = None,
    keep_ttl: bool = False,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, Any]:
    """Change a key, and return the result."""
    options = fence_option(fence)
    if version is not None:
        options["version"] = checked_version("if_version", version)
    if ttl is not None:
        options["ttl"] = ttl_ms(ttl)
        if keep_ttl:
            options["keep_ttl"] = True
    if isinstance(key, bytes) and key.startswith(CATALOG_ITEMS):
        steps = call.change_beside_catalog(key, action, argument, options, timeout=timeout)
    else:
        steps = call.change(key, action, argument, options, timeout=timeout)
    try:
        return (yield from steps)[0]
    except RefusedError as error:
        # Nodes have one message for every version. Version 0 asks for a key without a value.
        if error.code == "conflict" and version == 0:
            raise RefusedError("the key exists already: nothing was changed", error.details, code=error.code) from None
        raise


def put(
    call: Call,
    key: bytes | str,
    value: bytes | str,
    *,
    if_version: int | None = None,
    if_absent: bool = False,
    fence: int | None = None,
    ttl: float | timedelta | None = None,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, int]:
    """Write a value, and return the new version."""
    if if_absent and if_version is not None:
        raise BadRequestError("give if_version or if_absent, not both")
    version = 0 if if_absent else if_version
    return change(call, key, "set", as_value(value), version=version, fence=fence, ttl=ttl, timeout=timeout)


def delete(
    call: Call,
    key: bytes | str,
    *,
    if_version: int | None = None,
    fence: int | None = None,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, object]:
    """Delete a key. The result is true if it had a value."""
    return change(call, key, "delete", version=if_version, fence=fence, timeout=timeout)


def increment(
    call: Call,
    key: bytes | str,
    by: int,
    *,
    ttl: float | timedelta | None,
    keep_ttl: bool = False,
    fence: int | None = None,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, int]:
    """Add to the number in a key, and return the sum."""
    return change(call, key, "add", _addend(by), fence=fence, ttl=ttl, keep_ttl=keep_ttl, timeout=timeout)


def update(
    call: Call,
    key: bytes | str,
    function: Callable[[bytes | None], bytes | str],
    *,
    ttl: float | timedelta | None,
    keep_ttl: bool = False,
    fence: int | None = None,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, bytes]:
    """Replace the value of a key by what *function* makes of it, and return that."""
    if ttl is not None:
        ttl_ms(ttl)  # raises for a bad one, even if it is not needed
    found = yield from read(call, key, timeout, for_update=True)
    while True:
        new = as_value((yield from asked(function, found.value)))
        try:
            new_ttl = call.ttl_after_update(found, ttl, keep_ttl=keep_ttl)
            yield from change(call, key, "set", new, version=found.version, fence=fence, ttl=new_ttl)
        except RefusedError as error:
            if error.code not in BEGINS_AGAIN:
                raise
            found = yield from read(call, key, None, for_update=True)
        else:
            return new


def _addend(value: object) -> int:
    number = checked_integer("by", value)
    if not -(2**63) <= number < 2**63:
        raise BadRequestError(f"by must be a 64-bit integer, got {number}")
    return number
