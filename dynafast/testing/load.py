"""Calls a test's own function at a fixed rate, and times each call from when it was due."""

import inspect
import sys
import threading
import time
from annotationlib import Format
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from functools import partial
from math import inf
from typing import Any

from dynafast.testing.results import LoadResult
from dynafast.testing.unfinished import is_queued, undone_work

Events = Mapping[float, Callable[[], object]]


def run_load(
    function: Callable[[int], object],
    *,
    rate: float,
    seconds: float,
    events: Events | None = None,
    warmup: float = 0.0,
    concurrency: int = 100,
    timeout: float = 10.0,
) -> LoadResult:
    """Call a blocking function at a fixed rate, in threads, and return the latencies and errors.

    Each call is timed from when it was due, so a stall counts for every call that it delays.

    Args:
        function: makes one request, and gets the number of the call, from 0. It has failed if it raises. If it
            returns an unconsumed iterator or coroutine, the load ends with TypeError.
        rate: calls per second.
        seconds: the length of the load.
        events: seconds from the start -> a function to call then, such as ``node.kill``. Events run one after the
            other, so a slow one may return a future. If one raises, the load ends with that exception. If one is
            delayed until after the last call, no SLA is met.
        warmup: seconds of calls before the start, which do not count.
        concurrency: the most calls at a time. Further ones wait, and their wait counts.
        timeout: seconds after the end of the load at which the remaining calls count as failed.
    """
    schedule = _Schedule(function, rate, seconds, events or {}, warmup, concurrency, timeout)
    if any(map(inspect.iscoroutinefunction, [function, *(events or {}).values()])):
        raise TypeError("the function is async: use await run_load_async(...)")
    with schedule.watching_threads():
        _Threads(function, schedule).run(concurrency)
    schedule.check_background()
    return schedule.result


async def run_load_async(
    function: Callable[[int], Awaitable[object]],
    *,
    rate: float,
    seconds: float,
    events: Events | None = None,
    warmup: float = 0.0,
    concurrency: int = 1000,
    timeout: float = 10.0,
) -> LoadResult:
    """Do as `run_load` for an async function, in tasks of trio or asyncio.

    An event may be async too. A blocking one runs in a thread, so that it does not hold up the calls.
    """
    import anyio  # here: pytest imports this module in every project that has dynafast installed

    schedule = _Schedule(function, rate, seconds, events or {}, warmup, concurrency, timeout)
    slots = anyio.Semaphore(concurrency)
    own_thread = anyio.CapacityLimiter(1)  # the calls may occupy all of anyio's shared threads

    def is_load_cancelled() -> bool:
        return anyio.current_effective_deadline() == -inf

    async def call(number: int) -> None:
        with schedule.timing(number), _failing_if_cancelled(is_load_cancelled):
            pending: object = function(number)
            if not inspect.isawaitable(pending):
                raise _WrongFunctionError("the function is not async: use run_load")
            _refuse_undone("the function", await pending)
        slots.release()

    async def run_events() -> None:
        for at_s, event in schedule.events:
            await anyio.sleep(schedule.until(at_s))
            schedule.note_event(at_s, event)
            is_async = inspect.iscoroutinefunction(event)
            pending = event() if is_async else await anyio.to_thread.run_sync(event, limiter=own_thread)
            schedule.note_returned(at_s, await pending if inspect.isawaitable(pending) else pending)
        events_ended.set()

    async def run_calls() -> None:
        async with anyio.create_task_group() as calls:
            while (number := schedule.take()) is not None:
                if wait_s := schedule.until(schedule.due_s(number)):
                    await anyio.sleep(wait_s)
                try:
                    slots.acquire_nowait()  # does not yield, so that a backlog begins all at once
                except anyio.WouldBlock:
                    await slots.acquire()
                calls.start_soon(call, number)

    events_ended = anyio.Event()
    schedule.start(anyio.current_time)
    try:
        with schedule.watching_threads():
            async with anyio.create_task_group() as background:
                background.start_soon(run_events)
                with anyio.move_on_after(schedule.until(schedule.deadline_s)):
                    await run_calls()
    except BaseExceptionGroup as group:
        failure: BaseException = group
    else:
        schedule.close()
        schedule.check_background()
        if not events_ended.is_set():
            schedule.result.problems.append(
                "The load ended early, because an event raised CancelledError. Catch that in the event."
            )
        return schedule.result
    while isinstance(failure, BaseExceptionGroup):
        failure = failure.exceptions[0]
    raise failure


