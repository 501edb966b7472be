"""Which seats this node should take, and from whom. Decides from the members and their seats, and changes neither."""

from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership import gossip
from dynafast.core.transfer.scheduler import Transfer

VACANT_NS = 15_000_000_000  # a seat that no entry names for this long counts as lost: gossip would have named an owner

assert VACANT_NS > gossip.PERIOD_NS + gossip.RESPONSE_MS * 1_000_000, "Gossip must have time to name a seat's owner."


class Needs:
    """The seats that this node lacks."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        self._cluster, self._runner = cluster, runner
        self._vacant_ns: dict[int, int] = {}  # partition -> since when no entry names one of its seats

    def seat_of(self, partition: int) -> bool:
        """Whether this node needs a seat of *partition*, or one more."""
        cluster = self._cluster
        if self.given_back(partition) is not None:
            return True
        groups = [group for group in cluster.seat_groups(partition) if cluster.own.id in group.targets]
        if any(cluster.own.id not in group.owners for group in groups):
            return True
        if not groups:
            return False
        unserved = {**cluster.seats.lost.get(partition, {}), **cluster.seats.vacant(partition)}
        return self._inherited(partition, unserved) is not None or self.giver(partition) is not None

    def is_outdated(self, transfer: Transfer) -> bool:
        """Whether the seat of *transfer* is taken, or its giver or a donor is gone, whose seats must be claimed."""
        nodes = transfer.donors if transfer.giver is None else [transfer.giver]
        # `Seating` checks this again before it serves a seat. Here it saves the comparisons that would come first.
        is_taken = transfer.seat is not None and self._cluster.seats.is_taken(transfer.seat)
        return is_taken or not all(map(self._cluster.membership.is_member, nodes))

    def given_back(self, partition: int) -> Seat | None:
        """Return a seat that this node gave to a node which was gone before it took the seat; None if there is none."""
        for seat, (to, k) in sorted(self._cluster.given.get(partition, {}).items()):
            if not self._cluster.membership.is_member(to):
                return Seat(partition, seat, k + 1)
        return None

    def giver(self, partition: int) -> bytes | None:
        """Return the owner that this node, a target, may ask for a seat; None if there is none.

        Within a region, an owner in this node's zone comes first. Otherwise, if two zones get a machine at once, one of
        them could take the other's seat, and hold a majority until the second machine has its data.
        """
        cluster = self._cluster
        entries = cluster.membership.entries
        for group in cluster.seat_groups(partition):
            givers = [owner for owner in group.owners if group.may_give(owner, cluster.own.id)]
            if givers and cluster.peers[givers[0]].remote:
                return givers[0]
            if givers:
                return min(givers, key=lambda owner: entries[owner].zone != cluster.own.zone)
        return None

    def lost_seat(self, partition: int) -> Seat | None:
        """Return the seat that this node should claim, or None. A gift that its receiver cannot take comes first."""
        cluster = self._cluster
        back = self.given_back(partition)
        if back is not None:
            return back
        return self._inherited(partition, {**cluster.seats.lost.get(partition, {}), **self._vacant(partition)})

    def _inherited(self, partition: int, unserved: dict[int, int]) -> Seat | None:
        """Return the first of the *unserved* seats that falls to this node. Each is given with its last k."""
        cluster = self._cluster
        lost = sorted(unserved.items())
        shares: list[tuple[tuple[int, int], bytes]] = []
        for group in cluster.seat_groups(partition) if lost else ():
            of_group = [(seat, k) for seat, k in lost if seat in group.seats]
            shares += zip(of_group, group.heirs(len(of_group)), strict=False)
        return next((Seat(partition, seat, k + 1) for (seat, k), id in shares if id == cluster.own.id), None)

    def _vacant(self, partition: int) -> dict[int, int]:
        """Return the seats that no entry has named for so long that their last owner must be lost, each with its k."""
        vacant = self._cluster.seats.vacant(partition)
        if not vacant:
            self._vacant_ns.pop(partition, None)
            return {}
        since_ns = self._vacant_ns.setdefault(partition, self._runner.now_ns)
        return vacant if self._runner.now_ns - since_ns >= VACANT_NS else {}
