"""Finds the peers that respond to heartbeats much later than comparable peers do.

Distance is no fault. A peer's *delay* is therefore its round-trip time beyond the best that any peer of its zone has
shown. It is compared with the delays of the other hosts in that zone, or with those of all other hosts if the zone has
no other. So a distant zone has no outliers, and neither has a cluster in which every node is slow.

Load is no fault either, since it would follow the clients to the next node. Each response says for how long its sender
has been busy with requests, and a delay that this explains does not count against the sender.

Only one heartbeat to a peer is in flight, so the slowest peers give the fewest samples. Two rules keep them from being
the last to be found. A very long delay counts twice. A heartbeat that is given up with its connection counts too, and
the peer's times outlive that connection.
"""

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from dynafast.core.cluster.entries import Entry

WINDOW = 32  # heartbeats
LATE_COUNT = 4  # late heartbeats in the window that make a peer an outlier. One pause delays only one.
VERY_LATE_NS = 1_000_000_000  # a longer delay counts twice
LATE_MIN_NS = 100_000_000  # a heartbeat is late if its delay is above this,
LATE_FACTOR = 4  # and above this many times the median of comparable peers
STAY_NS = 15_000_000_000  # a peer remains slow for this long after it last stood out
BEST_DECAY = 2000  # the best time follows a longer route within about this many heartbeats


@dataclass(slots=True)
class _RoundTrips:
    best_ns: int
    recent_ns: deque[int] = field(default_factory=lambda: deque(maxlen=WINDOW))
    busy_ns: deque[int] = field(default_factory=lambda: deque(maxlen=WINDOW))  # the peer's, around each of those
    worst_ns: int = 0  # of the recent ones
    busy_total_ns: int = 0
    kept_until_ns: int = 0  # even without a connection

    def add(self, took_ns: int) -> None:
        """Append a recent time."""
        drops_worst = len(self.recent_ns) == WINDOW and self.recent_ns[0] == self.worst_ns
        self.recent_ns.append(took_ns)
        if drops_worst or took_ns > self.worst_ns:
            self.worst_ns = max(self.recent_ns)

    def unexplained_ns(self) -> list[int]:
        """Return the recent times, without those for which the peer was busy for most of the delay."""
        pairs = zip(self.recent_ns, self.busy_ns, strict=True)
        return [took_ns for took_ns, busy_ns in pairs if 2 * busy_ns <= max(0, took_ns - self.best_ns)]


class Outliers:
    """One node's opinion of its peers.

    Attributes:
        slow: the id of each slow peer -> until when it counts as slow.
    """

    def __init__(self) -> None:
        self.slow: dict[bytes, int] = {}
        self._trips: dict[bytes, _RoundTrips] = {}

    def record(self, peer: bytes, took_ns: int, busy_total_ns: int = 0) -> None:
        """Note the round-trip time of a heartbeat, and for how long the peer has been busy since its start."""
        trips = self._trips.get(peer)
        if trips is None:
            trips = self._trips[peer] = _RoundTrips(took_ns, busy_total_ns=busy_total_ns)
        trips.best_ns = min(took_ns, trips.best_ns + (took_ns - trips.best_ns) // BEST_DECAY)
        trips.add(took_ns)
        busy_ns, trips.busy_total_ns = max(0, busy_total_ns - trips.busy_total_ns), busy_total_ns
        if trips.busy_ns:  # a response cannot report the work that has held it up after it was written
            trips.busy_ns[-1] += busy_ns
        trips.busy_ns.append(busy_ns)

    def record_silence(self, peer: bytes, waited_ns: int, now_ns: int) -> None:
        """Note that a connection is closed because its heartbeat has had no response for *waited_ns*."""
        trips = self._trips.get(peer)
        if trips is not None:
            self.record(peer, waited_ns, trips.busy_total_ns)
            trips.kept_until_ns = now_ns + STAY_NS

    def was_late(self, peer: bytes) -> bool:
        """Whether a peer has lately responded late. More frequent heartbeats then show sooner whether it is slow."""
        trips = self._trips.get(peer)
        return trips is not None and trips.worst_ns > trips.best_ns + LATE_MIN_NS

    def judge(self, connected: Iterable[Entry], now_ns: int) -> None:
        """Compare the *connected* peers on other hosts with each other, and forget the peers that are gone."""
        peers = [peer for peer in connected if peer.id in self._trips]
        silent = {id: trips for id, trips in self._trips.items() if now_ns < trips.kept_until_ns}
        trips = self._trips = silent | {peer.id: self._trips[peer.id] for peer in peers}
        peers = [peer for peer in peers if len(trips[peer.id].recent_ns) >= LATE_COUNT]
        best_ns: dict[str, int] = {}
        for peer in peers:
            own_ns = trips[peer.id].best_ns
            best_ns[peer.zone] = min(own_ns, best_ns.get(peer.zone, own_ns))

        def delay_ns(peer: Entry, times_ns: Collection[int], count: int) -> int:
            """Return the delay that *count* of a peer's round-trip times have reached."""
            delays_ns = [took_ns - best_ns[peer.zone] for took_ns in times_ns]
            delays_ns += [late_ns for late_ns in delays_ns if late_ns > VERY_LATE_NS]
            return sorted(delays_ns)[-count] if len(delays_ns) >= count else 0

        self.slow = {id: until_ns for id, until_ns in self.slow.items() if now_ns < until_ns}
        late = [peer for peer in peers if trips[peer.id].worst_ns - best_ns[peer.zone] > LATE_MIN_NS]
        late = [peer for peer in late if delay_ns(peer, trips[peer.id].recent_ns, LATE_COUNT) > LATE_MIN_NS]
        if not late:
            return
        # When all peers become slow, one is the first to reach the count. So half the count is enough for the others.
        usual_ns = {peer.id: delay_ns(peer, trips[peer.id].recent_ns, LATE_COUNT // 2) for peer in peers}
        for peer in late:
            others_ns = sorted(usual_ns[other.id] for other in _comparable(peer, peers))
            late_ns = delay_ns(peer, trips[peer.id].unexplained_ns(), LATE_COUNT)
            if others_ns and late_ns > max(LATE_MIN_NS, LATE_FACTOR * others_ns[len(others_ns) // 2]):
                self.slow[peer.id] = now_ns + STAY_NS


def _comparable(peer: Entry, peers: list[Entry]) -> list[Entry]:
    others = [other for other in peers if other.host != peer.host]
    return [other for other in others if other.zone == peer.zone] or others
