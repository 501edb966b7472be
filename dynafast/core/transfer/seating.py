"""The steps of a transfer that bring the seat: 4 and 6 in `dynafast.core.transfer.receiver`.

Each change of a node's seats costs syncs, and is news for every node. So while other partitions are still being
fetched, transfers gather before they ask for a seat, and again before they confirm a claim.
"""

from collections.abc import Callable
from functools import partial

from dynafast._ext.data.replica import MODE_GIVEN, MODE_NONE
from dynafast.core.background.conversation import RESPONSE_MS, Ask, Conversation
from dynafast.core.background.runner import BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.seats import Seat
from dynafast.core.feed.sources import StandIn
from dynafast.core.membership.reachability import is_unreached
from dynafast.core.repair.corrupt_records import CorruptionRepair
from dynafast.core.transfer.claim import CONSENT_NS, Asked, Claim, WaitError, asked_for, claim
from dynafast.core.transfer.needs import Needs
from dynafast.core.transfer.scheduler import Scheduler, Step, Transfer
from dynafast.errors import InvariantViolation, StoreError
from dynafast.protocol import messages
from dynafast.storage.interface import Batch

GATHER_NS = 500_000_000  # between two groups
GATHER_MAX_NS = 2_000_000_000  # while streams are throttled, since a group then fills more slowly
GATHERING = (Step.ASK, Step.CONFIRM)

Claims = dict[Transfer, Seat]


