"""Deletes the records that have expired, and finds those that garbage collection may delete, from the expiry index.

Values with a TTL expire in great numbers, and also while a member is away. So they go without an agreement. A record
knows when everything that it has ever held has expired (`Record.last`). Each node then deletes the record by itself. A
copy that is still in flight has expired too, wherever it arrives, and is not merged (`Replica.is_over`).

This rests on clocks. Nodes tell each other their timestamps in heartbeats and when they connect, and follow the one
that is ahead. MARGIN_MS covers the time until a peer has heard it.

May not: delete anything that a client could still see anywhere. The simulator has an injected bug for each safeguard:
`ends-apart`, `ended-put`, `end-of-newest` and `endless-context`.
"""

from contextlib import suppress
from functools import partial

from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.members.timekeeper import Timekeeper
from dynafast.core.repair.tombstones import TombstoneCollection
from dynafast.errors import StoreError

MARGIN_MS = 6_000  # longer than a connection lasts whose other end is silent
STEPS_MAX = 8  # pages of the index per tick, with requests in between
REVIEW_NS = 10_000_000_000  # between two passes through the candidates,
FOREIGN_NS = 500_000  # plus this for each that another node must collect, which takes about so long,
REVIEW_MAX_NS = 600_000_000_000  # but no more than this


class Sweep(BackgroundTask):
    """Reads the pages of the index whose time has come, and now and then those with candidates for GC.

    Every replica keeps a tombstone among its candidates until it is collected, since any of them may come to lead.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._steps = 0  # left in this tick
        self._waiting = False  # whether the next step waits for a gap, or for its records
        self._prefetched: set[bytes] = set()  # the keys of the last step on a slow disk
        self._after: bytes | None = b""  # how far the pass through the candidates has come; None: there is none
        self._again = False  # whether seats have moved since it began
        self._review_ns = 0  # when the next pass begins

    def changed(self, partitions: set[int]) -> None:
        """Review the candidates soon, since this node may lead their collection now."""
        self._again = self._again or bool(partitions)

    def figures(self) -> dict[str, object]:
        """See `BackgroundTask`."""
        return {"expired": self.cluster.replica.gc.expired}

    def tick(self, _now_ns: int) -> None:
        """Read some more pages."""
        self._steps = STEPS_MAX
        if not self._waiting:
            self._step()

    def _step(self, *, prefetched: bool = False) -> None:
        self._waiting = False
        now = self.runner.task(Timekeeper).expired_by(MARGIN_MS)
        if now is None:
            return
        tombstones = self.runner.task(TombstoneCollection)
        if self.cluster.store.is_slow and not prefetched and self._prefetch(now, tombstones):
            return
        self._steps -= 1
        swept = self.cluster.replica.gc.sweep(now, tombstones.offer)
        reviewed = self._review(now, tombstones)
        if (swept or reviewed) and self._steps:
            self._waiting = True
            self.runner.requests.after_gap(self._resume)  # not throttled: expiry must keep up with writers

    def _resume(self) -> None:
        with suppress(StoreError):  # the next tick meets the error again, and reports it
            self.runner.admission.charge(self._step)

    def _prefetch(self, now: int, tombstones: TombstoneCollection) -> bool:
        """Have threads load the records of the next step, and take that step afterwards. False: it needs none."""
        gc, after = self.cluster.replica.gc, self._review_position(tombstones)
        keys = gc.keys_to_sweep(now) + ([] if after is None else gc.keys_to_review(after))
        wanted = [key for key in keys if key not in self._prefetched]  # a page may take several steps
        self._prefetched = set(keys)
        if wanted:
            self._waiting = True
            self.runner.prefetch(wanted, partial(self._step, prefetched=True))
        return self._waiting

    def _review_position(self, tombstones: TombstoneCollection) -> bytes | None:
        """Begin a pass through the candidates if one is due. Return where it continues; None: that is of no use now."""
        if self._after is None:
            if not self._again and (self.runner.now_ns < self._review_ns or tombstones.blocked):
                return None
            self._after, self._again, tombstones.foreign = b"", False, 0
        return None if tombstones.full else self._after

    def _review(self, now: int, tombstones: TombstoneCollection) -> bool:
        """Offer the next page of candidates, if that is of any use now. Return whether more are to come."""
        after = self._review_position(tombstones)
        if after is None:
            return False
        self._after = self.cluster.replica.gc.review(after, now, tombstones.offer)
        self._review_ns = self.runner.now_ns + min(REVIEW_MAX_NS, REVIEW_NS + tombstones.foreign * FOREIGN_NS)
        return self._after is not None
