"""Runs operations of the DynamoDB gateway as jobs, so that copies handle tables with the client that they have.

Operations that run together advance in waves: the next step of each goes out in one call.

May not: touch a socket, a clock or a random source; wait.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from dynafast._ext.client.exchange import Batch, Exchange
from dynafast._ext.clock import to_seconds
from dynafast.client.calls import Call, CallSteps
from dynafast.client.feed import ChangePage
from dynafast.client.feed.consumer import Consumer
from dynafast.copies.jobs import Begin, Job, of_target, sleep, target_core
from dynafast.dynamodb.scheduler import Done, Run, Scheduler
from dynafast.dynamodb.steps import Context, Follow, Operation
from dynafast.errors import DynafastError


def new_context() -> Job[Context]:
    """Return the context for operations on the target."""
    core = yield from target_core()
    return Context(lambda: to_seconds(core.time), core.clock, core.random)


def perform[T](operation: Operation[T]) -> Job[T]:
    """Run an operation on the target. It cannot start others in the background."""
    wave = _Wave()
    outcomes: list[tuple[T, BaseException | None]] = []
    run = Run(Scheduler(wave.start_call, wave.start_following, wave.call_later), operation)
    try:
        run.start(lambda result, error: outcomes.append((result, error)))
        while not outcomes:
            yield from wave.advance()
    finally:
        run.cancel()
    [(result, error)] = outcomes
    if error is not None:
        raise error
    return result


class _Wave:
    """Collects the calls and pauses that a run waits for. `Scheduler` describes the first three methods."""

    def __init__(self) -> None:
        self._calls: list[tuple[Begin[Any], Done]] = []
        self._timers: list[tuple[float, Callable[[], object]]] = []

    def start_call(self, begin: Begin[Any], done: Done, _size: int = 0) -> None:
        self._calls.append((begin, done))

    def start_following(self, step: Follow, done: Done) -> None:
        self.start_call(partial(next_page, step), done)

    def call_later(self, seconds: float, callback: Callable[..., object], *arguments: object) -> None:
        self._timers.append((seconds, partial(callback, *arguments)))

    def advance(self) -> Job[None]:
        """Wait for everything collected so far. The callbacks collect the next wave."""
        calls, self._calls = self._calls, []
        timers, self._timers = self._timers, []
        outcomes = yield from of_target(partial(_call_all, [begin for begin, _ in calls]))
        if timers:
            yield from sleep(max(seconds for seconds, _ in timers))
        for (_, done), outcome in zip(calls, outcomes, strict=True):
            if isinstance(outcome, DynafastError):
                done(None, outcome)
            else:
                done(outcome, None)
        for _, callback in timers:
            callback()


def next_page(step: Follow, call: Call, timeout_s: float | None = None) -> CallSteps[ChangePage]:
    """Read the next page of a `Follow`. It fails after *timeout_s* without progress; None: the client's timeout."""
    consumer: Consumer = step.consumer or Consumer(
        step.prefix, step.cursor, existing=False, timeout=timeout_s or call._core.timeout_s
    )
    step.consumer = consumer
    return consumer.page(call)


def _call_all(begins: list[Begin[Any]], call: Call) -> CallSteps[list[Any]]:
    """Return the result or the error of each call. Single requests go out together, and longer calls follow in turn."""
    outcomes: dict[int, Any] = {}
    single: dict[int, Exchange[Any]] = {}
    longer: dict[int, CallSteps[Any]] = {}
    call._renew_limit(None)
    for number, begin in enumerate(begins):
        try:
            steps = begin(call)
        except DynafastError as error:
            outcomes[number] = error
            continue
        if isinstance(steps, Exchange):
            single[number] = steps
        else:
            longer[number] = steps
    responses = yield from Batch(call._core, list(single.values()))
    outcomes.update(zip(single, responses, strict=True))
    for number, steps in longer.items():
        call._renew_limit(None)
        try:
            outcomes[number] = yield from steps
        except DynafastError as error:
            outcomes[number] = error
    return [outcomes[number] for number in range(len(begins))]
