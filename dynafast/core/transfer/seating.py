"""The steps of a transfer that bring the seat: 4 and 6 in `dynafast.core.transfer.receiver`.

Each seat that moves is news for every node, and each node then recomputes its ring. So while other partitions are still
being fetched, seats are asked for in groups, and claimed seats are taken in groups.
"""

from dynafast._ext.data.replica import MODE_GIVEN, MODE_NONE
from dynafast.core.background.conversation import RESPONSE_MS, Ask, Conversation
from dynafast.core.background.runner import BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.seats import Seat
from dynafast.core.membership.reachability import is_unreached
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.transfer.claim import CONSENT_NS, WaitError, claim
from dynafast.core.transfer.needs import Needs
from dynafast.core.transfer.scheduler import Scheduler, Step, Transfer
from dynafast.errors import InvariantViolation, StoreError
from dynafast.protocol import Op
from dynafast.storage.interface import Batch

GATHER_NS = 500_000_000  # between two groups
GATHER_MAX_NS = 2_000_000_000  # while streams are throttled, since a group then fills more slowly


class Seating:
    """Asks owners for seats, claims those of removed nodes, and begins to serve them."""

    def __init__(self, task: BackgroundTask, scheduler: Scheduler, needs: Needs) -> None:
        self._task, self._cluster, self._runner = task, task.cluster, task.runner
        self._scheduler, self._needs = scheduler, needs
        self._ask_ns = self._serve_ns = 0  # when the next groups are due

    @property
    def _gather_ns(self) -> int:
        return min(GATHER_MAX_NS, round(GATHER_NS / self._runner.admission.share))

    def ask(self, transfers: list[Transfer]) -> None:
        """Ask owners for seats, and claim those of removed nodes."""
        scheduler, peers, now_ns = self._scheduler, self._cluster.peers, self._runner.now_ns
        if is_unreached(self._cluster, self._runner):
            for transfer in transfers:
                transfer.back_off("no other machine has reached this node yet", now_ns)
            return
        by_giver: dict[bytes, list[Transfer]] = {}
        for transfer in transfers:
            if self._runner.component(CorruptionRepair).heals(transfer.partition):
                # The owner's copy may be the last one. It is asked only as long as the owner has the seat.
                transfer.back_off("a corrupt record of this node must be repaired first", now_ns)
                continue
            lost, giver = self._needs.lost_seat(transfer.partition), self._needs.giver(transfer.partition)
            if transfer.claimed != lost:
                self.withdraw(transfer)  # the members have changed: that seat is for another node to claim
            if lost is not None:
                if scheduler.admits(scheduler.urgent, transfer):
                    scheduler.run(scheduler.urgent, [transfer], self._claim(transfer, lost))
            elif giver is None:
                transfer.back_off("no seat is free", now_ns)
            elif peers[giver].link is None:
                transfer.back_off(f"{peers[giver].name} must hand over a seat, but cannot be reached", now_ns)
            else:
                by_giver.setdefault(giver, []).append(transfer)
        if by_giver and (now_ns >= self._ask_ns or not scheduler.is_fetching):
            self._ask_ns = now_ns + self._gather_ns
            scheduler.run_batches(by_giver, self._ask_owner)

    def _ask_owner(self, giver: bytes, transfers: list[Transfer]) -> Conversation:
        cluster, peer = self._cluster, self._cluster.peers[giver]
        response = yield Ask(peer, Op.GIVE, [[one.partition for one in transfers], cluster.membership.removals()])
        gifts = {seat.partition: seat for seat in reversed(cluster.seats.from_wire(response))}
        for transfer in transfers:
            gift = gifts.get(transfer.partition)
            if gift is None or cluster.seats.is_taken(gift) or not cluster.membership.is_member(giver):
                transfer.back_off(f"{peer.name} has no seat to hand over yet", self._runner.now_ns)
            else:
                transfer.seat, transfer.giver, transfer.donors = gift, giver, [giver]
                transfer.finish(Step.ASK)

    def _claim(self, transfer: Transfer, seat: Seat) -> Conversation:
        transfer.claimed = seat
        transfer.donors = yield from claim(self._task, seat)
        transfer.seat = seat
        transfer.finish(Step.ASK)

    def withdraw(self, transfer: Transfer) -> None:
        """Revoke the claim of a transfer, if it has one, so that others may claim the seat."""
        if transfer.claimed is None:
            return
        cluster, (partition, seat, _) = self._cluster, transfer.claimed
        transfer.claimed = None
        for id in sorted({*cluster.seats.holders(partition), *cluster.targets(partition)} - {cluster.own.id}):
            self._runner.call(cluster.peers[id], Op.UNCLAIM, [[[partition, seat]]], RESPONSE_MS, lambda *_: None)

    def confirm(self, transfers: list[Transfer]) -> None:
        """Ask for consents once more before a claimed seat is taken: they may have lapsed during a long comparison."""
        scheduler = self._scheduler
        for transfer in transfers:
            if transfer.seat is not None and scheduler.admits(scheduler.urgent, transfer):
                scheduler.run(scheduler.urgent, [transfer], self._confirm(transfer, transfer.seat))

    def _confirm(self, transfer: Transfer, seat: Seat) -> Conversation:
        transfer.consent_ns = self._runner.now_ns
        try:
            yield from claim(self._task, seat)
        except WaitError:
            transfer.restart()
            raise
        transfer.finish(Step.CONFIRM)

    def serve(self, transfers: list[Transfer]) -> None:
        """Take the seats once everything that was fetched is durable."""
        now_ns = self._runner.now_ns
        if now_ns < self._serve_ns and all(one.giver is None for one in transfers) and self._scheduler.is_fetching:
            return
        self._serve_ns = now_ns + self._gather_ns
        for transfer in transfers:
            transfer.busy = True
        self._runner.after_sync(lambda: self._synced(transfers))

    def _synced(self, transfers: list[Transfer]) -> None:
        taken: dict[Seat, Transfer] = {}
        for transfer in transfers:
            if transfer.seat is None or self._cluster.seats.is_taken(transfer.seat):
                transfer.restart()
            elif transfer.giver is None and self._runner.now_ns - transfer.consent_ns > CONSENT_NS:
                transfer.finish(Step.SERVE)
            elif transfer.donors or self._cluster.replica.mode(transfer.partition) == MODE_NONE:
                raise InvariantViolation(f"{transfer.seat} would be served without all of its records")
            else:
                taken[transfer.seat] = transfer
                continue  # it stays busy: giving it up would revoke its claim before others hear of the seat
            transfer.busy = False
        try:
            self._write(list(taken))
        except StoreError as error:  # tried again at the next tick: a gift stays valid
            self._runner.trace("store.refused", what="seats", error=str(error))
        else:
            for transfer in taken.values():
                transfer.claimed = None
                if self._needs.seat_of(transfer.partition):
                    transfer.restart()
                else:
                    del self._scheduler.transfers[transfer.partition]
            self._runner.trace("seats.taken", count=len(taken))
        for transfer in taken.values():
            transfer.busy = False

    def _write(self, taken: list[Seat]) -> None:
        """Add seats to this node's entry. Raises StoreError."""
        cluster, batch = self._cluster, Batch()
        given = {partition: dict(gifts) for partition, gifts in cluster.given.items()}
        for partition, seat, _ in taken:
            if given.get(partition, {}).pop(seat, None):  # this node has claimed its own gift back
                identity.delete_given(batch, partition, seat)
        seats = {(seat.partition, seat.seat): seat for seat in (*cluster.own_seats(), *taken)}
        modes = {seat.partition: (MODE_GIVEN, b"") for seat in taken}  # the mode if this node loses the seat
        cluster.change_own(batch, seats=seats.values(), given=given, modes=modes)
