"""Takes seats: a target without a seat copies the partition, is given a seat of it, and then serves that.

The transfer of one partition to this node has these steps:

1. Clear the partition's range. Leftover records there belong to no seat, transfer or hint, and must not be merged.
   A joining node waits with this until the members know it (`dynafast.core.membership.introduction`).
2. Stream the partition, with a durable cursor, from nodes that serve it (`dynafast.core.transfer.stream`).
3. Compare Merkle trees with such a node, and pull what differs, until little is left.
4. Ask an owner for a seat. The owner stops serving the seat before it responds.
5. Compare with the owner once more. This brings everything that the owner received before it stopped.
6. Sync, and serve the seat.

In step 4, the seat of a removed node is claimed instead (`dynafast.core.transfer.claim`). Step 5 then compares with
every node that keeps any records of the partition.

Writes meanwhile reach both nodes: quorums count the owner, and this node gets an extra copy. Every request has a
deadline, bulk work waits for admission, and `metrics` says why a transfer waits. Steps 2 and 3 pause while the disk is
nearly full (`dynafast.core.transfer.space`).

`steps` only says what comes next. `Copying` and `Seating` carry each step out, for a group of partitions at once.
"""

from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.request.counting import half
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.introduction import Introduction
from dynafast.core.transfer.blockers import Blockers
from dynafast.core.transfer.copying import Copying
from dynafast.core.transfer.needs import Needs
from dynafast.core.transfer.progress import TransferProgress
from dynafast.core.transfer.scheduler import Scheduler, Step, Steps, Transfer
from dynafast.core.transfer.seating import Seating
from dynafast.core.transfer.space import PAUSED, is_short_of_space
from dynafast.protocol import Status
from dynafast.storage.interface import Batch

LOOK_NS = 20_000_000
SHOWN_MAX = 100  # transfers in `metrics`


def steps(transfer: Transfer) -> Steps:
    """Yield the steps of a transfer. This starts again whenever its seat or the nodes to compare with change."""
    if not transfer.is_cleared:
        yield Step.CLEAR  # 1
    if transfer.seat is None:
        yield from _catch_up(transfer)  # 2 and 3
        yield Step.ASK  # 4
    while transfer.donors:
        yield from _catch_up(transfer)  # 5
        transfer.donors.pop(0)
    while True:  # a claim's consents can lapse during the sync
        if transfer.giver is None:
            yield Step.CONFIRM
        yield Step.SERVE  # 6


def _catch_up(transfer: Transfer) -> Steps:
    """Get everything that the source has now. Each of these steps tells whether that is achieved."""
    while not (yield Step.COMPARE):
        if (yield Step.STREAM if transfer.needs_stream else Step.PULL):
            return


