"""The requests behind atomic keys. `dynafast.client.atomic` builds its operations on them."""

from collections.abc import Generator, Sequence
from datetime import timedelta
from typing import Any

from dynafast._ext.client.messages import Done
from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import item_key
from dynafast.client.calls.base import BEGINS_AGAIN, BaseCalls, Step
from dynafast.client.results import AtomicValue
from dynafast.errors import (
    BadRequestError,
    DynafastError,
    PeerProtocolError,
    RefusedError,
)
from dynafast.protocol import is_uint
from dynafast.protocol.lock_ids import may_be_unmarked_id
from dynafast.protocol.prefix_limits import Metering
from dynafast.protocol.tables import CATALOG_KEY, is_stored_by_gateways

TOGETHER_COUNT = 16  # atomic keys of a page that are read first; how many follow depends on their size

# The wire keys of the empty key's items begin with this. Programs share those with the definitions of DynamoDB tables.
CATALOG_ITEMS = item_key(CATALOG_KEY, b"")


class AtomicCalls(BaseCalls):
    """Changes and reads of atomic keys."""

    __slots__ = ()

    def change(
        self,
        key: bytes | str,
        action: str,
        argument: object,
        options: dict[str, object],
        *,
        timeout: float | timedelta | None,
    ) -> Generator[Step, Any, list[Any]]:
        """Ask for one change of an atomic key, which takes effect once; or read it, with the action ``get``.

        Return what the nodes answer: the result of the change, or the value; the version of the key; and when its value
        ends, as a timestamp.
        """
        self._limit(timeout)
        write_id = None
        if "version" in options and isinstance(argument, bytes) and may_be_unmarked_id(argument):
            write_id = Metering.NOT_A_LOCK.write_id(self._core.random.randbytes)
        return self._changed_to((yield from self._changing(key, action, argument, options, write_id)))

    def change_beside_catalog(
        self,
        key: bytes,
        action: str,
        argument: object,
        options: dict[str, object],
        *,
        timeout: float | timedelta | None,
    ) -> Generator[Step, Any, list[Any]]:
        """Do as `change` for an atomic item of the empty key, but refuse one that defines a DynamoDB table.

        Only its value tells that. So the item is read first, and changed only if it still has that version.
        """
        self._limit(timeout)
        if isinstance(argument, bytes) and is_stored_by_gateways(CATALOG_KEY, argument):
            raise RefusedError(
                "under the empty key, this value would be the definition of a DynamoDB table: use another key",
                code="wrong-type",
            )
        while True:
            # No limit refuses a read for update, as none may refuse a delete.
            found = atomic_value(*(yield from self.get_for_update(key, timeout=None))[:3])
            if is_stored_by_gateways(CATALOG_KEY, found.value or b""):
                raise RefusedError(
                    "this item of the empty key is the definition of a DynamoDB table: use another key or name",
                    code="wrong-type",
                )
            try:
                checked = {"version": found.version} | options
                return (yield from self.change(key, action, argument, checked, timeout=None))
            except RefusedError as error:
                if "version" in options or error.code not in BEGINS_AGAIN:
                    raise

    def get_for_update(self, key: bytes | str, *, timeout: float | timedelta | None) -> Generator[Step, Any, list[Any]]:
        """Read as `change` does, and have the node prepare the change that follows, if its release can."""
        self._limit(timeout)
        return self._changed_to((yield from self.reading_for_update(key)))

    def get_many_atomic(
        self, keys: Sequence[bytes], timeout: float | timedelta | None
    ) -> Generator[Step, Any, list[tuple[bytes, AtomicValue | DynafastError]]]:
        """Read several atomic keys at the same time: each with its result, or with the error of its read."""
        responses = yield from self._try_atomic(keys, timeout)
        return [
            (key, found if isinstance(found, DynafastError) else atomic_value(*found[:3]))
            for key, found in zip(keys, responses, strict=True)
        ]

    def _read_atomic(
        self, keys: Sequence[bytes], timeout: float | timedelta | None, *, collections: bool = False
    ) -> Generator[Step, Any, list[list[Any] | None]]:
        """Return what `change` would read of each atomic key. Raises the first error.

        None: the key holds a collection of Redis clients; or, if *collections* are asked for, a string.
        """
        found = yield from self._try_atomic(keys, timeout, collections=collections)
        for response in found:
            if isinstance(response, DynafastError) and not is_wrong_type(response):
                raise response
        return [None if isinstance(response, DynafastError) else response for response in found]

    def _try_atomic(
        self, keys: Sequence[bytes], timeout: float | timedelta | None, *, collections: bool = False
    ) -> Generator[Step, Any, list[list[Any] | DynafastError]]:
        """Return what `change` would read of each atomic key, or the error of its read."""
        requests: list[tuple[Any, ...]] = [
            (key, "get", None, {"collection": True} if collections else {}) for key in keys
        ]
        found = yield from self._in_parts(
            self._changing, requests, lambda done: len(self._changed_to(done)[0] or b""), timeout, count=TOGETHER_COUNT
        )
        return [response if isinstance(response, DynafastError) else self._changed_to(response) for response in found]

    def _changed_to(self, response: Done) -> list[Any]:
        match response.result:
            case [_, version, end, time] if is_uint(version) and is_uint(end) and is_uint(time):
                return list(response.result)
        raise PeerProtocolError("a response to CHANGE must be [result, version, end, time]")


def atomic_value(value: bytes | None, version: int, end: int) -> AtomicValue:
    """Return what a node has read of an atomic key as users see it."""
    return AtomicValue(value, 0 if value is None else version, to_seconds(end) if end else None)


def fence_option(fence: int | None) -> dict[str, object]:
    """Return the options of a change that carries a fencing token, or none."""
    return {} if fence is None else {"fence": checked_version("fence", fence)}


def checked_version(name: str, value: object) -> int:
    """Return the argument *name*. Raises an error unless it can be a version or a fencing token."""
    number = checked_integer(name, value)
    if not 0 <= number < 2**63:
        raise BadRequestError(f"{name} must be a version or a fencing token, got {number}")
    return number


def checked_integer(name: str, value: object) -> int:
    """Return the argument *name*. Raises `TypeError` unless it is an integer."""
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{name} must be an integer, not {type(value).__name__}")
    return value


def is_wrong_type(error: DynafastError) -> bool:
    """Whether an atomic key holds a Redis collection where a plain value was expected."""
    return isinstance(error, RefusedError) and error.code == "wrong-type"
