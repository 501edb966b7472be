"""Calls that read or write one key."""

from collections.abc import Callable, Generator
from datetime import timedelta
from typing import Any

from dynafast._ext.client.arguments import as_key, as_value, ttl_ms
from dynafast._ext.client.exchange import Wait
from dynafast.client.calls.base import BEGINS_AGAIN, BaseCalls, CallSteps, Step, asked
from dynafast.client.calls.misses import may_delete_unread, unproven_miss
from dynafast.client.results import GetResult, PutResult, lww
from dynafast.errors import OverloadedError, RefusedError, ThrottledError, UnavailableError

CONFLICT_PAUSE_S = 0.01  # the longest pause before an update begins again


class KeyCalls(BaseCalls):
    """Get, put, delete, and the updates that consist of them."""

    __slots__ = ()

    def get(
        self,
        key: bytes | str,
        *,
        r: int | None = None,
        pr: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> CallSteps[GetResult]:
        """Read a key."""
        if timeout is not None:
            self._limit(timeout)
        options = self._read_options(r, pr, sloppy, degrade, newest=self._resolver is lww)
        return self._reading(GetResult, key, options)

    def put(
        self,
        key: bytes | str,
        value: bytes | str,
        context: bytes | None = None,
        *,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        timeout: float | timedelta | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
        overwrite: bool = False,
        ttl: float | timedelta | None = None,
    ) -> CallSteps[PutResult]:
        """Write a key. The write takes effect once, however often it must be sent."""
        value = as_value(value)
        options = self._write_options(w, pw, dw, sloppy, overwrite, ttl, degrade)
        if timeout is not None:
            self._limit(timeout)
        return self._writing(PutResult, key, value, context, options, None)

    def delete(
        self,
        key: bytes | str,
        *,
        context: bytes | None = None,
        timeout: float | timedelta | None = None,
        overwrite: bool = True,
        **quorums: Any,
    ) -> Generator[Step, Any, PutResult | None]:
        """Delete what *context* covers; without one, all values. Return None if no value was found.

        Without a context and with *overwrite*, the delete also takes every earlier write that its read has missed. So
        it is written even if the read finds nothing.
        """
        reads, options = self._change_options(**quorums)
        self._limit(timeout)
        if context is not None:
            return (yield from self._writing(PutResult, key, None, context, options, None))
        if overwrite:
            options["overwrite"] = True
        try:
            found = yield from self._exempt_get(key, reads)
        except (ThrottledError, UnavailableError) as error:
            if not (overwrite and may_delete_unread(error, reads)):
                raise
            yield from self._writing(PutResult, key, None, None, options, None)
            return None
        if found.found:
            return (yield from self._writing(PutResult, key, None, found.context, options, None))
        self._check_may_write()
        if overwrite:
            yield from self._writing(PutResult, key, None, found.context, options, None)
        elif unproven := unproven_miss(found):
            raise unproven
        return None

    def update(
        self, key: bytes | str, function: Callable[[bytes | None], bytes | str], **options: Any
    ) -> Generator[Step, Any, PutResult]:
        """Read the key, let *function* make the new value, and write that if nobody else wrote meanwhile; else retry.

        After an unknown outcome *function* is not called again, so each update takes effect once at most.
        """
        written = yield from self._replace(key, function, **options)
        assert written is not None
        return written

    def touch(
        self, key: bytes | str, ttl: float | timedelta | None, **options: Any
    ) -> Generator[Step, Any, PutResult | None]:
        """Give the key's value, or each of its siblings, another expiry. Return None if it has no value."""
        return self._replace(key, None, ttl=ttl, **options)

    def _replace(
        self,
        key: bytes | str,
        function: Callable[[bytes | None], bytes | str] | None,
        *,
        timeout: float | timedelta | None = None,
        ttl: float | timedelta | None = None,
        keep_ttl: bool = False,
        **quorums: Any,
    ) -> Generator[Step, Any, PutResult | None]:
        """Replace the value of a key by what *function* makes of it; None: by itself, unless there is no value."""
        reads, options = self._change_options(**quorums)
        if self._resolver is lww:
            reads["newest"] = True
        options["only"] = True
        if ttl is not None:
            ttl_ms(ttl)  # raises for a bad one, even if it is not needed
        key = as_key(key)
        self._limit(timeout)
        turn = self._core.take_turn(key, self._owner)
        try:
            while not turn.settled and self.has_time(0.0) and not self._core.closed:
                yield Wait(self._deadline, turn)
            if not turn.settled and not self._core.closed:
                raise OverloadedError("timed out behind this client's earlier updates of the key: nothing was written")
            while True:
                reading = self._exempt_get(key, reads) if function is None else self._reading(GetResult, key, reads)
                found = yield from reading
                if function is None and not found.found:
                    self._check_may_write()
                    return None
                if function is None:
                    options["touch"] = True
                    new: object = touched_value(found)
                else:
                    value = yield from asked(_resolved, found)
                    new = yield from asked(function, value)
                if not isinstance(new, (bytes, str)):
                    raise TypeError(f"the update function must return bytes or str, not {type(new).__name__}")
                options.pop("ttl", None)
                new_ttl = ttl if function is None else self.ttl_after_update(found, ttl, keep_ttl=keep_ttl)
                if new_ttl is not None:
                    options["ttl"] = ttl_ms(new_ttl)
                try:
                    return (yield from self._writing(PutResult, key, new, found.context, options, None))
                except RefusedError as error:
                    pause_s = self.random(CONFLICT_PAUSE_S)
                    if error.code not in BEGINS_AGAIN or not self.has_time(pause_s):
                        raise
                    yield Wait(self.after(pause_s), None)
        finally:
            self._core.end_turn(key, turn)


def touched_value(found: GetResult) -> bytes:
    """Return the value that a touch carries. It is not stored, so siblings need no resolver."""
    return found.versions[-1].value


def _resolved(found: GetResult) -> bytes | None:
    return found.value