class TransferReceiver(BackgroundTask):
    """Starts and ends the transfers to this node, as the members and their seats change."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._needs = Needs(cluster, runner)
        self._blockers = Blockers(cluster, self._needs)
        self._scheduler = Scheduler(cluster, runner)
        self._transfers = self._scheduler.transfers
        self._copying = Copying(self, self._scheduler, self._needs)
        self._seating = Seating(self, self._scheduler, self._needs)
        self._scheduler.handlers = [
            ({Step.CLEAR}, self._copying.clear),
            ({Step.COMPARE}, self._copying.compare),
            ({Step.STREAM, Step.PULL}, self._copying.fetch),
            ({Step.ASK}, self._seating.ask),
            ({Step.CONFIRM}, self._seating.confirm),
            ({Step.SERVE}, self._seating.serve),
        ]
        self._next_ns = 0
        self._paused = False  # whether any transfer waits for disk space
        self.changed(set(range(cluster.facts.partitions)))

    def busy(self, partition: int) -> bool:
        """Whether *partition* is being transferred to this node."""
        return partition in self._transfers

    def changed(self, partitions: set[int]) -> None:
        """Start the transfers that this node needs now, and end those that it does not need any more."""
        self.runner.admission.set_guarantees(is_rebuilding=bool(self.cluster.seats.lost))
        for partition in sorted(partitions):
            transfer = self._transfers.get(partition)
            if transfer is None:
                if self._needs.seat_of(partition):
                    self._start(partition)
            elif not self._is_wanted(transfer):
                if not transfer.busy:
                    self._give_up(transfer)
            elif transfer.is_cleared and self.cluster.replica.mode(partition) == MODE_NONE:
                transfer.is_cleared, transfer.needs_stream = False, True  # `FileRepair` has deleted what was copied
                transfer.restart()
            elif self._needs.is_outdated(transfer):
                transfer.restart()

    def tick(self, now_ns: int) -> None:
        """Advance every transfer that can continue."""
        cluster = self.cluster
        self._scheduler.bulk.tick()
        if now_ns < self._next_ns:
            return
        self._next_ns = now_ns + LOOK_NS
        self._blockers.update(self._transfers.values(), now_ns)
        if cluster.own.status is Status.JOINING and self._has_joined():
            cluster.change_own(Batch(), status=Status.UP)
        for partition in cluster.given:  # few, and mostly none
            if partition not in self._transfers and self._needs.given_back(partition) is not None:
                self._start(partition)
        self._note_pause()
        if not self._transfers:
            if self._copying.progress.has_begun:
                self._copying.progress = TransferProgress()
            return
        if self._scheduler.is_in_pass:
            self.tick_by(self._next_ns)
            return
        idle = [one for one in self._transfers.values() if one.queued is None and not one.busy]
        is_working = len(idle) < len(self._transfers)
        self.tick_by(self._next_ns if is_working else min(one.retry_ns for one in idle))
        self._scheduler.begin_pass(
            self._seating.without_gathering([one for one in idle if one.retry_ns <= now_ns]), self._advance
        )

    def _advance(self, transfers: list[Transfer]) -> None:
        for transfer in [transfer for transfer in transfers if not self._is_wanted(transfer)]:
            self._give_up(transfer)
        self._scheduler.advance(transfers)

    def _has_joined(self) -> bool:
        """Whether this node has all its seats, or else serves some and waits only for members that are down.

        The second case needs half of the members to be reachable. Otherwise this node has more likely been cut off.
        """
        if not self.cluster.is_current or not self.runner.component(Introduction).is_done:
            return False
        if not self._transfers:
            return True
        if not self._blockers.block_all or not any(self.cluster.view.own):
            return False
        peers = self.cluster.deciding_peers()
        return sum(peer.usable for peer in peers) >= half(len(peers))

    def _note_pause(self) -> None:
        may_pause = self._transfers and (self._paused or is_short_of_space(self.cluster))
        paused = bool(may_pause) and any(transfer.reason == PAUSED for transfer in self._transfers.values())
        if paused and not self._paused:
            self.runner.trace("transfer.paused", reason=PAUSED)
        self._paused = paused

    def remind(self, giver: bytes, gifts: list[Seat]) -> None:
        """Take seats that *giver* has given to this node: the response to GIVE was lost, or forgotten in a crash."""
        for gift in gifts:
            if self.cluster.seats.is_taken(gift) or not self.cluster.membership.is_member(giver):
                continue
            transfer = self._transfers.get(gift.partition) or self._start(gift.partition)
            if not transfer.busy and transfer.seat is None:
                transfer.restart(gift, giver)

    def metrics(self) -> dict[str, object]:
        """Return what ``status`` shows: the first hundred transfers to this node, and how many there are."""
        rows = []
        for partition in sorted(self._transfers)[:SHOWN_MAX]:
            transfer = self._transfers[partition]
            source = self.cluster.membership.entries.get(transfer.source) if transfer.source is not None else None
            rows.append(
                {
                    "partition": partition,
                    "from": None if source is None else source.name,
                    "progress": int(100 * transfer.streamed),
                    "waiting": transfer.reason or (None if transfer.busy else transfer.step.value),
                }
            )
        left = sum(1 - transfer.streamed for transfer in self._transfers.values())
        progress = self._copying.progress.metrics(left, self.runner.now_ns)
        obstacles = {"paused": PAUSED if self._paused else None, "waits_for": self._blockers.names}
        streaming = {**progress, **obstacles} if self._transfers else None
        return {"transfers": rows, "moving": len(self._transfers), "streaming": streaming}

    def _start(self, partition: int) -> Transfer:
        transfer = self._transfers[partition] = Transfer(partition, steps)
        return transfer

    def _is_wanted(self, transfer: Transfer) -> bool:
        # A seat that was given must be taken, even if this node is no longer a target.
        return transfer.giver is not None or self._needs.seat_of(transfer.partition)

    def _give_up(self, transfer: Transfer) -> None:
        del self._transfers[transfer.partition]
        self._seating.withdraw(transfer)
