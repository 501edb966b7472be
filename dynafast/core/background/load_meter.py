"""Measures how much of the event loop requests take, and when they make the node *busy*.

A node is busy while its requests leave no idle time, and cause delays: its ticks are late, or it is *saturated*, which
means that further requests wait to be admitted. Time that the event loop spends waiting for a core is not idle. A node
that is frozen, swapping or hardly given a core has such delays too, but spends little CPU time, so it is not busy.
"""

from collections.abc import Callable

WINDOW_NS = 100_000_000
HEADROOM = 1.5  # times the CPU time that requests use is kept for them, so that their load can grow
BUSY_GAP_NS = 50_000_000  # between two ticks of a busy node
BUSY_CPU = 0.1  # the part of a core that its requests get at least, however long they wait for it


class LoadMeter:
    """The load of one event loop. *starved_ns* returns for how long it has been ready to run without getting a core.

    Attributes:
        spare: the part of the time that requests have recently left, after their headroom.
        busy_ns: for how long the node has been busy since its start.
    """

    def __init__(self, now_ns: int, cpu_ns: int, starved_ns: Callable[[], int]) -> None:
        self._starved_ns = starved_ns
        self._mark = (now_ns, cpu_ns, starved_ns())
        self._ticked_ns, self._has_delay = now_ns, False
        self.spare = 0.0
        self.busy_ns = 0

    def tick(self, now_ns: int, cpu_ns: int, *, is_saturated: bool = False) -> bool:
        """Take the CPU time of everything but background work. Return whether a window has ended."""
        if is_saturated or now_ns - self._ticked_ns >= BUSY_GAP_NS:
            self._has_delay = True
        self._ticked_ns = now_ns
        since_ns, cpu_before_ns, starved_before_ns = self._mark
        window_ns = now_ns - since_ns
        if window_ns < WINDOW_NS:
            return False
        starved_ns = self._starved_ns()
        running = (cpu_ns - cpu_before_ns) / window_ns
        starving = max(0, starved_ns - starved_before_ns) / window_ns
        self.spare = max(0.0, 1 - HEADROOM * running)
        if self._has_delay and HEADROOM * (running + starving) >= 1 and running >= BUSY_CPU:
            self.busy_ns += window_ns
        self._mark, self._has_delay = (now_ns, cpu_ns, starved_ns), False
        return True
