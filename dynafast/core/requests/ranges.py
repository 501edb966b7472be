"""Checks RANGE, SLOPPY_RANGE and SLICE, and passes them to the request path (`dynafast._ext.request.ranges`)."""

from typing import Any

from dynafast import messages
from dynafast._ext.keys import item_key, item_start
from dynafast._ext.request.counting import majority
from dynafast._ext.request.page import cursor_name
from dynafast._ext.request.slices import Span
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import Ops, RequestHandler
from dynafast.errors import AccessDeniedError, BadRequestError, TooLargeError
from dynafast.limits import (
    ITEM_KEY_MAX,
    KEY_MAX,
    RANGE_MAX,
    RANGE_MAX_COUNT,
    SEATS_MAX_COUNT,
    TIMEOUT_DEFAULT_MS,
    TIMEOUT_MAX_MS,
)
from dynafast.protocol import ATOMIC_PREFIX, Op

PAGE_SIZE = 1024 * 1024  # without the option ``bytes``
_FLAGS = frozenset({"atomic", "reverse", "majority"})
_STRINGS = frozenset({"start", "stop", "prefix", "cursor"})
_NUMBERS = {
    "limit": (1, RANGE_MAX_COUNT),
    "bytes": (1, RANGE_MAX),
    "r": (1, SEATS_MAX_COUNT),
    "pr": (1, SEATS_MAX_COUNT),
    "timeout": (1, TIMEOUT_MAX_MS),
    "time": (0, 2**64 - 1),
}


class Ranges(RequestHandler):
    """Takes the requests for ranges of items. They are not background work, and never wait for admission."""

    def ops(self) -> Ops:
        """See `Component`."""
        ranges = messages.Range.served_by(self._range) | messages.SloppyRange.served_by(self._range)
        return ranges | messages.Slice.served_by(self._slice)

    def _range(self, connection: Connection, id: int, request: messages.Range) -> None:
        """RANGE [key, options] -> [rows, cursor, time, replicas]. SLOPPY_RANGE adds the number of fallbacks."""
        key = request.key
        options = _checked(request.options or {})
        if request.op is Op.SLOPPY_RANGE and any(options.get(name) for name in ("atomic", "majority", "pr")):
            raise BadRequestError("options atomic, majority and pr exclude fallbacks: send RANGE, not SLOPPY_RANGE")
        if connection.prefix:
            options = _permitted(key, options, connection.prefix)
        stored = item_key(key, b"")
        if len(stored) > ITEM_KEY_MAX:
            raise TooLargeError(f"a key with items must have at most {ITEM_KEY_MAX} bytes, as encoded")
        facts = self.cluster.facts
        need = max(options.get("r", facts.read_quorum), options.get("pr", 0))
        if options.get("atomic"):
            if "r" in options or "pr" in options:
                raise BadRequestError("options r and pr do not apply to atomic items, which are read from a majority")
            stored, need = ATOMIC_PREFIX + stored, majority(facts.replicas)
        elif options.get("majority"):
            need = max(need, majority(facts.local_replicas))
        self.cluster.clock.observe(options.get("time", 0))
        span, timeout_ms = self._span(stored, options), options.get("timeout", TIMEOUT_DEFAULT_MS)
        self.runner.requests.read_range(connection, id, span, need, timeout_ms, [request.op.value, key, options])

    def _span(self, stored: bytes, options: dict[str, Any]) -> Span:
        """Return the span that the bounds, the prefix and the cursor leave."""
        start, stop, reverse = options.get("start", b""), options.get("stop"), options.get("reverse", False)
        if stop is not None and start > stop:
            raise BadRequestError("start must not be above stop: they are the low and high bound, also with reverse")
        if prefix := options.get("prefix"):
            start, stop = max(start, prefix), _lower(stop, _above(prefix))
        if "cursor" in options:
            name = cursor_name(options["cursor"], stored, reverse)
            if reverse:
                stop = _lower(stop, name)
            else:
                start = max(start, _successor(name))
        return Span(
            stored, start, stop, reverse, options.get("limit", RANGE_MAX_COUNT), options.get("bytes", PAGE_SIZE)
        )

    def _slice(self, connection: Connection, id: int, request: messages.Slice) -> None:
        """SLICE [key, start, stop, reverse, limit, bytes, digest] -> [seats, epoch, complete, rows or true]."""
        if not 0 < item_start(request.key) == len(request.key):
            raise BadRequestError("the key of a SLICE must be what the stored keys of its items begin with")
        span = Span(request.key, request.start, request.stop, request.reverse, request.limit, request.size)
        self.runner.requests.read_slice(connection, id, span, request.digest)


def _checked(options: messages.Map) -> dict[str, Any]:
    """Return the options of a RANGE without those that are null. Raises RequestError."""
    given = {name: value for name, value in options.items() if value is not None}
    for name, value in given.items():
        if name in _NUMBERS:
            low, high = _NUMBERS[name]
            if type(value) is not int or not low <= value <= high:
                raise BadRequestError(f"option {name} must be an integer in {low}..{high}")
        elif name in _FLAGS:
            if not isinstance(value, bool):
                raise BadRequestError(f"option {name} must be a boolean")
        elif name not in _STRINGS:
            raise BadRequestError(f"RANGE has no option {name!r:.40}")
        elif not isinstance(value, bytes):
            raise BadRequestError(f"option {name} must be a byte string")
        elif len(value) > KEY_MAX:
            raise TooLargeError(f"option {name} must have at most {KEY_MAX} bytes")
    return given


def _permitted(key: bytes, options: dict[str, Any], prefix: bytes) -> dict[str, Any]:
    """Return the options for a caller whose token has *prefix*. Under the empty key, that applies to the items."""
    wanted = key or options.get("prefix", b"")
    if wanted.startswith(prefix):
        return options
    if not key and prefix.startswith(wanted):
        return {**options, "prefix": prefix}
    raise AccessDeniedError("the token is for keys with another prefix", code="forbidden")


def _successor(name: bytes) -> bytes:
    """Return the lowest name above *name*."""
    return name + b"\0"


def _above(prefix: bytes) -> bytes | None:
    """Return the lowest name above all that begin with *prefix*; None if there is none."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else None


def _lower(stop: bytes | None, other: bytes | None) -> bytes | None:
    return other if stop is None else stop if other is None else min(stop, other)
