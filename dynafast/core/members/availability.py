"""Counts the partitions that can be read and written with the cluster's quorums, as one node sees its peers.

Keys are spread evenly, so their share is that of the keys. The rules are those of ``_ext/request/quorum.pyx`` and
``ballot.pyx``.
"""

from collections import Counter
from collections.abc import Collection, Iterable

from dynafast._ext.request.view import Peer, distinct_seats
from dynafast.core.background.runner import BackgroundTask
from dynafast.core.members.alarms import Alarms

Seats = tuple[tuple[Peer, int], ...]  # the replicas of a partition, each with its seats as bits
Counts = dict[str, dict[str, int]]  # "ordinary" or "atomic" -> "read" or "write" -> partitions


class _Voters:
    """The nodes that can take part in reads, or those that can take part in writes."""

    def __init__(self, peers: Collection[Peer]) -> None:
        self._peers = set(peers)
        self._hosts = {peer.host for peer in peers}

    def replicas(self, seats: Seats) -> int:
        """Return how many of a partition's own replicas count for a quorum."""
        return distinct_seats([(peer.host, bits) for peer, bits in seats if peer in self._peers])

    def have_quorum(self, seats: Seats, quorum: int) -> bool:
        """Whether replicas and fallbacks make a quorum. It shrinks to the number of hosts that have a replica."""
        hosts = {peer.host for peer, _ in seats}
        fallbacks = len(self._hosts) - len(self._hosts & hosts)
        covered = _count(bits for peer, bits in seats if fallbacks or peer in self._peers)
        return covered >= quorum and self.replicas(seats) + fallbacks >= min(quorum, len(hosts))

    def have_majority(self, seats: Seats, replicas: int) -> bool:
        """Whether the replicas can agree. On fewer hosts than a majority, that takes all seats."""
        majority, hosts = replicas // 2 + 1, len({peer.host for peer, _ in seats})
        if hosts < majority:
            return _count(bits for peer, bits in seats if peer in self._peers) == replicas
        return self.replicas(seats) >= majority


def _count(seats: Iterable[int]) -> int:
    """Return the number of distinct seats in several sets of bits."""
    union = 0
    for bits in seats:
        union |= bits
    return union.bit_count()


class Availability(BackgroundTask):
    """Adds ``available_partitions`` to STATUS."""

    _voters: tuple[list[Peer], list[Peer]] | None = None  # the readers and writers for which `_counts` was computed
    _counts: Counts

    def changed(self, partitions: set[int]) -> None:  # noqa: ARG002 - it is empty if only the members have changed
        """See `BackgroundTask`."""
        self._voters = None

    def figures(self) -> dict[str, object]:
        """See `BackgroundTask`."""
        unwritable = self.runner.task(Alarms).unwritable
        readers = [peer for peer in self.cluster.view.peers if peer.usable]
        writers = [peer for peer in readers if not (unwritable if peer.me else peer.full)]
        if self._voters != (readers, writers):
            self._voters, self._counts = (readers, writers), self._compute(_Voters(readers), _Voters(writers))
        return {"available_partitions": self._counts}

    def _compute(self, readers: _Voters, writers: _Voters) -> Counts:
        facts = self.cluster.facts
        layouts = Counter(tuple(self.cluster.view.seats(partition)) for partition in range(facts.partitions))
        ordinary, atomic = {"read": 0, "write": 0}, {"read": 0, "write": 0}
        for seats, count in layouts.items():
            if readers.replicas(seats) and readers.have_quorum(seats, facts.read_quorum):
                ordinary["read"] += count
            if writers.have_quorum(seats, facts.write_quorum):
                ordinary["write"] += count
            if readers.have_majority(seats, facts.replicas):
                atomic["read"] += count
            if writers.have_majority(seats, facts.replicas):
                atomic["write"] += count
        return {"ordinary": ordinary, "atomic": atomic}
