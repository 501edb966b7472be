"""Finds the unreachable members that hold up the transfers to this node.

A member keeps its seats until it is removed, however long it is down. Suppose that both hosts of a zone are lost, and
one is replaced. The placement divides the zone's partitions again, so the new node is also a target of some that the
other dead host owns. It copies them from the other zones, but gets their seats only once that host is back or removed.
"""

from collections.abc import Collection

from dynafast._ext.request.view import Peer
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.introduction import UNKNOWN
from dynafast.core.transfer.claim import consenters
from dynafast.core.transfer.needs import Needs
from dynafast.core.transfer.scheduler import Step, Transfer

LOOK_NS = 250_000_000
GROUPS_PER_TICK = 4  # of transfers
DOWN_NS = 3_000_000_000  # a shorter time without a connection may be a restart, or the first dial


class Blockers:
    """The members that are down, and without which transfers cannot continue.

    Attributes:
        names: their names, sorted.
        block_all: whether every transfer waits for one of them.
    """

    def __init__(self, cluster: ClusterState, needs: Needs) -> None:
        self._cluster, self._needs = cluster, needs
        self._unlinked_ns: dict[bytes, int] = {}  # member -> since when this node has had no connection to it
        self._next_ns = 0
        self._down: set[bytes] = set()
        self._unseen: list[Transfer] = []  # those that the look in progress has not reached
        self._found: list[set[bytes]] = []  # for whom the others wait
        self.names: list[str] = []
        self.block_all = False

    def update(self, transfers: Collection[Transfer], now_ns: int) -> None:
        """Continue to look at the members and the transfers, or begin again if that is due."""
        if not self._unseen:
            if now_ns < self._next_ns:
                return
            self._next_ns = now_ns + LOOK_NS
            if not (transfers or self._unlinked_ns or self._found):
                return
            self._down = self._find_down(now_ns, self._cluster.view.peers if transfers else ())
            self._unseen, self._found = list(transfers) if self._down else [], []
        for _ in range(min(len(self._unseen), GROUPS_PER_TICK * self._cluster.group_size)):
            self._found.append(self._awaited(self._unseen.pop(), self._down))
        if not self._unseen:
            self.names = sorted({self._cluster.peers[id].name for id in set().union(*self._found)})
            self.block_all = bool(self._found) and all(self._found)

    def _find_down(self, now_ns: int, peers: Collection[Peer]) -> set[bytes]:
        unlinked = [peer.id for peer in peers if peer.link is None and not peer.me]
        self._unlinked_ns = {id: self._unlinked_ns.get(id, now_ns) for id in unlinked}
        return {id for id, since_ns in self._unlinked_ns.items() if now_ns - since_ns >= DOWN_NS}

    def _awaited(self, transfer: Transfer, down: set[bytes]) -> set[bytes]:
        """Return the members among those that are *down* for which the next step of a transfer waits."""
        cluster, partition = self._cluster, transfer.partition
        if transfer.reason == UNKNOWN:
            return down
        if transfer.donors:
            return down & {transfer.donors[0]}
        givers = {owner.node for owner in cluster.seats.moving.get(partition, {}).values()}
        if transfer.step is Step.COMPARE:
            sources = givers.union(cluster.seats.holders(partition)) - {cluster.own.id}
            return sources if sources <= down else set()
        if transfer.step is not Step.ASK:
            return set()
        if (lost := self._needs.lost_seat(partition)) is not None:
            return down & givers.union(consenters(cluster, lost))
        if (giver := self._needs.giver(partition)) is not None:
            return down & {giver}
        return down & givers.union(cluster.targets(partition))  # no seat is free until another handover ends
