"""Sweeps the partitions: deletes the records that have ended, and finds those that an agreed round may collect.

Values with a time to live end in great numbers, and also while a member is away. So they go without a round. A record
knows when everything that it has ever held has ended (`Record.last`). Each node then deletes the record by itself. A
copy that is still on its way has ended too, wherever it arrives, and is not merged (`Replica.is_over`).

This rests on clocks. Nodes tell each other their hybrid time in heartbeats and when they connect, and follow the one
that is ahead. MARGIN_MS covers the time until a peer has heard it.

May not: delete anything that a client could still see anywhere. The simulator has a broken rule for each safeguard:
`ends-apart`, `ended-put`, `end-of-newest` and `endless-context`.
"""

from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.core.members.timekeeper import Timekeeper
from dynafast.core.repair.tombstones import TombstoneCollection
from dynafast.errors import CorruptRecordError

MARGIN_MS = 6_000  # longer than a connection lasts whose other end is silent
READ_MIN = 128  # records read in one tick,
READ_MAX = 1024  # while many of them have ended
SHARE = 8  # many: more than one in so many
PAGE_COST = 4  # reading a page takes as long as so many more records


class Sweep(BackgroundTask):
    """Reads the partitions in which something may go, a few records at a time."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._partition = 0  # the partition that is being read
        self._after = b""  # the key up to which it has been read; empty: it is not begun
        self._pace = READ_MIN

    def tick(self, _now_ns: int) -> None:
        """Read some more records."""
        replica, gone, left = self.cluster.replica, 0, self._pace
        now = self.runner.task(Timekeeper).expired_by(MARGIN_MS)
        if now is None:
            return
        while left > 0:
            if not self._after:
                due = replica.gc.due_partition(self._partition, now)
                if due < 0:
                    break
                self._partition = due
            cost, deleted = self._read(left, now)
            left -= cost + PAGE_COST
            gone += deleted
        self._pace = min(READ_MAX, max(READ_MIN, SHARE * gone))

    def _read(self, limit: int, now: int) -> tuple[int, int]:
        """Read up to *limit* records of the partition. Return what that has cost, and how many were deleted."""
        try:
            self._after, cost, gone, found = self.cluster.replica.gc.sweep(self._partition, self._after, limit, now)
        except CorruptRecordError:  # a range that cannot be read: `CorruptionRepair` pulls the partition anew
            self._after, cost, gone, found = b"", 0, 0, []
        tombstones = self.runner.task(TombstoneCollection)
        for key, record in found:
            tombstones.offer(key, record)
        if not self._after:
            self._partition = (self._partition + 1) % self.cluster.facts.partitions
        return cost, gone