class _WrongFunctionError(TypeError):
    """A mistake in the test, which must not pass for a failed request."""


class _Schedule:
    """When the calls and events of one load are due, and what became of them. Times are seconds after the warm-up."""

    def __init__(
        self,
        function: Callable[[int], object],
        rate: float,
        seconds: float,
        events: Events,
        warmup: float,
        concurrency: int,
        timeout: float,
    ) -> None:
        if not (rate > 0 and 1 <= rate * seconds < inf):
            raise ValueError(f"rate and seconds must be positive and give at least one call, got {rate} and {seconds}")
        if not (0 <= warmup < inf and 0 <= timeout < inf and concurrency >= 1):
            raise ValueError("warmup and timeout must be finite and not negative, and concurrency at least 1")
        if not all(0 <= at_s <= seconds and callable(event) for at_s, event in events.items()):
            raise ValueError(f"events must map times from 0 to {seconds} to functions, as in {{1: node.kill}}")
        try:
            with suppress(ValueError):  # some built-in functions have no signature
                inspect.signature(function, follow_wrapped=False, annotation_format=Format.FORWARDREF).bind(0)
        except TypeError:
            raise TypeError("the function must take one argument, the number of the call") from None
        self.result = LoadResult(rate, round(rate * seconds))
        self.events = sorted(events.items())
        self.deadline_s = seconds + timeout
        self._rate, self._warmup_calls = rate, round(rate * warmup)
        self._numbers = iter(range(self._warmup_calls + self.result.requests))
        self._lock = threading.Lock()
        self._begun = 0  # calls after the warm-up
        self._is_closed = False
        self._background: list[tuple[float, Any]] = []  # when an event was due, and a future that it has returned

    def start(self, clock: Callable[[], float]) -> None:
        """Make the first call due now."""
        self._clock, self._zero = clock, clock() - self.due_s(0)

    def due_s(self, number: int) -> float:
        return (number - self._warmup_calls) / self._rate

    def until(self, at_s: float) -> float:
        """Return for how many seconds to wait for a time; 0 if it has come."""
        return max(0.0, at_s - self._now_s())

    def take(self) -> int | None:
        """Return the number of the next call, or None after the last."""
        with self._lock:
            return next(self._numbers, None)

    @contextmanager
    def timing(self, number: int) -> Iterator[None]:
        """Count the call in a ``with`` statement, and catch its exception."""
        index, failure, earlier = number - self._warmup_calls, None, sys.exception()
        if index >= 0:
            with self._lock:
                self._begun += 1
        try:
            yield
        except _WrongFunctionError:
            raise
        except Exception as error:  # noqa: BLE001 - the result reports it
            failure = error
        except BaseException as error:  # the call may be cancelled while it cleans up after a failed assertion
            self._note_failed_call(number, error, earlier)
            raise
        now_s = self._now_s()
        if failure is not None:
            self._note_failed_call(number, failure, earlier)
        with self._lock:
            if index >= 0 and now_s <= self.deadline_s and not self._is_closed:
                self.result._add(index, now_s - self.due_s(number), failure)

    @contextmanager
    def watching_threads(self) -> Iterator[None]:
        """Note each failed assertion that ends a thread, since ``Thread.join`` does not raise it."""
        previous = threading.excepthook

        def hook(ended: threading.ExceptHookArgs) -> None:
            with self._lock:
                if ended.exc_value is not None and not self._is_closed:
                    self.result._note_assertion(ended.exc_value, f"the thread {threading.current_thread().name}", None)
            previous(ended)

        threading.excepthook = hook
        try:
            yield
        finally:
            if threading.excepthook is hook:  # otherwise an overlapping load still needs its own
                threading.excepthook = previous

    def note_event(self, at_s: float, event: Callable[[], object]) -> None:
        """Record that the event for *at_s* begins, under a name such as "n2.kill". A call must begin after it."""
        function = event.func if isinstance(event, partial) else event
        name = getattr(function, "__name__", type(function).__name__)
        owner = getattr(getattr(function, "__self__", None), "name", None)
        name, now_s, requests = f"{owner}.{name}" if owner else name, self._now_s(), self.result.requests
        with self._lock:
            self.result.events.append((now_s, name))
            if self._precedes_a_call(at_s) and (self._begun == requests or now_s > self.deadline_s):
                self.result.problems.append(
                    f"The event {name} was due at {at_s:g} s and began at {now_s:.1f} s, after the last call, so no "
                    "call has tested it. Make the load longer, or the event earlier."
                )

    def note_returned(self, at_s: float, returned: object) -> None:
        """Refuse what an event has left undone. The work of its futures continues beside the load."""
        futures: list[Any] = []
        _refuse_undone("an event", returned, futures)
        self._background += [(at_s, future) for future in futures]

    def check_background(self) -> None:
        """After the load, look at the futures that events have returned. Raise the exception of one that has failed."""
        for at_s, future in self._background:
            if not (is_queued(future) or future.cancelled()):
                _refuse_undone("an event", future, [])
            elif self._precedes_a_call(at_s):
                self.result.problems.append(
                    f"The event at {at_s:g} s has returned a future that was cancelled or never began, so no call has "
                    "tested it. Give its pool more threads, or make the load longer."
                )

    def close(self) -> None:
        """Count the remaining calls as failed. The counts no longer change."""
        with self._lock:
            self._is_closed = True
            result, unsent = self.result, self.result.requests - self._begun
            result.errors += Counter(unsent=unsent, unfinished=result.failed - result.errors.total() - unsent)

    def _precedes_a_call(self, at_s: float) -> bool:
        """Whether a call is due after a time. An event at the very end, such as a ``resume``, only cleans up."""
        return at_s < (self.result.requests - 1) / self._rate

    def _note_failed_call(self, number: int, error: BaseException, earlier: BaseException | None) -> None:
        place = f"call {number}" + (" of the warm-up" if number < self._warmup_calls else "")
        with self._lock:
            self.result._note_assertion(error, place, earlier)

    def _now_s(self) -> float:
        return self._clock() - self._zero


