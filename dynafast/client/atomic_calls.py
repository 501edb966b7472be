"""The calls on an atomic key or item, written once for both clients.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable, Generator
from datetime import timedelta
from typing import Any

from dynafast._ext.client.arguments import as_value, ttl_ms
from dynafast._ext.client.exchange import Wait
from dynafast._ext.clock import to_seconds
from dynafast.client.calls import Call, Step, asked
from dynafast.client.calls.atomic import atomic_value
from dynafast.client.results import AtomicValue
from dynafast.errors import BadRequestError, RefusedError

LOCK_PAUSE_S = 0.05  # the longest pause between two tries to take a lock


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
    options: dict[str, object] = {}
    if version is not None:
        options["version"] = _number("if_version", version)
    if fence is not None:
        options["fence"] = _number("fence", fence)
    if ttl is not None:
        options["ttl"] = ttl_ms(ttl)
        if keep_ttl:
            options["keep_ttl"] = True
    return (yield from call.change(key, action, argument, options, timeout=timeout))[0]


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
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, int]:
    """Add to the number in a key, and return the sum."""
    return change(call, key, "add", _addend(by), ttl=ttl, keep_ttl=keep_ttl, timeout=timeout)


def update(
    call: Call,
    key: bytes | str,
    function: Callable[[bytes | None], bytes | str],
    *,
    ttl: float | timedelta | None,
    keep_ttl: bool = False,
    timeout: float | timedelta | None = None,
) -> Generator[Step, Any, bytes]:
    """Replace the value of a key by what *function* makes of it, and return that."""
    if ttl is not None:
        ttl_ms(ttl)  # raises for a bad one, even if it is not needed
    found = yield from read(call, key, timeout, for_update=True)
    while True:
        new = as_value((yield from asked(function, found.value)))
        try:
            lasts = _time_left(call, found) if keep_ttl and found else ttl
            yield from change(call, key, "set", new, version=found.version, ttl=lasts)
        except RefusedError as error:
            if error.code != "conflict":
                raise
            found = yield from read(call, key, None, for_update=True)
        else:
            return new


def _time_left(call: Call, found: AtomicValue) -> float | None:
    """Return the seconds until a value expires, or None. If it has expired, a write fails for its version anyway."""
    return None if found.expires is None else max(found.expires - to_seconds(call._core.time), 0.001)


def acquire(
    call: Call, name: bytes | str, id: bytes, ttl: float | timedelta, timeout: float | timedelta | None
) -> Generator[Step, Any, int]:
    """Take a lock as soon as nobody holds it, and return the version of its key."""
    while True:
        try:
            version: int = yield from change(call, name, "set", id, version=0, ttl=ttl, timeout=timeout)
        except RefusedError as error:
            timeout = None  # the time of the call goes on
            pause_s = call.random(LOCK_PAUSE_S)
            if error.code != "conflict" or not call.has_time(pause_s + LOCK_PAUSE_S):  # the next try takes time too
                raise
            yield Wait(call.after(pause_s), None)
        else:
            return version


def release(call: Call, name: bytes | str, id: bytes) -> Generator[Step, Any, None]:
    """Free a lock if the holder with this *id* has it."""
    found = yield from read(call, name, None)
    if found.value == id:
        yield from change(call, name, "delete", version=found.version)


def _integer(name: str, number: object) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise TypeError(f"{name} must be an integer, not {type(number).__name__}")
    return number


def _number(name: str, value: object) -> int:
    number = _integer(name, value)
    if not 0 <= number < 2**63:
        raise BadRequestError(f"{name} must be a version or a fencing token, got {number}")
    return number


def _addend(value: object) -> int:
    number = _integer("by", value)
    if not -(2**63) <= number < 2**63:
        raise BadRequestError(f"by must be a 64-bit integer, got {number}")
    return number
