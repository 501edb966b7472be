"""Measures how fast a total grows."""

from collections import deque

WINDOW_NS = 10_000_000_000
STEP_NS = 500_000_000


class Meter:
    """A total, and its rate over the last `WINDOW_NS`, or since it began to grow."""

    def __init__(self) -> None:
        self.total = 0.0
        self._marks: deque[tuple[int, float]] = deque()  # (time, the total before it)

    def add(self, amount: float, now_ns: int) -> None:
        """Add *amount* to the total."""
        self._expire(now_ns)
        if not self._marks or now_ns - self._marks[-1][0] >= STEP_NS:
            self._marks.append((now_ns, self.total))
        self.total += amount

    def rate(self, now_ns: int) -> float:
        """Return the recent growth per second."""
        self._expire(now_ns)
        if not self._marks:
            return 0.0
        since_ns, before = self._marks[0]
        return (self.total - before) * 1e9 / max(now_ns - since_ns, STEP_NS)

    def _expire(self, now_ns: int) -> None:
        while self._marks and now_ns - self._marks[0][0] > WINDOW_NS:
            self._marks.popleft()
