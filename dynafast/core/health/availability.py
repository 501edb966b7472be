"""Counts the partitions that can be read and written with the cluster's quorums, as one node sees its peers.

Keys are spread evenly, so the share of available partitions is also the share of available keys. Ordinary keys count as
available if they are so in this node's region.
"""

from collections import Counter
from collections.abc import Collection

from dynafast._ext.request.view import Peer, View, count_hosts
from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.alarms import Alarms

Seats = tuple[tuple[Peer, int], ...]  # the replicas of a partition, each with its seats as bits
Layout = tuple[frozenset[tuple[Peer, int]], tuple[int, ...]]  # those, and the lost seats. It decides the availability
Counts = dict[str, dict[str, int]]  # "ordinary" or "atomic" -> "read" or "write" -> partitions


class _Voters:
    """The nodes that can take part in reads, or those that can take part in writes."""

    def __init__(self, peers: Collection[Peer]) -> None:
        self._peers = set(peers)
        self._hosts = {peer.host for peer in peers if not peer.remote}  # of the possible fallbacks

    def votes(self, seats: Seats) -> list[tuple[int, int]]:
        """Return the votes that a partition's own replicas can cast."""
        return [(peer.host, bits) for peer, bits in seats if peer in self._peers]

    def have_quorum(self, seats: Seats, vacant: tuple[int, ...], quorum: int, view: View) -> bool:
        """Whether the replicas make a quorum, with another host as the fallback for each missing one.

        *vacant* has the bits of `ClusterState.vacancies`.
        """
        hosts = {peer.host for peer, _ in seats}
        missing = [bits for peer, bits in seats if peer not in self._peers]
        spread = len(hosts)
        if sum(bits for _, bits in seats).bit_count() < quorum:
            missing += vacant
            spread = max(spread, min(view.most, spread + len(vacant)))
        fallbacks = zip(self._hosts - hosts, missing, strict=False)
        return view.quorums.shortfall([*self.votes(seats), *fallbacks], quorum, spread) is None

    def have_majority(self, seats: Seats, view: View) -> bool:
        """Whether the replicas can agree."""
        return view.quorums.agrees(self.votes(seats), count_hosts(peer for peer, _ in seats))


class Availability(Component):
    """Adds ``available_partitions`` to STATUS."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._voters: tuple[list[Peer], list[Peer]] | None = None  # the readers and writers that `_counts` is for
        self._counts: Counts = {}
        self._layouts = [self._layout(partition) for partition in range(cluster.facts.partitions)]

    def changed(self, partitions: set[int]) -> None:
        """See `Component`. *partitions* is empty if only the members have changed."""
        self._voters = None
        for partition in partitions:
            self._layouts[partition] = self._layout(partition)

    def metrics(self) -> dict[str, object]:
        """See `Component`."""
        unwritable = self.runner.component(Alarms).unwritable
        readers = [peer for peer in self.cluster.view.peers if peer.usable]
        writers = [peer for peer in readers if not (unwritable if peer.me else peer.full)]
        if self._voters != (readers, writers):
            self._voters, self._counts = (readers, writers), self._compute(_Voters(readers), _Voters(writers))
        return {"available_partitions": self._counts if self.runner.requests.unvouched is None else self._unvouched()}

    def _unvouched(self) -> Counts:
        """Return the counts without those of the quorums that this node may not coordinate yet."""
        facts, may_coordinate = self.cluster.facts, self.runner.requests.may_coordinate
        agreement = self.cluster.voters.quorums.majority
        needs = {
            "ordinary": {"read": facts.read_quorum, "write": facts.write_quorum},
            "atomic": {"read": agreement, "write": agreement},
        }
        return {
            kind: {use: count if may_coordinate(needs[kind][use]) else 0 for use, count in counts.items()}
            for kind, counts in self._counts.items()
        }

    def _layout(self, partition: int) -> Layout:
        return frozenset(self.cluster.view.seats(partition)), tuple(self.cluster.seats.lost.get(partition, ()))

    def _compute(self, readers: _Voters, writers: _Voters) -> Counts:
        facts = self.cluster.facts
        view = self.cluster.voters
        local_view = self.cluster.local_view
        examples = dict(zip(self._layouts, range(facts.partitions), strict=True))
        ordinary, atomic = {"read": 0, "write": 0}, {"read": 0, "write": 0}
        for layout, count in Counter(self._layouts).items():
            seats = tuple(view.seats(examples[layout]))
            local = tuple(local_view.seats(examples[layout]))
            vacant = tuple(bits for _, bits in self.cluster.vacancies(examples[layout]))
            if readers.votes(local) and readers.have_quorum(local, vacant, facts.read_quorum, local_view):
                ordinary["read"] += count
            if writers.have_quorum(local, vacant, facts.write_quorum, local_view):
                ordinary["write"] += count
            if readers.have_majority(seats, view):
                atomic["read"] += count
            if writers.have_majority(seats, view):
                atomic["write"] += count
        return {"ordinary": ordinary, "atomic": atomic}
