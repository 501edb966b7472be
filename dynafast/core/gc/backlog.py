"""Counts the garbage that should be gone from this node by now, from the expiry index alone."""

from dataclasses import dataclass

from dynafast._ext.clock import from_ms, to_ms
from dynafast._ext.data.record import NEVER
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState

OVERDUE_MS = 15_000  # a page of the index counts as unswept once it has been due for this long
PAUSE_NS = 3_000_000_000  # between two counts,
PAUSE_FACTOR = 4  # plus this many times as long as the last one took


@dataclass(slots=True)
class _Count:
    tombstones: int = 0
    expired: int = 0
    unswept: int = 0
    oldest: int = NEVER  # the timestamp at which the oldest of these became garbage


class Backlog(BackgroundTask):
    """Reads the candidates and the overdue pages of the index every few seconds, some pages at each tick."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._last, self._partial = _Count(), _Count()
        self._after = b""  # the position in the index that the running count has reached
        self._begun_ns = self._next_ns = 0
        self._reaped = 0  # candidates whose record is gone, but which the index lists until their next review

    @property
    def is_counting(self) -> bool:
        """Whether a count is in progress. A review of the candidates would make it wrong."""
        return bool(self._after)

    @property
    def tombstones(self) -> int:
        """How many tombstones are overdue."""
        return max(0, self._last.tombstones - self._reaped)

    @property
    def expired(self) -> int:
        """How many expired values are overdue."""
        return max(0, self._last.expired - max(0, self._reaped - self._last.tombstones))

    @property
    def total(self) -> int:
        """How many records are overdue."""
        return self.tombstones + self.expired + self._last.unswept

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        age_ms = to_ms(max(0, self.cluster.clock.now() - self._last.oldest)) if self.total else 0
        counts = {"tombstones": self.tombstones, "expired": self.expired, "unswept": self._last.unswept}
        return {"garbage": {**counts, "oldest_ms": age_ms}}

    def note_reaped(self, keys: list[bytes]) -> None:
        """GC has deleted these records."""
        if self._last.tombstones or self._last.expired:
            self._reaped += self.cluster.replica.gc.index.count_candidates(keys)

    def note_unlisted(self, count: int) -> None:
        """A review has dropped *count* candidates from the index."""
        tombstones = min(count, self._last.tombstones)
        self._last.tombstones -= tombstones
        self._last.expired = max(0, self._last.expired - (count - tombstones))
        self._reaped = max(0, self._reaped - count)

    def tick(self, now_ns: int) -> None:
        """Count some more pages."""
        if now_ns < self._next_ns:
            return
        after, self._after = self._after, b""  # if the store fails, start again after the pause
        self._next_ns = now_ns + PAUSE_NS
        if not after:
            self._partial, self._begun_ns = _Count(), now_ns
        count, overdue = self._partial, max(0, self.cluster.clock.now() - from_ms(OVERDUE_MS))
        self._after, tombstones, expired, unswept, oldest = self.cluster.replica.gc.index.count(after, overdue)
        count.tombstones += tombstones
        count.expired += expired
        count.unswept += unswept
        count.oldest = min(count.oldest, oldest)
        if self._after:
            self._next_ns = now_ns
            self.tick_by(now_ns)
        else:
            self._last, self._reaped = count, min(self._reaped, count.tombstones + count.expired)
            self._next_ns += PAUSE_FACTOR * (now_ns - self._begun_ns)
