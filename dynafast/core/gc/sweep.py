"""Finds expired values and other garbage in the expiry index, and drops the values that GC cannot take in time.

No node deletes a record by itself. An expired value has replaced older ones, which a node beyond a network partition
may still have, and may even extend. So its record waits for the agreement of all members, as a tombstone does.

Its bytes do not wait, since values with a TTL expire in great numbers, and also while a member is away. Each node
replaces them by a small *marker*, which keeps the version's dot, rank and digest. If a touch turns out to have extended
the value elsewhere, a merge brings it back.

This rests on clocks. Nodes tell each other their timestamps in heartbeats and when they connect, and follow the one
that is ahead. MARGIN_MS covers the time that a timestamp takes to reach a peer.

May not: drop a value that a client could still see anywhere.
"""

from contextlib import suppress
from functools import partial

from dynafast._ext.clock import from_ms
from dynafast._ext.data.gc import STEP_COST
from dynafast._ext.request.triage import Triage
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.heartbeats import LOOK_NS, PING_NS, stretch_ns
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc import epochs
from dynafast.core.gc.atomic_expiry import AtomicExpiry
from dynafast.core.gc.backlog import Backlog
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.by_page import PageCollection
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.health.failure_detector import HOPELESS_NS
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.errors import StoreError
from dynafast.protocol import Op

MARGIN_MS = 6_000  # how long a peer in a small cluster may take to hear this node's time
REVIEW_NS = 10_000_000_000  # between two passes through the candidates,
CANDIDATE_NS = 100_000  # plus this for each of them, so that a mass deletion is not read again and again,
REVIEW_MAX_NS = 600_000_000_000  # but no more than this
WARNING_NS = 10_000_000_000  # between two warnings of lowered ranks

assert MARGIN_MS * 1_000_000 > PING_NS + HOPELESS_NS + 2 * LOOK_NS, (
    "Before a value is dropped, every peer must have heard this node's time, or have closed its connection."
)


