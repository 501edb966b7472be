"""Calls that list keys, one page at a time."""

from collections.abc import Generator
from typing import Any

from dynafast._ext.client.arguments import (
    read_options,
)
from dynafast._ext.client.messages import Request, rows_of
from dynafast.client.calls.atomic import AtomicCalls
from dynafast.client.calls.base import Step
from dynafast.client.results import GetResult, Receipt, Resolver, Version
from dynafast.errors import (
    PeerProtocolError,
    RefusedError,
)
from dynafast.protocol import ATOMIC_PREFIX, COLLECTION_PREFIX, Op, is_uint

TYPE_TRIES_MAX = 8  # reads of an atomic key whose type keeps changing


class ScanCalls(AtomicCalls):
    """Pages of keys, of items, and of atomic keys."""

    __slots__ = ()

    def keys(
        self, prefix: bytes, cursor: bytes | None, *, r: int | None, timeout: float | None, atomic: bool = False
    ) -> Generator[Step, Any, tuple[list[bytes], bytes | None, int]]:
        """Return the next keys that begin with *prefix*, the cursor for the rest, and how many replicas have answered.

        With None for a cursor, these keys are the last. With *atomic*, atomic keys come too.
        """
        keys, cursor, replicas = yield from self._scan(prefix, cursor, r, timeout, atomic=atomic)
        if not set(map(type, keys)) <= {bytes}:
            raise PeerProtocolError("an answer to SCAN without values must list keys")
        return keys, cursor, replicas

    def items(
        self, prefix: bytes, cursor: bytes | None, *, r: int | None, timeout: float | None, atomic: bool = False
    ) -> Generator[Step, Any, tuple[list[tuple[bytes, GetResult]], bytes | None]]:
        """Return the next keys that begin with *prefix*, with their values, and a cursor, as `keys` does."""
        found, cursor, replicas = yield from self._scan(prefix, cursor, r, timeout, atomic=atomic, values=True)
        page = _items(found, replicas, self._resolver)
        return ((yield from self._with_atomic(page, timeout)) if atomic else page), cursor

    def atomic_page(
        self, prefix: bytes, cursor: bytes | None, *, timeout: float | None
    ) -> Generator[Step, Any, tuple[list[tuple[bytes, list[Any]]], bytes | None]]:
        """Return the next atomic keys that begin with *prefix*, each as `change` reads it, and the cursor for the rest.

        The nodes list every key that may have a value, and then each key is read.
        """
        start = ATOMIC_PREFIX + prefix
        found, cursor, _ = yield from self.keys(start, cursor, r=None, timeout=timeout, atomic=True)
        keys = [key.removeprefix(ATOMIC_PREFIX) for key in found]
        states = yield from self._read_atomic(keys, timeout)
        return [(key, state) for key, state in zip(keys, states, strict=True) if state is not None], cursor

    def _scan(
        self,
        prefix: bytes,
        cursor: bytes | None,
        r: int | None,
        timeout: float | None,
        *,
        atomic: bool,
        values: bool = False,
    ) -> Generator[Step, Any, tuple[list[Any], bytes | None, int]]:
        """Return what one SCAN lists, its cursor, and how many replicas have answered."""
        if not isinstance(prefix, bytes):
            raise TypeError(f"a prefix must be bytes, not {type(prefix).__name__}")
        options = {**read_options(r, None, None), "prefix": prefix, "values": values, "atomic": atomic}
        if cursor is not None:
            options["cursor"] = cursor
        self._limit(timeout)
        answer = yield from self._done(None, Request(Op.SCAN, (), options))
        found, cursor, replicas = answer.get("keys"), answer.get("cursor"), answer.get("replicas")
        if not isinstance(found, list) or not (cursor is None or isinstance(cursor, bytes)) or not is_uint(replicas):
            raise PeerProtocolError("an answer to SCAN must have keys, a cursor and the number of replicas")
        return found, cursor, replicas

    def _with_atomic(
        self, page: list[tuple[bytes, GetResult]], timeout: float | None
    ) -> Generator[Step, Any, list[tuple[bytes, GetResult]]]:
        """Read the atomic keys of a page, which a scan lists without their values.

        The key of a collection gets `COLLECTION_PREFIX`, so that it is restored as one.
        """
        unread = [key for key, _ in page if key.startswith(ATOMIC_PREFIX)]
        read: dict[bytes, tuple[bytes, list[Any]]] = {}
        for prefix in (ATOMIC_PREFIX, COLLECTION_PREFIX) * (TYPE_TRIES_MAX // 2):
            if not unread:
                break
            names = [key.removeprefix(ATOMIC_PREFIX) for key in unread]
            states = yield from self._read_atomic(names, timeout, collections=prefix == COLLECTION_PREFIX)
            for key, name, state in zip(unread, names, states, strict=True):
                if state is not None:
                    read[key] = prefix + name, state
            unread = [key for key in unread if key not in read]
        if unread:
            raise RefusedError(f"the type of {unread[0]!r} keeps changing: try again", code="conflict")
        found = []
        for key, result in page:
            if key not in read:
                found.append((key, result))
                continue
            shown, (value, version, end, _) = read[key]
            if value is not None:
                versions = [Version(0, 0, version, b"", value, end)]
                found.append((shown, GetResult(versions, None, result.receipt, self._resolver)))
        return found


def _items(found: list[Any], replicas: int, resolver: Resolver | None) -> list[tuple[bytes, GetResult]]:
    """Return the keys and values that an answer to SCAN lists."""
    receipt = Receipt(replicas, replicas, replicas, 0, 0, sloppy=False, forwarded=False)
    page = []
    for item in found:
        key, versions, context = item if isinstance(item, list) and len(item) == 3 else (None, [], None)
        if not isinstance(key, bytes) or not (context is None or isinstance(context, bytes)):
            raise PeerProtocolError("an answer to SCAN with values must list [key, versions, context]")
        page.append((key, GetResult(rows_of(versions), context, receipt, resolver)))
    return page