class _Threads:
    """Runs a blocking load. Each thread takes the next call, waits until that is due, and makes it."""

    def __init__(self, function: Callable[[int], object], schedule: _Schedule) -> None:
        self._function, self._schedule = function, schedule
        self._started, self._ended = threading.Event(), threading.Event()
        self._failure: BaseException | None = None

    def run(self, concurrency: int) -> None:
        schedule = self._schedule
        threads = [threading.Thread(target=self._work, daemon=True) for _ in range(concurrency)]  # a call may hang
        try:
            for thread in threads:
                thread.start()
            schedule.start(time.monotonic)
            self._started.set()
            for at_s, event in schedule.events:
                if self._wait_for(at_s):
                    schedule.note_event(at_s, event)
                    schedule.note_returned(at_s, event())
            for thread in threads:
                thread.join(schedule.until(schedule.deadline_s))
        finally:
            self._ended.set()
            self._started.set()
            schedule.close()
        if self._failure is not None:
            raise self._failure

    def _work(self) -> None:
        schedule = self._schedule
        self._started.wait()
        try:
            while (number := schedule.take()) is not None and self._wait_for(schedule.due_s(number)):
                with schedule.timing(number), _failing_if_cancelled(lambda: False):
                    _refuse_undone("the function", self._function(number))
        except BaseException as error:  # noqa: BLE001 - such as that of pytest.fail, which `run` raises again
            self._failure = error
            self._ended.set()

    def _wait_for(self, at_s: float) -> bool:
        """Wait for a time. Return False if the load ends first."""
        return not (self._ended.is_set() or self._ended.wait(self._schedule.until(at_s)))


@contextmanager
def _failing_if_cancelled(is_load_cancelled: Callable[[], bool]) -> Iterator[None]:
    """Make an ordinary error of asyncio's CancelledError, which a call gets if it awaits a cancelled task or future."""
    try:
        yield
    except BaseException as error:
        # A program that has not imported asyncio cannot raise its error, and should not pay for that import.
        asyncio = sys.modules.get("asyncio")
        if asyncio is not None and isinstance(error, asyncio.CancelledError) and not is_load_cancelled():
            raise CancelledError("the call was cancelled, or has awaited something that was") from error
        raise


def _refuse_undone(what: str, returned: object, background: list[Any] | None = None) -> None:
    if (work := undone_work(returned, background)) is not None:
        raise _WrongFunctionError(f"{what} has returned {work}")
