"""What all kinds of calls share: their steps, their deadline, and requests to a chosen node."""

from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, cast, final

from dynafast._ext.client.arguments import read_options, write_options
from dynafast._ext.client.caller import Caller
from dynafast._ext.client.exchange import Exchange, Steps, Wait
from dynafast._ext.client.messages import Done, Request
from dynafast._ext.clock import to_seconds
from dynafast.client.results import AtomicValue, GetResult, PutResult
from dynafast.client.secure import SCHEME
from dynafast.errors import AccessDeniedError, BadRequestError, DynafastError, PeerProtocolError, ThrottledError
from dynafast.protocol.address import parse_address
from dynafast.protocol.limits import THROTTLED_TRIES_MAX
from dynafast.security.tokens import check_may_write

BATCH_COUNT = 128  # keys of one bulk call that reads values, whose sizes it cannot know
WRITES_COUNT = 512  # keys of one bulk call that writes: as many as a connection carries at a time
TOGETHER_SIZE = 4 * 1024 * 1024  # bytes of values that are read or written at the same time, about
TTL_MIN_S = 0.001
TIMEOUT_MIN_S = 0.1
# After a rate has refused requests of a bulk call, it sends twice as many as have passed, and at least so many.
THROTTLED_COUNT = 8
# After these refusals of its write, an update reads again.
BEGINS_AGAIN = ("conflict", "future-time")


@final
class Run[T]:
    """A function of the user, to be called before the call goes on. `asked` yields it."""

    __slots__ = ("_argument", "_error", "_function", "_result")

    _result: T

    def __init__[A](self, function: Callable[[A], T], argument: A) -> None:
        self._function: Callable[[Any], T] = function
        self._argument = argument
        self._error: BaseException | None = None

    def call(self) -> None:
        """Call the function, and keep what it returns or raises for the call that has yielded this."""
        try:
            self._result = self._function(self._argument)
        except BaseException as error:  # noqa: BLE001 - whatever the user's function raises belongs to the call
            self._error = error

    @property
    def result(self) -> T:
        """What the function has returned. Raises what it has raised."""
        if self._error is not None:
            raise self._error
        return self._result


Step = Wait | Run[Any]
type CallSteps[T] = Generator[Step, Any, T] | Steps[T]


def asked[A, T](function: Callable[[A], T], argument: A) -> Generator[Step, Any, T]:
    """Have the shell call a function of the user, and return its result."""
    run = Run(function, argument)
    yield run
    return run.result


