"""Runs the ticks of a node, on trio. `dynafast.shell.sleeping` decides how far apart they are.

A trio timer that fires costs more than the tick itself. So while there is traffic, the task that serves the sockets
runs each tick when it is due, and the timer is only moved.
"""

import math
from collections.abc import Callable

import trio

from dynafast.shell.sleeping import TICK_NS, Sleep


class Ticks:
    """Calls *tick*, which returns the nanoseconds until its next call, or None after the last.

    Other tasks poll at the ticks too, so that they do not wake an idle process.
    """

    def __init__(self, sleep: Sleep, tick: Callable[[], int | None]) -> None:
        self._sleep, self._tick = sleep, tick
        self._timer = trio.CancelScope()
        self._due = math.inf  # on trio's clock; infinite unless `run` is running
        self._polls: dict[trio.Event, Callable[[], object]] = {}

    async def run(self) -> None:
        """Tick until the last one."""
        self._due = trio.current_time()
        try:
            while self._due < math.inf:
                with trio.CancelScope(deadline=self._due) as self._timer:
                    await trio.sleep_forever()
                self.tick_if_due()
        finally:
            self._due = math.inf

    def tick_if_due(self) -> int:
        """Return the nanoseconds until the next tick, but no more than lie between two ticks of a busy node."""
        if (left_s := self._due - trio.current_time()) > 0:
            return int(min(TICK_NS, 1e9 * left_s))
        wait_ns = self._tick()
        for event in [event for event, condition in self._polls.items() if condition()]:
            event.set()
        if wait_ns is None:
            self._due = math.inf
            self._timer.cancel()
        else:
            self._due = self._timer.deadline = trio.current_time() + wait_ns / 1e9
        return TICK_NS

    def notice(self) -> None:
        """End a long wait if the events that the node has just handled need ticks."""
        if self._sleep.is_asleep and self._sleep.is_disturbed:
            self.wake()
        elif self._sleep.may_tick_early:
            self._bring_forward(0)

    def wake(self) -> None:
        """Have the next tick come as soon as on a busy node."""
        self._bring_forward(TICK_NS)

    def _bring_forward(self, wait_ns: int) -> None:
        if (due := trio.current_time() + wait_ns / 1e9) < self._due < math.inf:
            self._due = self._timer.deadline = due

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
