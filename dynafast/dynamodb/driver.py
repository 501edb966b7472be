"""Runs the steps of operations against a cluster, on asyncio.

An operation has no task: see `Run`. The client sends all steps of one turn of the event loop together.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from random import Random
from typing import Any

import structlog

from dynafast import AsyncClient, ChangePage
from dynafast.client.streams import Streams
from dynafast.dynamodb.items import times
from dynafast.dynamodb.scheduler import Done, Run, Scheduler
from dynafast.dynamodb.steps import Context, Follow, Operation
from dynafast.system.monotonic import monotonic_s

_tasks: set[asyncio.Future[Any]] = set()  # the event loop does not keep a task alive

log = structlog.get_logger("dynafast")


def _call_later(seconds: float, callback: Callable[..., object], *arguments: object) -> asyncio.Handle:
    loop = asyncio.get_running_loop()
    return loop.call_later(seconds, callback, *arguments) if seconds else loop.call_soon(callback, *arguments)


def start_task(work: Awaitable[Any], done: Done) -> asyncio.Future[Any]:
    """Await *work* in a task, and report to *done* unless the task is cancelled."""

    def report(task: asyncio.Future[Any]) -> None:
        _tasks.discard(task)
        if not task.cancelled():
            done(None if task.exception() else task.result(), task.exception())

    task = asyncio.ensure_future(work)
    _tasks.add(task)
    task.add_done_callback(report)
    return task


class Driver(Scheduler):
    """Runs operations with the rights of one client.

    Args:
        client: an open client.
        background: see `Scheduler`.
    """

    def __init__(self, client: AsyncClient, background: set[Run] | None = None) -> None:
        super().__init__(Streams.of(client).start, self._start_following, _call_later, background)
        self._client = client
        self._time = lambda: times.present(client.cluster_time(), time.time)
        self._tables: dict[str, Any] = {}
        self._renewals: dict[str, Any] = {}
        self._random = Random()  # noqa: S311 - for ids and pauses, which are no secrets

    def context(self) -> Context:
        """Return the context for one operation."""
        return Context(
            self._time, monotonic_s, self._random, self._tables, renewals=self._renewals, cpu_time=time.thread_time
        )

    async def run[T](self, operation: Operation[T]) -> T:
        """Run an operation to its end. Cancelling leaves the data as the death of the gateway would."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def done(result: T, error: BaseException | None) -> None:
            if not future.cancelled():
                future.set_result(result) if error is None else future.set_exception(error)

        run = Run(self, operation)
        try:
            run.start(done)
            return await future
        finally:
            run.cancel()

    def report_bug(self, error: BaseException) -> None:
        """See `Scheduler`."""
        log.error("gateway.failed", exc_info=error)

    def _start_following(self, step: Follow, done: Done) -> asyncio.Future[Any]:
        return start_task(self._follow(step), done)

    async def _follow(self, step: Follow) -> ChangePage:
        step.consumer = step.consumer or self._client.change_pages(step.prefix, cursor=step.cursor)
        page: ChangePage = await anext(step.consumer)
        return page
