"""Lets the lock of a blocking client cover a coroutine."""

from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from functools import partial

import anyio

from dynafast._ext.client.core import Core
from dynafast.client.calls import Call, CallSteps
from dynafast.client.transports import Transport


class TaskTransport:
    """Lets a task use the transport of a blocking client.

    Its requests block the event loop, as all of that client's do. Its pauses do not, so that a task which waits for a
    lock lets the holder finish.
    """

    def __init__(self, blocking: Transport) -> None:
        self._blocking = blocking

    @property
    def _core(self) -> Core:
        return self._blocking._core

    async def run[T](self, begin: Callable[[Call], CallSteps[T]], *, size: int = 0) -> T:
        """See `Transport`."""
        return self._blocking.run(begin, size=size)

    async def run_last(self, begin: Callable[[Call], CallSteps[object]]) -> None:
        """See `Transport`."""
        self._blocking.run_last(begin)

    def needed(self) -> AbstractContextManager[None]:
        """See `Transport`."""
        return self._blocking.needed()

    async def sleep(self, seconds: float) -> None:
        """See `Transport`."""
        await anyio.sleep(seconds)

    def repeating(self, pause_s: float, step: Callable[[], Awaitable[float | None]]) -> AbstractContextManager[None]:
        """See `Transport`."""
        return self._blocking.repeating(pause_s, partial(_without_loop, step))


def _without_loop[T](step: Callable[[], Awaitable[T]]) -> T:
    """Run a coroutine that awaits only `TaskTransport.run`, and so is never suspended."""
    try:
        step().__await__().send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    raise AssertionError("a renewal has waited for an event loop")