class BaseCalls(Caller):
    """The helpers of all kinds of calls. `Caller` describes the arguments."""

    __slots__ = ()

    # `Call.tuned` replaces these, so a call without defaults pays nothing for them.
    _read_options: Callable[..., dict[str, object]] = staticmethod(read_options)
    _write_options: Callable[..., dict[str, object]] = staticmethod(write_options)

    def after(self, pause_s: float) -> float:
        """Return the time on the core's clock after a pause."""
        return self._core.clock() + pause_s

    def has_time(self, pause_s: float) -> bool:
        """Whether there is time left after a pause."""
        return self.after(pause_s) < self._deadline

    def random(self, most: float) -> float:
        """Return a random number up to *most*."""
        return self._core.random.uniform(0.0, most)

    def ttl_after_update(
        self, found: GetResult | AtomicValue, ttl: float | timedelta | None, *, keep_ttl: bool
    ) -> float | timedelta | None:
        """Return the TTL for the value that replaces *found* in an update. It keeps the expiry unless given a *ttl*."""
        if not found or (ttl is not None and not keep_ttl):
            return ttl
        if found.expires is None:
            return None
        self.has_derived_ttl = True
        return max(self.time_until(found.expires), TTL_MIN_S)

    def time_until(self, expires: float) -> float:
        """Return the seconds from now until a moment of the cluster's time."""
        return expires - to_seconds(self._core.time)

    def _change_options(
        self,
        *,
        r: int | None = None,
        pr: int | None = None,
        w: int | None = None,
        pw: int | None = None,
        dw: int | None = None,
        sloppy: bool | None = None,
        degrade: bool | None = None,
    ) -> tuple[dict[str, object], dict[str, object]]:
        """Return the options of the read and of the write, for a call that reads and then writes."""
        return self._read_options(r, pr, sloppy, degrade), self._write_options(w, pw, dw, sloppy, degrade=degrade)

    def _check_may_write(self) -> None:
        """Raise AccessDeniedError if the client has a read token; for writes that may find nothing to send."""
        token = self._core.token
        check_may_write(token() if callable(token) else token)

    def _may_write(self, keys: Sequence[bytes], failed: dict[bytes, DynafastError]) -> bool:
        """Do as `_check_may_write` for a bulk call: add the error to *failed* for each key."""
        try:
            self._check_may_write()
        except AccessDeniedError as error:
            failed.update(dict.fromkeys(keys, error))
            return False
        return True

    def _renew_limit(self, timeout: float | timedelta | None) -> None:
        """Let a part of this call have *timeout* seconds of its own; None: the timeout of the client."""
        self._limit(self._core.timeout_s if timeout is None else timeout)

    def _paced[RequestT](
        self, send: Callable[[list[RequestT]], Steps[list[Any]]], requests: Sequence[RequestT]
    ) -> Generator[Step, Any, list[Any]]:
        """Return the response or the error of each request. Those that a rate refuses are sent again when it allows.

        *send* begins some of the requests together. The pauses do not count against the call's timeout. The call gives
        up once `THROTTLED_TRIES_MAX` tries in a row have got nothing through.
        """
        timeout_s = max(self._deadline - self.after(0), TIMEOUT_MIN_S)
        responses = yield from send(list(requests))
        waiting = [number for number, response in enumerate(responses) if type(response) is ThrottledError]
        passed = len(responses) - len(waiting)
        refused = waiting
        tries = 0
        while waiting and tries < THROTTLED_TRIES_MAX and not self._core.closed:
            if refused:
                pause_s = min(responses[number].retry_after for number in refused)
                yield Wait(self.after(pause_s + self.random(pause_s / 4)), None)
            some = waiting[: max(THROTTLED_COUNT, 2 * passed)]
            self._limit(timeout_s)
            for number, response in zip(some, (yield from send([requests[number] for number in some])), strict=True):
                responses[number] = response
            refused = [number for number in some if type(responses[number]) is ThrottledError]
            # The refused ones come last, so that one tenant's requests do not hold up those of others.
            waiting = waiting[len(some) :] + refused
            passed = len(some) - len(refused)
            tries = 0 if passed else tries + 1
        return responses

    def _paced_together(
        self, begin: Callable[..., Exchange[Any]], requests: Sequence[tuple[Any, ...]]
    ) -> Generator[Step, Any, list[Any]]:
        """Do as `_together`, at the pace that the limits on the keys allow."""
        return self._paced(partial(self._together, begin), requests)

    def _paced_writes(
        self, writes: Sequence[tuple[bytes, bytes, None]], options: dict[str, object]
    ) -> Generator[Step, Any, list[Any]]:
        """Do as `_writing_all`, at the pace that the limits on the keys allow."""
        return self._paced(lambda some: self._writing_all(PutResult, some, options), writes)

    def _paced_one(self, begin: Callable[[], Exchange[Done]]) -> Generator[Step, Any, Done]:
        """Return the response to one request of a bulk call, or raise its error."""
        with suppress(ThrottledError):
            return (yield from begin())
        [response] = yield from self._paced_together(begin, [()])
        if isinstance(response, DynafastError):
            raise response
        return cast("Done", response)

    def _exempt_together(
        self, begin: Callable[..., Exchange[Any]], requests: Sequence[tuple[Any, ...]]
    ) -> Generator[Step, Any, list[Any]]:
        """Do as `_together` for gets that only serve a delete or a change of expiry. Each ends with its options.

        Those that a rate refuses are sent again as retries, which pass. A node of release 0.6.0 rejects that option.
        """
        responses = yield from self._together(begin, requests)
        refused = [number for number, response in enumerate(responses) if type(response) is ThrottledError]
        if refused:
            retries = [(*requests[number][:-1], requests[number][-1] | {"repeat": True}) for number in refused]
            for number, response in zip(refused, (yield from self._together(begin, retries)), strict=True):
                if not isinstance(response, BadRequestError):
                    responses[number] = response
        return responses

    def _exempt_get(self, key: bytes | str, options: dict[str, object]) -> Generator[Step, Any, GetResult]:
        """Do as `_exempt_together` for one key, and raise its error."""
        with suppress(ThrottledError):
            return (yield from self._reading(GetResult, key, options))
        [response] = yield from self._exempt_together(self._reading, [(GetResult, key, options)])
        if isinstance(response, DynafastError):
            raise response
        return cast("GetResult", response)

    def _in_parts[ReadT: (Done, GetResult)](
        self,
        begin: Callable[..., Exchange[ReadT]],
        requests: Sequence[tuple[Any, ...]],
        size_of: Callable[[ReadT], int],
        timeout: float | timedelta | None,
        *,
        count: int = BATCH_COUNT,
        is_exempt: bool = False,
    ) -> Generator[Step, Any, list[ReadT | DynafastError]]:
        """Read values of unknown size: *count* at first, then about `TOGETHER_SIZE` bytes at a time.

        Each part has *timeout*. What failed while large values took the time is read again, with the next part.
        The reads wait for a rate, unless they are exempt from it as in `_exempt_together`.
        """
        together = self._exempt_together if is_exempt else self._paced_together
        found: dict[int, ReadT | DynafastError] = {}
        waiting = list(range(len(requests)))
        while waiting:
            some, waiting = waiting[:count], waiting[count:]
            self._renew_limit(timeout)
            size, failed = 1, []
            responses = yield from together(begin, [requests[number] for number in some])
            for number, response in zip(some, responses, strict=True):
                found[number] = response
                if isinstance(response, DynafastError):
                    failed.append(number)
                else:
                    size += size_of(response)
            if size > TOGETHER_SIZE:
                waiting = failed + waiting
            count = max(1, min(BATCH_COUNT, len(some) * TOGETHER_SIZE // size))
        return [found[number] for number in range(len(requests))]

    def _done(self, at: str | None, request: Request, *, effect: bool = False) -> Generator[Step, Any, dict[str, Any]]:
        only = None if at is None else str(parse_address(at.strip().removeprefix(SCHEME)))
        response = yield from self._paced_one(
            lambda: Exchange(self._core, request, self._deadline, self._owner, effect=effect, only=only)
        )
        if not isinstance(response.result, dict):
            raise PeerProtocolError("the node's response is not a map")
        return response.result
