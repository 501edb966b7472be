"""The waits between the ticks of a node, on trio. `dynafast.shell.sleeping` decides how long they are."""

from collections.abc import Callable

import trio

from dynafast.shell.sleeping import TICK_NS, Sleep


class Ticks:
    """Waits for the next tick. Other tasks poll at the ticks too, so that they do not wake an idle process."""

    def __init__(self, sleep: Sleep) -> None:
        self._sleep = sleep
        self._wait = trio.CancelScope()
        self._polls: dict[trio.Event, Callable[[], object]] = {}

    async def wait(self, ns: int) -> None:
        """End a tick, and wait *ns* nanoseconds for the next one, or less after `wake`."""
        for event in [event for event, condition in self._polls.items() if condition()]:
            event.set()
        with trio.move_on_after(ns / 1e9) as self._wait:
            await trio.sleep_forever()

    def notice(self) -> None:
        """End a long wait if the events that the node has just handled need ticks."""
        if self._sleep.is_asleep and self._sleep.is_disturbed:
            self.wake()
        elif self._sleep.may_tick_early:
            self._wait.cancel()

    def wake(self) -> None:
        """Have the next tick come as soon as on a busy node."""
        self._wait.deadline = min(self._wait.deadline, trio.current_time() + TICK_NS / 1e9)

    async def after(self, seconds: float) -> None:
        """Wait for the first tick after so many seconds."""
        due = trio.current_time() + seconds
        await self.until(lambda: trio.current_time() >= due)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for the first tick after which *condition* holds."""
        event = trio.Event()
        self._polls[event] = condition
        try:
            await event.wait()
        finally:
            del self._polls[event]
