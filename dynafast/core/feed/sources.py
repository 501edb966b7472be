"""Which logs make up the feed: those of all nodes, or with a primary region only those of its nodes.

A replica logs whatever reaches it, so the primary's logs also name the writes of other regions, once they have arrived.
So "caught up" covers what the primary has acknowledged, but not what other regions have acknowledged within its lag.

While the primary is closed or lost, nodes of another region have its voting seats. Such a node *stands in*: its log is
part of the feed from its first voting seat on, until the primary has all of them back. Its member entry has that term.
The term begins early enough to cover the node's writes that may not have reached the primary. Earlier entries are in
the primary's logs too, so consumers skip them, and it does not matter if they are trimmed.
"""

from collections import deque
from collections.abc import Collection

from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.identity import ClusterFacts
from dynafast.core.cluster.seats import Seat
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.log import FeedLog
from dynafast.core.health.region_lag import RegionLag
from dynafast.protocol import LOG_START
from dynafast.protocol.limits import TIMEOUT_DEFAULT_MS
from dynafast.protocol.messages import Term
from dynafast.storage.interface import Batch

LOOK_NS = 1_000_000_000
MARKS_MAX = 64
# The lag covers acknowledged writes, and a write is logged before it is acknowledged.
IN_FLIGHT_NS = TIMEOUT_DEFAULT_MS * 1_000_000


def _is_outside(entry: Entry, facts: ClusterFacts) -> bool:
    return facts.primary is not None and facts.region_of(entry.zone) != facts.primary_region


def is_listed(entry: Entry, facts: ClusterFacts) -> bool:
    """Whether a node's log is part of the feed, or ever was."""
    return not _is_outside(entry, facts) or entry.term is not None


def is_source(entry: Entry, facts: ClusterFacts) -> bool:
    """Whether what a node logs now is part of the feed."""
    return not _is_outside(entry, facts) or (entry.term is not None and entry.term.end is None)


class StandIn(BackgroundTask):
    """Begins and ends the terms of a node outside the primary region.

    Attributes:
        log: the log of this node, which `Node` sets; None: the feed is off.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.log: FeedLog | None = None
        self._next_ns = 0
        self._arrived: bytes | None = None  # the primary has all writes up to this position
        self._marks: deque[tuple[int, bytes]] = deque()  # later heads, each with its time

    def tick(self, now_ns: int) -> None:
        """Note how much of the log has reached the primary, and end the term once the primary has its seats back."""
        cluster = self.cluster
        if not _is_outside(cluster.own, cluster.facts) or now_ns < self._next_ns:
            return
        self._next_ns = now_ns + LOOK_NS
        term = cluster.own.term
        if term is not None and term.end is None:
            if not cluster.given and self._is_primary_seated():
                self.runner.requests.commit()
                self._arrived = None
                self._marks.clear()
                cluster.change_own(Batch(), term=term._replace(end=self.log.head if self.log else term.start))
        elif any(cluster.voters.own):
            # The node that has created the cluster has every seat without taking it.
            cluster.change_own(Batch(), term=self._next_term())
        elif self.log is not None and cluster.me not in cluster.voters.peers:
            self._follow_lag(self.log, now_ns)

    def term_with(self, taken: Collection[Seat]) -> Term | None:
        """Return the term that begins when this node takes some seats; None if none does."""
        cluster = self.cluster
        votes = any(cluster.voters.scope >> seat.seat & 1 for seat in taken)
        return self._next_term() if votes and not is_source(cluster.own, cluster.facts) else None

    def _next_term(self) -> Term:
        last = self.cluster.own.term
        previous = LOG_START if last is None or last.end is None else last.end
        return Term(previous, self._arrived or previous, None)

    def _is_primary_seated(self) -> bool:
        """Whether nodes of the primary region serve all voting seats."""
        cluster = self.cluster
        inside = {entry.id for entry in cluster.members() if not _is_outside(entry, cluster.facts)}
        seats = cluster.facts.seats_in(cluster.facts.primary_region or 0)
        return all(seat in owners and owners[seat].node in inside for owners in cluster.seats.owners for seat in seats)

    def _follow_lag(self, log: FeedLog, now_ns: int) -> None:
        if len(self._marks) < MARKS_MAX:
            self._marks.append((now_ns, log.head))
        complete_ns = self.runner.component(RegionLag).complete_ns(self.cluster.facts.primary_region or 0)
        while self._marks and self._marks[0][0] + IN_FLIGHT_NS <= complete_ns:
            self._arrived = self._marks.popleft()[1]