class Sweep(BackgroundTask):
    """Reads the pages of the index whose time has come, and now and then those with candidates for GC.

    Every replica keeps a tombstone in its index until it is collected, since any of them may come to lead.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._expiry, self._collection = runner.component(AtomicExpiry), runner.component(PageCollection)
        self._backlog, self._timekeeper = runner.component(Backlog), runner.component(Timekeeper)
        self._triage = Triage(
            runner.requests,
            expired=self._expiry.queue,
            garbage=self._collection.queue,
            takes_values=self._collection.takes_values,
            trim=runner.component(KeyCollection).add,
            unverified=self._timekeeper.unverified,
        )
        self._offer, self._admission = self._triage.offer, runner.admission
        self._steps, self._sizer = runner.component(PageSteps), runner.admission.sizer(STEP_COST)
        self._has_restarted = cluster.store.boot > 1  # until the first step
        self._has_swept = False  # whether the last step has found due items
        self._waiting = False  # whether the next step waits for a gap, or for its records
        self._prefetched: set[bytes] = set()  # the keys of the last step on a slow disk
        self._after: bytes | None = b""  # how far the pass through the candidates has come; None: there is none
        self._again = False  # whether seats have moved since the last pass began
        self._reviewed_ns = 0  # when the last pass ended
        self._was_blocked = False  # whether GC has had to wait for a member since the last pass began
        self._lowered = self._warned_ns = 0  # `Replica.lowered` at the last warning, and when that was

    def changed(self, partitions: set[int]) -> None:
        """Review the candidates soon, since this node may lead their collection now."""
        self._again = self._again or bool(partitions)

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        return {"expired": self.cluster.replica.expired}

    @property
    def deferred_until(self) -> int:
        """The timestamp by which the sweep looks again at every expired value that it has left to GC."""
        return self._triage.deferred_until

    def hurry(self, *, is_erasing: bool) -> None:
        """Say whether a compaction waits. Meanwhile the sweep drops ordinary values itself, as soon as they expire."""
        self._triage.is_erasing = is_erasing

    def tick(self, now_ns: int) -> None:
        """Read some more pages. Also warn if a write has lowered the rank of its key: only GC may forget a rank."""
        if (lowered := self.cluster.replica.lowered) > self._lowered and now_ns >= self._warned_ns + WARNING_NS:
            self.runner.trace("rank.lowered", writes=lowered - self._lowered)
            self._lowered, self._warned_ns = lowered, now_ns
        if self._waiting:
            return
        if self._admission.waiting:
            self._waiting = True
            self._admission.collect(self._resume)
        else:  # usually nothing is due, which is not worth a slice
            self._step()

    def _step(self, *, prefetched: bool = False) -> None:
        self._waiting = False
        now = self._timekeeper.expired_by(MARGIN_MS + stretch_ns(len(self.cluster.view.peers)) // 1_000_000)
        if now is None or (self.cluster.store.is_slow and not prefetched and self._prefetch(now)):
            return
        self._triage.rest_ms = self.runner.rest_ms
        if self._has_restarted:  # what the last start has left to GC is not known
            self._triage.deferred_until = now + from_ms(self.runner.rest_ms) + self._triage.value_grace()
            self._has_restarted = False
        self._expiry.queue.page_keys = self._steps.page_keys(Op.GC_PROMISE, Op.GC_ACCEPT)
        self._collection.queue.page_keys = self._steps.page_keys(Op.GC_VERIFY, Op.GC_REAP)
        try:
            self._waiting = self._read_pages(now)
        finally:
            if self._waiting:
                self._admission.collect(self._resume)
            else:
                self._expiry.seal()
                self._collection.seal()

    def _read_pages(self, now: int) -> bool:
        """Read some items that are due, and a page of candidates. Return whether more are to come."""
        if self._expiry.is_behind or self._collection.has_enough_values:
            return False
        swept = self._sweep(now)
        return self._review(now) or swept

    def _sweep(self, now: int) -> bool:
        """Look at the next due items, and return whether there were any. Most ticks find none, and are not timed."""
        replica, read, is_timed = self.cluster.replica, self.cluster.replica.records_read, self._has_swept
        if is_timed:
            self._sizer.begin()
        self._has_swept = replica.gc.sweep(now, self._offer, self._sizer.size)
        if is_timed:
            self._sizer.end(replica.records_read - read)
        return self._has_swept

    def _resume(self, *, prefetched: bool = False) -> None:
        with suppress(StoreError):  # the next tick meets the error again, and reports it
            self._step(prefetched=prefetched)

    def _prefetch(self, now: int) -> bool:
        """Have threads load the records of the next step, and then take it. Return False if none need loading."""
        gc, after = self.cluster.replica.gc, self._review_position()
        keys = gc.keys_to_sweep(now) + ([] if after is None else gc.keys_to_review(after))
        wanted = [key for key in keys if key not in self._prefetched]  # a page may take several steps
        self._prefetched = set(keys)
        if wanted:
            self._waiting = True
            self.runner.prefetch(wanted, partial(self._admission.collect, partial(self._resume, prefetched=True)))
        return self._waiting

    def _review_position(self) -> bytes | None:
        """Return where the pass through the candidates continues, and begin a pass if one is due.

        Return None if no pass is due, or if it must wait for `PageCollection` or `Backlog`.
        """
        if self._after is None:
            if not (self._again or self._is_review_due()):
                return None
            self._after, self._again, self._was_blocked = b"", False, False
        return None if self._collection.is_behind or self._backlog.is_counting else self._after

    def _is_review_due(self) -> bool:
        """Whether to begin a pass through the candidates.

        While a member is away, no tombstone can be collected, so a pass helps only expired values. Once the member is
        back, the tombstones need a pass.
        """
        waited_ns = self.runner.now_ns - self._reviewed_ns
        if not REVIEW_NS <= waited_ns < REVIEW_MAX_NS:
            return waited_ns >= REVIEW_MAX_NS
        has_paused = waited_ns >= REVIEW_NS + self._backlog.total * CANDIDATE_NS
        if epochs.obstacle(self) is None:
            return has_paused or self._was_blocked
        self._was_blocked = True
        return has_paused and self._backlog.expired > 0

    def _review(self, now: int) -> bool:
        """Offer the next page of candidates, if that is of any use now. Return whether more are to come."""
        after = self._review_position()
        if after is None:
            return False
        self._after = self.cluster.replica.gc.review(after, now, self._offer, self._backlog.note_unlisted)
        self._reviewed_ns = self.runner.now_ns
        return self._after is not None
