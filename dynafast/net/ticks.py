"""Runs the ticks of a node, on trio. `dynafast.shell.tick_schedule` decides how far apart they are.

A trio timer that fires costs more than the tick itself. So while there is traffic, the task that serves the sockets
runs each tick when it is due, and the timer is off.
"""

import math
from collections.abc import Callable

import trio

from dynafast.shell.tick_schedule import TICK_NS, TickSchedule


class Ticks:
    """Calls *tick*, which returns the nanoseconds until its next call, or None after the last.

    Other tasks poll at the ticks too, so that they do not wake an idle process.
    """

    def __init__(self, schedule: TickSchedule, tick: Callable[[], int | None]) -> None:
        self._schedule = schedule
        self._tick = tick
        self._timer = trio.CancelScope()
        self._due = math.inf  # on trio's clock; infinite unless `run` is running
        self._is_polled = False  # see `rely_on_polling`
        self._now = trio.current_time
        self._polls: dict[trio.Event, Callable[[], object]] = {}

    async def run(self) -> None:
        """Tick until the last one."""
        self._now = trio.lowlevel.current_clock().current_time  # which takes one call, not three
        self._due = self._now()
        try:
            while self._due < math.inf:
                with trio.CancelScope(deadline=self._deadline()) as self._timer:
                    await trio.sleep_forever()
                self.tick_if_due()
        finally:
            self._due = math.inf

    def tick_if_due(self) -> int:
        """Return the nanoseconds until the next tick, but no more than lie between two ticks of a busy node."""
        if (left_s := self._due - self._now()) > 0:
            return int(min(TICK_NS, 1e9 * left_s))
        wait_ns = self._tick()
        for event in [event for event, condition in self._polls.items() if condition()]:
            event.set()
        if wait_ns is None:
            self._due = math.inf
            self._timer.cancel()
        else:
            self._set_due(self._now() + wait_ns / 1e9)
        return TICK_NS

    def rely_on_polling(self, *, wanted: bool) -> None:
        """Say whether the caller calls `tick_if_due` in time for each tick from now on, so that no timer is needed."""
        if wanted != self._is_polled:
            self._is_polled = wanted
            if self._due < math.inf:
                self._timer.deadline = self._deadline()

    def _deadline(self) -> float:
        return math.inf if self._is_polled else self._due

    def _set_due(self, due: float) -> None:
        self._due = due
        if not self._is_polled:
            self._timer.deadline = due

    def notice(self) -> None:
        """End a long wait if the events that the node has just handled need ticks."""
        if self._schedule.is_asleep:
            self._bring_forward(self._schedule.wait_ns())

    def _bring_forward(self, wait_ns: int) -> None:
        if (due := self._now() + wait_ns / 1e9) < self._due < math.inf:
            self._set_due(due)

    async def after(self, seconds: float) -> None:
        """Wait for the first tick after so many seconds."""
        due = self._now() + seconds
        await self.until(lambda: self._now() >= due)

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for the first tick after which *condition* holds."""
        event = trio.Event()
        self._polls[event] = condition
        try:
            await event.wait()
        finally:
            del self._polls[event]
