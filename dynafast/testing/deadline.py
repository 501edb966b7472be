"""The deadline of a wait for a test cluster, which moves while the cluster's start or a join makes progress."""

import re
import time
from pathlib import Path

PERIODS_MAX_COUNT = 10

# A node that merely retries, or is stuck, logs none of these events.
_PROGRESS = re.compile(
    rb" event=(?:store\.opened|worker\.ready|join\.admitted|member\.changed|seats\.given|seats\.taken)\b"
)


class Deadline:
    """Ends after the first period in which no node logs progress, and after `PERIODS_MAX_COUNT` periods at the latest.

    Args:
        directory: that of the cluster. It has a subdirectory with a log for each node.
        period_s: the length of a period.
    """

    def __init__(self, directory: Path, period_s: float) -> None:
        self._directory = directory
        self._period_s = period_s
        self._periods = 1
        self._steps = self._count_steps()
        self._end_s = time.monotonic() + period_s

    def __str__(self) -> str:
        return f"within {self._periods * self._period_s:.0f} s"

    def left_s(self) -> float:
        """Return the seconds until the present period ends, or 0 if the wait is over."""
        if time.monotonic() >= self._end_s and self._periods < PERIODS_MAX_COUNT:
            steps = self._count_steps()
            if steps > self._steps:
                self._steps = steps
                self._periods += 1
                self._end_s = time.monotonic() + self._period_s
        return max(0.0, self._end_s - time.monotonic())

    def _count_steps(self) -> int:
        return sum(len(_PROGRESS.findall(log.read_bytes())) for log in self._directory.glob("*/log"))
