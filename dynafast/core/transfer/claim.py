"""Claims the seats of removed nodes: a target without a seat claims one, with the consent of the other replicas.

The claimant asks every node that serves a seat of the partition or should serve one. Each of them consents, durably, to
one claimant per seat only, and states which seats it serves. When the stated seats and the lost seats are all N seats
of the partition, the claimant compares its records with every node that keeps any of the partition. Then it takes the
seat, with k one higher. From its consent on, a node no longer counts the removed node in quorums. So the claimant finds
every write that the removed node has acknowledged together with a node that consents.

The claimant's own consent counts too: it takes no seat that it has promised to a rival. Otherwise two nodes that only
need each other's consent could both take it.

With a primary region, the seats of the same region are usually enough (`seats_to_consult`).

Two other seats are claimed in the same way. If a node is removed before it takes a seat that it was given, the giver
claims that seat back. And a target claims a seat that no member entry has named for a while: all members must consent.
They must also if the removed node had given the seat away, since its receiver may have taken it and then gone down.
"""

from collections.abc import Collection, Generator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Ask, Step
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster import identity
from dynafast.core.cluster.regions import seats_to_consult
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.sources import best_first
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.gossip import Gossip
from dynafast.core.membership.reachability import may_seat
from dynafast.core.repair.corrupt_records import NOBODY
from dynafast.errors import DynafastError, RefusedError, StoreError
from dynafast.protocol import messages
from dynafast.protocol.limits import SEATS_MAX_COUNT
from dynafast.storage.interface import Batch

STALE_NS = 20_000_000_000  # a consent lapses when the claimant has not asked for it again for this long
CONSENT_NS = STALE_NS // 2  # a claimant takes the seat within this time after it asked
LOOK_NS = 1_000_000_000

assert CONSENT_NS < STALE_NS, "A seat must be taken before a rival can get the same consents."


class WaitError(DynafastError):
    """A seat cannot be taken yet; the message says what must happen first."""


class Claim(BackgroundTask):
    """Gives this node's consent to the claims of others, and remembers it across restarts."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._grants: dict[tuple[int, int], tuple[bytes, int]] = identity.load_grants(cluster.store)
        self._asked_ns: dict[tuple[int, int], int] = {}  # when the claimant last asked
        self._next_ns = 0

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Claim.served_by(self._claim) | messages.Unclaim.served_by(self._unclaim)

    def granted(self, partition: int) -> bool:
        """Whether another node claims a seat of *partition* with this node's consent."""
        return any((partition, seat) in self._grants for seat in range(self.cluster.facts.replicas))

    def is_promised(self, seat: Seat) -> bool:
        """Whether another node may still take *seat* with this node's consent."""
        place = (seat.partition, seat.seat)
        return place in self._grants and not self._over(place, *self._grants[place])

    def tick(self, now_ns: int) -> None:
        """Forget the consents to claims that have ended."""
        if not self._grants or not self.is_time(self._next_ns):
            return
        self._next_ns = now_ns + LOOK_NS
        over = [place for place, (claimant, k) in self._grants.items() if self._over(place, claimant, k)]
        try:
            self._forget(over)
        except StoreError as error:
            self.runner.trace("store.refused", what="claims", error=str(error))

    def _over(self, place: tuple[int, int], claimant: bytes, k: int) -> bool:
        if self.cluster.seats.is_taken(Seat(*place, k)) or not self.cluster.membership.is_member(claimant):
            return True
        return self.runner.now_ns - self._asked_ns.setdefault(place, self.runner.now_ns) > STALE_NS

    def _forget(self, places: Collection[tuple[int, int]]) -> None:
        if places:
            batch = Batch()
            for place in sorted(places):
                identity.delete_grant(batch, *place)
            self.cluster.write(batch)
            for place in places:
                del self._grants[place]
                self._asked_ns.pop(place, None)

    def _unclaim(self, connection: Connection, id: int, request: messages.Unclaim) -> None:
        asker = connection.peer
        self._forget({(p, seat) for p, seat in request.places if self._grants.get((p, seat), (b"", 0))[0] == asker})
        self.runner.after_sync(lambda: connection.reply(id, None))

    def _claim(self, connection: Connection, id: int, request: messages.Claim) -> None:
        if any(self.cluster.facts.replicas <= seat < SEATS_MAX_COUNT for _, seat, _ in request.claims):
            raise RefusedError(f"{self.cluster.own.name} has not heard of the seat's region yet", code="view-differs")
        claims = self.cluster.seats.from_wire(request.claims)
        self.runner.component(Gossip).check_heard(connection.peer, request.removals)
        cluster = self.cluster
        asker = connection.peer
        response: list[messages.Consent] = []
        fresh: dict[tuple[int, int], tuple[bytes, int]] = {}
        for partition, seat, k in claims:
            place = (partition, seat)
            refusal = self._refusal(asker, place, k)
            if refusal is None:
                fresh[place] = (asker, k)
                self._asked_ns[place] = self.runner.now_ns
            keeps = cluster.replica.mode(partition) != MODE_NONE
            response.append((refusal, cluster.view.own[partition], keeps))
        batch = Batch()
        for place, (claimant, k) in sorted(fresh.items()):
            if self._grants.get(place) != (claimant, k):
                identity.put_grant(batch, *place, claimant, k)
        cluster.write(batch)
        self._grants.update(fresh)
        self.runner.after_sync(lambda: request.reply(connection, id, response))

    def _refusal(self, asker: bytes, place: tuple[int, int], k: int) -> bytes | None:
        """Return None if *asker* may have the seat, else the id of the node that has or claims it.

        This node returns its own id if it refuses for another reason. Either the seat is not free at that *k*, as far
        as this node knows, or this node has not reached the asker yet.
        """
        cluster = self.cluster
        partition, seat = place
        owner = cluster.seats.owners[partition].get(seat)
        if owner is not None:
            return owner.node
        if not may_seat(cluster, asker):
            return cluster.own.id
        holder, _ = self._grants.get(place, (asker, 0))
        if holder != asker and not self._over(place, *self._grants[place]):
            return holder
        lost = cluster.seats.lost.get(partition, {}).get(seat)
        moving = cluster.seats.moving.get(partition, {}).get(seat)
        if lost is not None:
            return None if lost < k else cluster.own.id
        if moving is None:  # no entry names the seat
            return None if cluster.seats.vacant(partition)[seat] < k else cluster.own.id
        # The giver claims its gift back. It has seen itself that the receiver is gone.
        return None if moving.node == asker and moving.k < k else cluster.own.id


