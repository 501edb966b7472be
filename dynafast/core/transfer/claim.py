"""Claims the seats of removed nodes: a target without a seat claims one, with the consent of the other replicas.

The claimant asks every node that serves a seat of the partition or should serve one. Each of them consents, durably, to
one claimant per seat only, and states which seats it serves. When the stated seats and the lost seats are all N seats
of the partition, the claimant compares its records with every node that keeps any of the partition. Then it takes the
seat, with k one higher. From its consent on, a node no longer counts the removed node in quorums. So the claimant finds
every write that the removed node has acknowledged together with a node that consents.

Two other seats are claimed in the same way. If a node is removed before it takes a seat that it was given, the giver
claims that seat back. And a target claims a seat that no member entry has named for a while: all members must consent.
"""

from collections.abc import Collection, Generator
from typing import Any

from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Ask
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster import identity
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.gossip import Gossip
from dynafast.core.membership.reachability import may_seat
from dynafast.core.repair.corrupt_records import NOBODY
from dynafast.errors import DynafastError, PeerProtocolError, StoreError
from dynafast.protocol import Op, is_uint
from dynafast.storage.interface import Batch

CLAIMS_MAX = 256  # in one message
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
        return {Op.CLAIM: self._claim, Op.UNCLAIM: self._unclaim}

    def granted(self, partition: int) -> bool:
        """Whether another node claims a seat of *partition* with this node's consent."""
        return any((partition, seat) in self._grants for seat in range(self.cluster.facts.replicas))

    def tick(self, now_ns: int) -> None:
        """Forget the consents to claims that have ended."""
        if not self._grants or now_ns < self._next_ns:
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

    def _forget(self, places: "Collection[tuple[int, int]]") -> None:
        if places:
            batch = Batch()
            for place in sorted(places):
                identity.delete_grant(batch, *place)
            self.cluster.write(batch)
            for place in places:
                del self._grants[place]
                self._asked_ns.pop(place, None)

    def _unclaim(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """UNCLAIM [[[partition, seat], ...]] -> null: the asker revokes its claims to these seats."""
        match fields:
            case [[*places]] if len(places) <= CLAIMS_MAX and all(
                isinstance(place, list) and len(place) == 2 and all(map(is_uint, place)) for place in places
            ):
                pass
            case _:
                raise PeerProtocolError(f"UNCLAIM must list at most {CLAIMS_MAX} [partition, seat]")
        asker = connection.peer
        self._forget({(p, seat) for p, seat in places if self._grants.get((p, seat), (b"", 0))[0] == asker})
        self.runner.after_sync(lambda: connection.reply(id, None))

    def _claim(self, connection: Connection, id: int, fields: list[Any]) -> None:
        """CLAIM [[[partition, seat, k], ...], removals] -> [[refusal, seats, keeps], ...].

        *refusal* is null if this node consents, else the id that `_refusal` returns. *seats* are those of the partition
        that this node serves, as bits. *keeps* says whether this node keeps any records of the partition.
        """
        match fields:
            case [[*listed], removals] if len(listed) <= CLAIMS_MAX:
                claims = self.cluster.seats.from_wire(listed)
                self.runner.component(Gossip).check_heard(connection.peer, removals)
            case _:
                raise PeerProtocolError(f"CLAIM must list at most {CLAIMS_MAX} [partition, seat, k]")
        cluster = self.cluster
        asker = connection.peer
        response: list[list[object]] = []
        fresh: dict[tuple[int, int], tuple[bytes, int]] = {}
        for partition, seat, k in claims:
            place = (partition, seat)
            refusal = self._refusal(asker, place, k)
            if refusal is None:
                fresh[place] = (asker, k)
                self._asked_ns[place] = self.runner.now_ns
            keeps = cluster.replica.mode(partition) != MODE_NONE
            response.append([refusal, cluster.view.own[partition], keeps])
        batch = Batch()
        for place, (claimant, k) in sorted(fresh.items()):
            if self._grants.get(place) != (claimant, k):
                identity.put_grant(batch, *place, claimant, k)
        cluster.write(batch)
        self._grants.update(fresh)
        self.runner.after_sync(lambda: connection.reply(id, response))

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
    if seat.seat in cluster.seats.vacant(seat.partition):
        # Nobody knows who took it last, so every member must confirm that it knows of no owner.
        concerned = {entry.id for entry in cluster.membership.members()}
    else:
        concerned = {*cluster.seats.holders(seat.partition), *cluster.targets(seat.partition)}
    return sorted(concerned - {cluster.own.id})


def claim(task: BackgroundTask, seat: Seat) -> Generator[Ask, Any, list[bytes]]:
    """Ask all nodes concerned for their consent to take *seat*; return those that keep records of its partition.

    Raises:
        WaitError: a node refuses or cannot be asked, or another seat of the partition is changing hands.
        DynafastError: a node did not respond.
    """
    cluster, partition = task.cluster, seat.partition
    holders = cluster.seats.holders(partition)
    needed = consenters(cluster, seat)
    vacant = cluster.seats.vacant(partition)
    others = [] if holders else [peer.id for peer in cluster.linked_peers() if peer.id not in needed]
    for id in needed:
        if cluster.peers[id].link is None:
            raise WaitError(f"{cluster.peers[id].name} must consent to the claim of a seat, and cannot be reached")
    stated = 1 << seat.seat | cluster.view.own[partition]
    given_up = [number for number, (to, _) in cluster.given.get(partition, {}).items() if to == NOBODY]
    for lost in (*cluster.seats.lost.get(partition, {}), *vacant, *given_up):
        stated |= 1 << lost
    keepers: list[bytes] = []
    removals = task.cluster.membership.removals()
    for id in [*needed, *others]:
        peer = cluster.peers[id]
        response = yield Ask(peer, Op.CLAIM, [[list(seat)], removals])
        match response:
            case [[refusal, seats, bool(keeps)]] if is_uint(seats) and (refusal is None or isinstance(refusal, bytes)):
                pass
            case _:
                raise PeerProtocolError("a response to CLAIM must list [refusal, seats, keeps]")
        if refusal is not None:
            if refusal not in {id, *holders} and refusal < cluster.own.id:  # of two claimants the smaller id goes first
                for asked in needed:
                    yield Ask(cluster.peers[asked], Op.UNCLAIM, [[[partition, seat.seat]]])
            raise WaitError(f"{peer.name} does not consent to the claim of a seat yet")
        stated |= seats
        if keeps:
            keepers.append(id)
    if stated != (1 << cluster.facts.replicas) - 1:
        raise WaitError("another seat of the partition is moving between other nodes")
    return keepers
