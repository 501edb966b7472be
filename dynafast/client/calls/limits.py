"""Calls that set, clear and list the limits on prefixes."""

from collections.abc import Generator
from datetime import timedelta
from typing import Any

from dynafast._ext.client.arguments import as_bytes, as_seconds
from dynafast._ext.client.messages import Request
from dynafast._ext.clock import to_ms
from dynafast.client.calls.base import Step
from dynafast.client.calls.settings import SettingsCalls
from dynafast.errors import BadRequestError, RefusedError
from dynafast.protocol import Op
from dynafast.protocol.limits import LIMIT_DURATION_MAX_S
from dynafast.protocol.prefix_limits import LIMITS_SECTION, Limit, checked_amount, split_pattern
from dynafast.text.wording import key_text


class LimitCalls(SettingsCalls):
    """LIMITS, and the changes of the settings that hold the limits."""

    __slots__ = ()

    def set_limit(
        self,
        prefix: bytes | str,
        *,
        reads: int | None = None,
        writes: int | None = None,
        bytes_per_second: int | None = None,
        stored: int | None = None,
        read_only: bool = False,
        duration: float | timedelta | None = None,
    ) -> Generator[Step, Any]:
        """Set or replace a limit, and remove the entries of those that have expired."""
        pattern = _checked_pattern(prefix)
        limit = Limit(
            reads=checked_amount("reads", reads),
            writes=checked_amount("writes", writes),
            bytes_per_second=checked_amount("bytes", bytes_per_second),
            stored=checked_amount("stored", stored),
            read_only=bool(read_only),
        )
        limit.check()
        duration_ms = None if duration is None else _duration_ms(duration)
        listed = yield from self._ask_limits(of_all=False)
        if duration_ms is not None:
            limit = limit._replace(expires_ms=to_ms(self._core.time) + duration_ms)
        changes: dict[bytes, bytes | None] = dict.fromkeys(listed.get("expired", ()))
        yield from self.change_settings(LIMITS_SECTION, changes | {pattern: limit.encode()})

    def clear_limit(self, prefix: bytes | str) -> Generator[Step, Any, bool]:
        """Remove a limit, and return whether there was one."""
        return bool((yield from self.change_settings(LIMITS_SECTION, {_checked_pattern(prefix): None})))

    def limits(self, *, timeout: float | timedelta | None = None) -> Generator[Step, Any, dict[str, Any]]:
        """Return the limits in force with their use, in a form that can be serialized as JSON."""
        self._limit(timeout)
        listed = yield from self._ask_limits(of_all=True)
        return {"limits": [_shown(row) for row in listed.get("limits", ())], "unreached": listed.get("unreached", [])}

    def _ask_limits(self, *, of_all: bool) -> Generator[Step, Any, dict[str, Any]]:
        try:
            return (yield from self._done(None, Request(Op.LIMITS, (of_all,))))
        except RefusedError as error:
            # Nodes of release 0.6.0 have no limits.
            if error.code != "unknown-op":
                raise
            return {}


def _checked_pattern(prefix: bytes | str) -> bytes:
    pattern = as_bytes(prefix, "a prefix")
    split_pattern(pattern)
    return pattern


def _duration_ms(duration: float | timedelta) -> int:
    seconds = as_seconds(duration)
    if not isinstance(seconds, int | float) or not 1 <= seconds <= LIMIT_DURATION_MAX_S:
        days = LIMIT_DURATION_MAX_S // 86_400
        raise BadRequestError(f"the duration of a limit must be from 1 second to {days} days, got {duration!r:.40}")
    return round(1000 * seconds)


def _shown(row: dict[str, Any]) -> dict[str, Any]:
    limit = Limit.decode(row["limit"])
    amounts = {"reads": limit.reads, "writes": limit.writes, "bytes": limit.bytes_per_second, "stored": limit.stored}
    return {
        "prefix": key_text(row["pattern"]),
        **{name: amount or None for name, amount in amounts.items()},
        "read_only": limit.read_only,
        "expires": limit.expires_ms / 1000 or None,
        "use": {name: used if amounts.get(name, True) else None for name, used in row["use"].items()},
        "full": [key_text(tenant) for tenant in row["full"]],
        "totals": row["totals"],
    }
