"""Gives seats away: the owner's side of a hand-over. The other side is `TransferReceiver`: a target asks for a seat.

Rules that this file owns (docs/internals/architecture.md, "Seats and quorums"):

* The owner first writes ``given to X`` and stops serving the seat. X hears of the gift only after a sync. X then pulls
  what the owner has received meanwhile, and only then takes the seat, with k one higher. So no two nodes ever serve the
  same seat.
* If the response to GIVE gets lost, the owner gives the seat to the same node again, and reminds that node until it has
  taken the seat.
* If there are fewer targets than seats, a node that is not a target also gives its seats to targets that have one.
* An owner that is a target itself keeps its last seat. Only one seat of a partition is on its way at a time.
* The taker must have heard of every removal that the giver knows of (`Gossip.check_heard`). And a node that is cut off
  from most members gives no seat: it may have been removed, and others may serve its seats.
* While another node claims a seat of a partition with this node's consent, this node gives no seat of that partition:
  the claimant has been told with which nodes it must compare.
* A node gets its first seat only from a node that has reached it (`dynafast.core.membership.reachability`).
* A node gives no seat of a partition in which it has corrupt records, until these are repaired.
"""

from functools import partial

from dynafast._ext.data.replica import MODE_GIVEN
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.chore import Chore
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster import identity
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import HANDOVER_MAX, ClusterState
from dynafast.core.membership.gossip import Gossip
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.membership.reachability import may_seat
from dynafast.core.transfer.claim import Claim
from dynafast.core.transfer.receiver import TransferReceiver
from dynafast.errors import PeerProtocolError, StoreError
from dynafast.protocol import messages
from dynafast.storage.interface import Batch

LOOK_NS = 100_000_000
REMIND_NS = 1_000_000_000
RESPONSE_MS = 3_000

assert min(messages.GIFTS_MAX, messages.CLAIMS_MAX) >= HANDOVER_MAX, "A handover must fit into one message."


class TransferSender(BackgroundTask):
    """Gives seats away."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._arrived: set[tuple[int, int]] = set()  # (partition, seat) of gifts that an entry shows as taken
        self._next_ns = 0
        self._remind_ns = 0
        self._forgetting = Chore(runner.admission, self._forget_arrived)
        self._reminded: set[bytes] = set()  # nodes whose response to a reminder is awaited
        self.changed(set(cluster.given))

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Give.served_by(self._give) | messages.Remind.served_by(self._reminded_by)

    def changed(self, partitions: set[int]) -> None:
        """Note which gifts have been taken."""
        given = self.cluster.given
        for partition in partitions & given.keys():
            for seat, (_, k) in given[partition].items():
                if self.cluster.seats.is_taken(Seat(partition, seat, k)):
                    self._arrived.add((partition, seat))

    def tick(self, now_ns: int) -> None:
        """Forget the gifts that have been taken; remind the receivers of the others."""
        if now_ns >= self._remind_ns:
            self._remind_ns = now_ns + REMIND_NS
            self._remind()
        if self._arrived and self.is_time(self._next_ns):
            self._next_ns = now_ns + LOOK_NS
            self._forgetting.run()

    def _forget_arrived(self) -> None:
        """Remove a group of the gifts that have been taken from this node's entry."""
        arrived = sorted(self._arrived)[: self.cluster.handover_size]
        given = self.cluster.gifts_of(partition for partition, _ in arrived)
        batch = Batch()
        for partition, seat in arrived:
            if given.get(partition, {}).pop(seat, None) is not None:
                identity.delete_given(batch, partition, seat)
        try:
            self.cluster.change_own(batch, given=given)
        except StoreError as error:  # tried again at a later tick
            self.runner.trace("store.refused", what="gifts", error=str(error))
            return
        self._arrived.difference_update(arrived)
        if self._arrived:
            self._forgetting.later()

    def _remind(self) -> None:
        gifts: dict[bytes, list[Seat]] = {}
        for partition, of in sorted(self.cluster.given.items()):
            for seat, (to, k) in sorted(of.items()):
                if (partition, seat) not in self._arrived:
                    gifts.setdefault(to, []).append(Seat(partition, seat, k))
        for to, seats in sorted(gifts.items()):
            peer = self.cluster.peers.get(to)
            if peer is not None and peer.link is not None and to not in self._reminded:
                self._reminded.add(to)
                request = messages.Remind(seats[: messages.GIFTS_MAX], self.cluster.membership.removals())
                self.runner.call(peer, request, RESPONSE_MS, partial(self._reminder_done, to))

    def _reminder_done(self, to: bytes, _result: object, _error: object) -> None:
        self._reminded.discard(to)

    def _reminded_by(self, connection: Connection, id: int, request: messages.Remind) -> None:
        gifts = self.cluster.seats.from_wire(request.gifts)
        if not self.runner.component(Gossip).lacks(request.removals):  # else wait for gossip and the next reminder
            self.runner.component(TransferReceiver).remind(connection.peer, gifts)
        connection.reply(id, None)

    def _give(self, connection: Connection, id: int, request: messages.Give) -> None:
        partitions = request.partitions
        self.cluster.check_partition(max(partitions, default=0))
        if len(set(partitions)) < len(partitions):
            raise PeerProtocolError("GIVE must list distinct partitions")
        self.runner.component(Gossip).check_heard(connection.peer, request.removals)
        cluster, runner = self.cluster, self.runner
        asker = connection.peer
        is_asking = not connection.lost  # the request has waited for admission
        gives = is_asking and runner.component(MemberChanges).is_surely_member() and may_seat(cluster, asker)
        given = cluster.gifts_of(partitions)
        batch = Batch()
        response: list[Seat] = []
        gone: set[Seat] = set()
        modes: dict[int, tuple[int, bytes]] = {}
        corrupt = cluster.replica.corrupt_partitions | {
            cluster.partition_of(key) for key in cluster.replica.corrupt_keys
        }
        for partition in partitions:
            promised = [
                Seat(partition, seat, k) for seat, (to, k) in sorted(given.get(partition, {}).items()) if to == asker
            ]
            seat = None if promised or partition in corrupt or not gives else self._seat_for(asker, partition)
            if seat is not None:
                gone.add(seat)
                promised = [Seat(partition, seat.seat, seat.k + 1)]
                identity.put_given(batch, partition, seat.seat, asker, seat.k + 1)
                given.setdefault(partition, {})[seat.seat] = (asker, seat.k + 1)
                if len(cluster.seats.seats_of(cluster.own.id, partition)) == 1:
                    modes[partition] = (MODE_GIVEN, b"")
            response += promised
        if gone:
            cluster.change_own(batch, dropped=gone, given=given, modes=modes)
            runner.trace("seats.given", to=asker, count=len(gone))
        runner.after_sync(lambda: request.reply(connection, id, response))

    def _seat_for(self, asker: bytes, partition: int) -> Seat | None:
        """Return the seat that this node may give to *asker*, or None."""
        cluster = self.cluster
        if partition in cluster.seats.moving or self.runner.component(Claim).granted(partition):
            return None
        own = cluster.seats.seats_of(cluster.own.id, partition)
        for group in cluster.seat_groups(partition):
            if group.may_give(cluster.own.id, asker):
                return [seat for seat in own if seat.seat in group.seats][-1]
        return None
