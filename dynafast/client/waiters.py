"""How a call of the asynchronous client sleeps until its response has arrived."""

import asyncio

import anyio

from dynafast._ext.client.limiter import Slot


class Waiter(Slot):
    """Lets the task of one call sleep and be woken, on any of anyio's backends."""

    _event: anyio.Event | None = None

    async def wait(self, seconds: float | None = None) -> None:
        """Return after the next `wake`, or after so many *seconds*."""
        self._event = anyio.Event()
        with anyio.move_on_after(seconds):
            await self._event.wait()

    def wake(self) -> None:
        """Wake the task if it waits."""
        if self._event is not None:
            self._event.set()

    async def checkpoint(self) -> None:
        """Let other tasks run."""
        await anyio.lowlevel.checkpoint()


class AsyncioWaiter(Waiter):
    """A `Waiter` on asyncio's own futures and timers, which cost a fraction of anyio's events and cancel scopes."""

    _future: "asyncio.Future[None] | None" = None

    async def wait(self, seconds: float | None = None) -> None:
        """See `Waiter`."""
        loop = asyncio.get_running_loop()
        self._future = loop.create_future()
        timer = None if seconds is None else loop.call_later(seconds, self.wake)
        try:
            await self._future
        finally:
            if timer is not None:
                timer.cancel()

    def wake(self) -> None:
        """See `Waiter`."""
        if self._future is not None and not self._future.done():
            self._future.set_result(None)

    async def checkpoint(self) -> None:
        """See `Waiter`."""
        await asyncio.sleep(0)


def waiter_class() -> type[Waiter]:
    """Return the kind of waiter for the event loop that runs the current task."""
    return AsyncioWaiter if anyio.get_cancelled_exc_class() is asyncio.CancelledError else Waiter