class Seating:
    """Asks owners for seats, claims those of removed nodes, and begins to serve them."""

    def __init__(self, task: BackgroundTask, scheduler: Scheduler, needs: Needs) -> None:
        self._cluster, self._runner = task.cluster, task.runner
        self._scheduler, self._needs = scheduler, needs
        self._gathered_ns = 0  # when the next groups are due

    def without_gathering(self, transfers: list[Transfer]) -> list[Transfer]:
        """Return *transfers* without those that should wait for others to join their group."""
        others = [transfer for transfer in transfers if transfer.step not in GATHERING]
        if len(others) == len(transfers) or (self._runner.now_ns < self._gathered_ns and self._scheduler.is_fetching):
            return others
        self._gathered_ns = self._runner.now_ns + min(GATHER_MAX_NS, round(GATHER_NS / self._runner.admission.share))
        return transfers

    def ask(self, transfers: list[Transfer]) -> None:
        """Ask owners for seats, and claim those of removed nodes."""
        scheduler, peers, now_ns = self._scheduler, self._cluster.peers, self._runner.now_ns
        if is_unreached(self._cluster, self._runner):
            for transfer in transfers:
                transfer.back_off("no other machine has reached this node yet", now_ns)
            return
        by_giver: dict[bytes, list[Transfer]] = {}
        claims: Claims = {}
        for transfer in transfers:
            if self._runner.component(CorruptionRepair).heals(transfer.partition):
                # The owner's copy may be the last one. It is asked only as long as the owner has the seat.
                transfer.back_off("a corrupt record of this node must be repaired first", now_ns)
                continue
            lost = self._needs.lost_seat(transfer.partition)
            if transfer.claimed != lost:
                self.withdraw(transfer)  # the members have changed: that seat is for another node to claim
            if lost is not None:
                claims[transfer] = lost
            elif (giver := self._needs.giver(transfer.partition)) is None:
                transfer.back_off("no seat is free", now_ns)
            elif peers[giver].link is None:
                transfer.back_off(f"{peers[giver].name} must hand over a seat, but cannot be reached", now_ns)
            else:
                by_giver.setdefault(giver, []).append(transfer)
        self._run_claims(claims, self._claim)
        scheduler.run_batches(by_giver, self._ask_owner)

    def _ask_owner(self, giver: bytes, transfers: list[Transfer]) -> Conversation:
        cluster, peer = self._cluster, self._cluster.peers[giver]
        partitions = [transfer.partition for transfer in transfers]
        response = yield from Ask(peer, messages.Give(partitions, cluster.membership.removals()))
        gifts = {seat.partition: seat for seat in reversed(cluster.seats.from_wire(response))}
        for transfer in transfers:
            gift = gifts.get(transfer.partition)
            if gift is None or cluster.seats.is_taken(gift) or not cluster.membership.is_member(giver):
                transfer.back_off(f"{peer.name} has no seat to hand over yet", self._runner.now_ns)
            else:
                transfer.seat, transfer.giver, transfer.donors = gift, giver, [giver]
                transfer.finish(Step.ASK)

    def _run_claims(self, claims: Claims, talk: Callable[[Claims, Asked], Conversation]) -> None:
        """Run one conversation for all claims that go to the same nodes, as far as conversations are free."""
        scheduler, groups = self._scheduler, dict[Asked, Claims]()
        for transfer, seat in claims.items():
            groups.setdefault(asked_for(self._cluster, seat), {})[transfer] = seat
        for asked, group in groups.items():
            admitted = [transfer for transfer in group if scheduler.admits(scheduler.urgent, transfer)]
            if admitted:  # all or none
                scheduler.run(scheduler.urgent, admitted, talk(group, asked))

    def _claim(self, claims: Claims, asked: Asked) -> Conversation:
        for transfer, seat in claims.items():
            transfer.claimed = seat
        outcomes = yield from claim(self._cluster, list(claims.values()), asked)
        for (transfer, seat), outcome in zip(claims.items(), outcomes, strict=True):
            if outcome.obstacle is None:
                transfer.seat, transfer.donors = seat, outcome.keepers
                transfer.finish(Step.ASK)
            else:
                transfer.back_off(outcome.obstacle, self._runner.now_ns)

    def withdraw(self, transfer: Transfer) -> None:
        """Revoke the claim of a transfer, if it has one, so that others may claim the seat."""
        if transfer.claimed is None:
            return
        cluster, (partition, seat, _) = self._cluster, transfer.claimed
        transfer.claimed = None
        for id in sorted({*cluster.seats.holders(partition), *cluster.targets(partition)} - {cluster.own.id}):
            self._runner.call(cluster.peers[id], messages.Unclaim([(partition, seat)]), RESPONSE_MS)

    def confirm(self, transfers: list[Transfer]) -> None:
        """Ask for consents once more before a claimed seat is taken: they may have lapsed during a long comparison."""
        self._run_claims({one: one.seat for one in transfers if one.seat is not None}, self._confirm)

    def _confirm(self, claims: Claims, asked: Asked) -> Conversation:
        for transfer in claims:
            transfer.consent_ns = self._runner.now_ns
        try:
            outcomes = yield from claim(self._cluster, list(claims.values()), asked)
        except WaitError:
            for transfer in claims:
                transfer.restart()
            raise
        for transfer, outcome in zip(claims, outcomes, strict=True):
            if outcome.obstacle is None:
                transfer.finish(Step.CONFIRM)
            else:
                transfer.restart()
                transfer.back_off(outcome.obstacle, self._runner.now_ns)

    def serve(self, transfers: list[Transfer]) -> None:
        """Take the seats once everything that was fetched is durable."""
        for transfer in transfers:
            transfer.busy = True
        self._runner.after_sync(partial(self._runner.admission.run, partial(self._synced, transfers), awaited=True))

    def _synced(self, transfers: list[Transfer]) -> None:
        taken: dict[Seat, Transfer] = {}
        for transfer in transfers:
            if transfer.seat is None or self._cluster.seats.is_taken(transfer.seat):
                transfer.restart()
            elif transfer.giver is None and self._runner.component(Claim).is_promised(transfer.seat):
                transfer.restart()
                transfer.back_off("another node claims the seat too", self._runner.now_ns)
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
        given = cluster.gifts_of(seat.partition for seat in taken)
        for partition, seat, _ in taken:
            if given.get(partition, {}).pop(seat, None):  # this node has claimed its own gift back
                identity.delete_given(batch, partition, seat)
        modes = {seat.partition: (MODE_GIVEN, b"") for seat in taken}  # the mode if this node loses the seat
        term = self._runner.component(StandIn).term_with(taken)
        cluster.change_own(batch, taken=taken, given=given, modes=modes, term=term)