def consenters(cluster: ClusterState, seat: Seat) -> list[bytes]:
    """Return the other nodes that must consent to the claim of *seat*."""
    if cluster.seats.may_have_unknown_owner(seat.partition, seat.seat):
        # Nobody knows who took it last, so every member must confirm that it knows of no owner.
        concerned = {entry.id for entry in cluster.membership.members()}
    else:
        scope = _scope(cluster, seat)
        groups = [group for group in cluster.seat_groups(seat.partition) if scope >> group.seats.start & 1]
        concerned = {id for group in groups for id in (*group.owners, *group.targets)}
    return sorted(concerned - {cluster.own.id})


def _scope(cluster: ClusterState, seat: Seat) -> int:
    """Return the seats that must be accounted for in the claim of *seat*, as bits."""
    region = cluster.facts.seats_in(seat.seat // cluster.facts.local_replicas)
    unserved = [number for number in region if number not in cluster.seats.owners[seat.partition]]
    return seats_to_consult(cluster.facts, sum(1 << number for number in {seat.seat, *unserved}))


class Asked(NamedTuple):
    """The nodes that a claim goes to. Claims that go to the same nodes share their messages.

    Attributes:
        needed: the `consenters`.
        others: if no node serves the partition, all others that can be reached. They may keep some of its records.
    """

    needed: tuple[bytes, ...]
    others: tuple[bytes, ...]


def asked_for(cluster: ClusterState, seat: Seat) -> Asked:
    """Return the nodes to ask for *seat*."""
    needed, peers = consenters(cluster, seat), () if cluster.seats.owners[seat.partition] else cluster.linked_peers()
    return Asked(tuple(needed), tuple(peer.id for peer in peers if peer.id not in needed))


@dataclass(slots=True)
class Consents:
    """What has come of the claim of one seat.

    Attributes:
        holders: the nodes that served the partition when the claim began.
        scope: the seats that must be accounted for, as bits.
        stated: the seats that are accounted for, as bits.
        keepers: the nodes that keep records of the partition, in the order in which to compare with them.
        obstacle: what must happen before the seat can be taken; None: all have consented.
    """

    holders: list[bytes]
    scope: int
    stated: int
    keepers: list[bytes] = field(default_factory=list)
    obstacle: str | None = None


def claim(cluster: ClusterState, seats: list[Seat], asked: Asked) -> Generator[Step, Any, list[Consents]]:
    """Ask all nodes concerned for their consent to take *seats*, and return the outcome for each.

    Raises:
        WaitError: a node cannot be asked.
        DynafastError: a node did not respond.
    """
    for id in asked.needed:
        if cluster.peers[id].link is None:
            raise WaitError(f"{cluster.peers[id].name} must consent to the claim of a seat, and cannot be reached")
    outcomes = {
        seat: Consents(cluster.seats.holders(seat.partition), _scope(cluster, seat), _accounted(cluster, seat))
        for seat in seats
    }
    removals = cluster.membership.removals()
    for id in (*asked.needed, *asked.others):
        peer, conceded = cluster.peers[id], []
        if not (unopposed := [seat for seat in seats if outcomes[seat].obstacle is None]):
            break
        response = yield from Ask(peer, messages.Claim(unopposed, removals))
        for seat, (refusal, served, keeps) in zip(unopposed, response, strict=True):
            outcome = outcomes[seat]
            outcome.stated |= served
            outcome.keepers += [id] if keeps else []
            if refusal is not None:
                outcome.obstacle = f"{peer.name} does not consent to the claim of a seat yet"
                if refusal not in {id, *outcome.holders} and refusal < cluster.own.id:  # the smaller id goes first
                    conceded.append((seat.partition, seat.seat))
        for consenter in asked.needed if conceded else ():
            yield from Ask(cluster.peers[consenter], messages.Unclaim(conceded))
    for outcome in outcomes.values():
        outcome.keepers = [peer.id for peer in best_first(cluster.peers[id] for id in outcome.keepers)]
        if outcome.obstacle is None and outcome.scope & ~outcome.stated:
            outcome.obstacle = "another seat of the partition is moving between other nodes"
    return list(outcomes.values())


def _accounted(cluster: ClusterState, seat: Seat) -> int:
    """Return the seats that no other node needs to state, as bits: *seat*, this node's own, and those of nobody."""
    partition = seat.partition
    stated = 1 << seat.seat | cluster.view.own[partition]
    given_up = [number for number, (to, _) in cluster.given.get(partition, {}).items() if to == NOBODY]
    for lost in (*cluster.seats.lost.get(partition, {}), *cluster.seats.vacant(partition), *given_up):
        stated |= 1 << lost
    return stated
