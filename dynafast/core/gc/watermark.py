"""The expiry watermark: a node's promise that whatever has expired by some time will never count as valid here again.

Garbage collection (GC) deletes an expired atomic value from one replica after the other, and no tombstone takes its
place. Meanwhile, some replicas show nothing and others still have the value. A node that took it for valid would show
it again, or renew it. So each member gives this promise at a barrier, and keeps it in two ways:

* It saves its clock, so a restart does not take the time back.
* ``dynafast reset-clock`` does take the time back. It therefore first drops the values that GC may have begun to
  collect. It does so with lean promises, which need no majority (``_ext/data/full_disk.pyx``).

A new node takes over the watermark of the member that admits it.
"""

from contextlib import suppress

from dynafast._ext.clock import from_ms
from dynafast._ext.data.full_disk import without_expired_value
from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster import identity
from dynafast.core.cluster.heartbeats import LOOK_NS, PING_NS, stretch_ns
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.failure_detector import HOPELESS_NS
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.errors import CorruptRecordError, StoreError
from dynafast.storage.interface import Batch, Family, Store, partition_range, walk

# After a step of the clock, it takes this long until every peer has heard the new time or has closed its connection.
# Until then the step may be this node's own mistake, which a reset must undo without any loss.
SETTLE_NS = PING_NS + HOPELESS_NS + 2 * LOOK_NS
PAGE_RECORDS = 1000  # that a reset reads at a time


class Watermark(Component):
    """Raises the watermark of a running node."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._timekeeper = runner.component(Timekeeper)

    def advance(self) -> int:
        """Raise the watermark to the steady time, and return that; 0 if this node cannot. The caller must sync."""
        clock = self.cluster.clock
        if not self._timekeeper.is_settled(SETTLE_NS + stretch_ns(len(self.cluster.view.peers))):
            return 0
        try:
            self._save_clock()
            identity.save_watermark(self.cluster.store, clock.steady_ms, self.cluster.replica.epoch)
        except StoreError:
            return 0
        return clock.steady_ms

    def _save_clock(self) -> None:
        self.cluster.clock.save()


def reset_clock(store: Store, now_ms: int) -> int:
    """Set the saved time of a stopped node back to *now_ms*. Return by how many milliseconds; 0: it is not ahead.

    Raises StoreError, and has then left the time as it was.
    """
    lead_ms = identity.clock_lead_ms(store, now_ms)
    if lead_ms:
        time_ms, epoch = identity.load_watermark(store)
        if time_ms > now_ms:
            _drop_values(store, from_ms(time_ms), epoch)
            identity.save_watermark(store, 0, 0)
        identity.set_clock_back(store, now_ms)
    return lead_ms


def _drop_values(store: Store, time: int, epoch: int) -> None:
    """Drop the atomic values that expire by the timestamp *time*. The next start builds the Merkle trees again.

    A stored watermark may lie in the future, since releases before 0.5.0 left it alone when they reset the clock.
    The GC *epoch* of the watermark spares the values that have been written since.
    """
    node = identity.load(store)
    partitions = 0 if node is None else node.facts.partitions
    for partition in range(partitions):
        with suppress(CorruptRecordError):  # the node will stream the partitions of a corrupt file again
            for page in walk(store, Family.OBJECTS, *partition_range(partition, partitions), limit=PAGE_RECORDS):
                _drop_from_page(store, page, time, epoch)


def _drop_from_page(store: Store, page: list[tuple[bytes, bytes | CorruptRecordError]], time: int, epoch: int) -> None:
    batch = Batch(frees_space=True)
    for key, stored in page:
        with suppress(CorruptRecordError):  # nobody can read such a record
            if isinstance(stored, bytes) and (lean := without_expired_value(key, stored, time, epoch)) is not None:
                batch.put(Family.OBJECTS, key, lean)
    if batch.ops:
        store.write(batch)
