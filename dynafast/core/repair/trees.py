"""Maintains the Merkle trees of the partitions that this node keeps: builds, cuts, checkpoints and scrubs them."""

from contextlib import suppress

from dynafast._ext.clock import from_ms
from dynafast.core.background.chore import Chore
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.interface import Batch, Family

JOURNAL_BYTES_PER_TREE = 2048  # a checkpoint begins once the journal is as large as all trees together
CHECKPOINT_TREES = 32  # per tick
KEYS_NS = 120_000_000_000  # a checkpoint also begins once the journal has held users' keys this long, to erase them
SCRUB_PERIOD_MS = 7 * 86_400_000  # one pass through all partitions
SCRUB_RECORDS = 64  # per tick: enough for some 2 billion records a week
OVERDUE_MS = 3_600_000  # a record that has been due for this long may be missing from the index

_SCRUB = b"scrub"  # in `Family.META`: the next partition to scrub


class TreeBuilding(BackgroundTask):
    """Builds the trees that have no checkpoint: of partitions that are new on this node, and after an upgrade."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._chore = Chore(runner.admission, self._step)
        self._left = 0  # records that may be read until the next tick

    def tick(self, now_ns: int) -> None:
        """See `BackgroundTask`."""
        if self.cluster.replica.trees.build(0):  # only asks whether there is work
            self.tick_by(now_ns)
            self._left = self.runner.build_count
            self._chore.run()

    def _step(self) -> None:
        count = min(self._left, self.runner.admission.piece_size(self.runner.build_count))
        replica, read = self.cluster.replica, self.cluster.replica.records_read
        has_more = replica.trees.build(count)
        self._left -= count if replica.records_read != read else 0  # empty partitions do not load the disk
        if has_more and self._left:
            self._chore.later()


class LeafCutting(BackgroundTask):
    """Cuts large leaves into pieces as they grow, so that a later comparison need not read them."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._chore = Chore(runner.admission, self._step)

    def tick(self, _now_ns: int) -> None:
        """See `BackgroundTask`."""
        if self.cluster.replica.trees.cutting:
            self._chore.later()

    def _step(self) -> None:
        if self.cluster.replica.trees.cut(max(1, self.runner.admission.piece_size(self.runner.build_count) // 2)):
            self.tick(self.runner.now_ns)


class Checkpoints(BackgroundTask):
    """Saves the trees that have changed, a few at each tick, and then trims the journal, which bounds a recovery."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.journal_max = JOURNAL_BYTES_PER_TREE * cluster.facts.partitions
        self.trees_per_tick = CHECKPOINT_TREES
        self._next: int | None = None  # the partition at which the checkpoint continues; None: there is none
        self._covers = 0  # the last journal entry that the checkpoint makes obsolete
        self._keyless_ns: int | None = None  # when the journal last had no keys

    def tick(self, now_ns: int) -> None:
        """Continue the checkpoint, or begin one if it is time."""
        replica = self.cluster.replica
        journal = replica.journal
        if self._keyless_ns is None or not journal.has_keys:
            self._keyless_ns = now_ns
        if self._next is None:
            due = journal.size >= self.journal_max + journal.pieces_size or now_ns - self._keyless_ns >= KEYS_NS
            replica.gc.index.store(replica.gc.over, everything=due)
            if not due:
                return
            self._covers, self._next, self._keyless_ns = replica.trees.begin_checkpoint(), 0, now_ns
        self._next = replica.trees.checkpoint(self._next, self.trees_per_tick)
        if self._next is not None:
            self.tick_by(now_ns)
            return
        covers = self._covers
        self.runner.after_sync(lambda: self._trim(covers))

    def _trim(self, last: int) -> None:
        with suppress(StoreError):  # the next checkpoint trims these entries too
            self.cluster.replica.journal.trim(last)


class Scrub(BackgroundTask):
    """Reads every record about once a week, to find bit rot, wrong trees and records that the index has missed.

    Each partition has an equal slot of the week. The position is stored, so that the last partitions get their turn
    even if the node restarts often.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._partition = 0
        with suppress(CorruptRecordError):
            self._partition = int.from_bytes(cluster.store.read(Family.META, _SCRUB) or b"", "big")
        self.slot_ns = SCRUB_PERIOD_MS * 1_000_000 // cluster.facts.partitions
        self._slot_began_ns: int | None = None  # of the last partition; None before the first tick
        self._reported = 0  # corrections
        self._chore = Chore(runner.admission, self._step)

    def tick(self, now_ns: int) -> None:
        """Verify some more records, if their slot has begun."""
        replica = self.cluster.replica
        if replica.trees.corrected != self._reported:
            self.runner.trace("tree.corrected", leaves=replica.trees.corrected - self._reported)
            self._reported = replica.trees.corrected
        if self._slot_began_ns is None:
            self._slot_began_ns = now_ns
        if now_ns >= self._slot_began_ns + self.slot_ns:
            self.tick_by(now_ns)
            self._chore.run()

    def _step(self) -> None:
        assert self._slot_began_ns is not None
        replica = self.cluster.replica
        if replica.trees.scrub(self._partition, SCRUB_RECORDS, max(0, replica.gc.over - from_ms(OVERDUE_MS))):
            self._partition = (self._partition + 1) % replica.partitions
            self._slot_began_ns = max(self._slot_began_ns + self.slot_ns, self.runner.now_ns - self.slot_ns)
            self.cluster.write(Batch([(Family.META, _SCRUB, self._partition.to_bytes(4, "big"))]))

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        replica = self.cluster.replica
        return {
            "trees": {
                "building": replica.trees.building,
                "journal_bytes": replica.journal.size,
                "scrub_partition": self._partition,
                "leaves_corrected": replica.trees.corrected,
            }
        }
