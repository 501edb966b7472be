"""Counts the requests that this node has refused as ``overloaded`` in the last minute, and tells why.

The coordinator counts refusals since the node's start. This module samples that counter, so that ``status`` stops
warning a minute after the last refusal.
"""

from collections import deque
from typing import NamedTuple

from dynafast.text.wording import OVERLOAD_WARNING

SAMPLE_NS = 1_000_000_000
WINDOW_NS = 60_000_000_000

# These have no numbers, so that `status` prints one line for all workers of a host.
TOO_MUCH_WORK = (
    f"{OVERLOAD_WARNING}, because clients sent more than it could serve in time. Find the busiest clients with "
    "dynafast top and slow them down, or add nodes"
)
DISK_BEHIND = (
    f"{OVERLOAD_WARNING}, while its disk was behind with compaction. Slow down bulk writes, use a faster disk, or add "
    "nodes"
)


class _Sample(NamedTuple):
    at_ns: int
    refused: int  # since the sample before
    is_disk_behind: bool


class RecentRefusals:
    """The refusals of the last minute.

    Attributes:
        due_ns: when `sample` should be called next.
    """

    def __init__(self) -> None:
        self.due_ns = 0
        self._total = 0
        self._samples: deque[_Sample] = deque()  # only those with refusals

    def sample(self, now_ns: int, total: int, *, is_disk_behind: bool) -> None:
        """Note that the node has refused *total* requests since its start."""
        self.due_ns = now_ns + SAMPLE_NS
        if total > self._total:
            self._samples.append(_Sample(now_ns, total - self._total, is_disk_behind))
        self._total = total
        while self._samples and now_ns - self._samples[0].at_ns >= WINDOW_NS:
            self._samples.popleft()

    def warnings(self) -> list[str]:
        """Return a warning with the cause of most refusals, or nothing if there were none."""
        if not self._samples:
            return []
        for_disk = sum(sample.refused for sample in self._samples if sample.is_disk_behind)
        return [DISK_BEHIND if 2 * for_disk > self._count() else TOO_MUCH_WORK]

    def metrics(self, now_ns: int) -> dict[str, int | None]:
        """Return the number of refusals, and how long ago the last one was noted."""
        age_s = (now_ns - self._samples[-1].at_ns) // 1_000_000_000 if self._samples else None
        return {"count": self._count(), "age_s": age_s}

    def _count(self) -> int:
        return sum(sample.refused for sample in self._samples)
