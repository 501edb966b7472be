"""Which seats this node should take, and from whom. Decides from the members and their seats, and changes neither."""

from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.transfer.scheduler import Transfer

VACANT_NS = 15_000_000_000  # a seat that no entry names for this long counts as lost: gossip would have named an owner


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
        if cluster.seats.serves(cluster.own.id, partition):
            lost = partition in cluster.seats.lost and self.lost_seat(partition) is not None
            return lost or self.giver(partition) is not None
        return cluster.own.id in cluster.targets(partition)

    def is_outdated(self, transfer: Transfer) -> bool:
        """Whether the seat of *transfer* is taken, or its giver or a donor is gone, whose seats must be claimed."""
        nodes = transfer.donors if transfer.giver is None else [transfer.giver]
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

        If there are fewer targets than seats, a target that has a seat also takes those of nodes that are not
        targets. No other node would.
        """
        cluster, seats = self._cluster, self._cluster.seats
        targets = cluster.targets(partition)
        if not seats.serves(cluster.own.id, partition):
            return seats.giver(partition, cluster.own.id, targets)
        if len(targets) < cluster.facts.replicas and cluster.own.id in targets:
            for _, owner in sorted(seats.owners[partition].items()):
                if owner.node not in targets:
                    return owner.node if all(seats.serves(id, partition) for id in targets) else None
        return None

    def lost_seat(self, partition: int) -> Seat | None:
        """Return the seat that this node should claim, or None.

        A gift that its receiver cannot take any more comes first. The lost seats are shared out among the targets
        without a seat, one each. If there are fewer targets than seats, the remaining lost seats are shared out among
        all targets: else nobody would serve them.
        """
        cluster = self._cluster
        back = self.given_back(partition)
        if back is not None:
            return back
        lost = sorted({**cluster.seats.lost.get(partition, {}), **self._vacant(partition)}.items())
        targets = cluster.targets(partition)
        heirs = [id for id in targets if not cluster.seats.serves(id, partition)]
        if len(targets) < cluster.facts.replicas:
            heirs += targets * len(lost)
        shares = zip(lost, heirs, strict=False)
        return next((Seat(partition, seat, k + 1) for (seat, k), id in shares if id == cluster.own.id), None)

    def _vacant(self, partition: int) -> dict[int, int]:
        """Return the seats that no entry has named for so long that their last owner must be lost, each with its k."""
        vacant = self._cluster.seats.vacant(partition)
        if not vacant:
            self._vacant_ns.pop(partition, None)
            return {}
        since_ns = self._vacant_ns.setdefault(partition, self._runner.now_ns)
        return vacant if self._runner.now_ns - since_ns >= VACANT_NS else {}
