"""Limits the lag that a node can claim after it has become a replica of a partition.

A node's evidence covers only the partitions that it had. For a new one it depends on what the region had before, so it
counts no further than the best *witness*: an earlier replica that still is one, or a giver that was up to date.
That ends once a witness has all writes up to the takeover, which usually takes a few heartbeats, or once repair has.

Every node applies this limit to every taker, since what it has last heard of one may be older than the takeover. The
taker includes it in its own reports only if the witnesses lag. Otherwise two takers could wait for each other.
"""

from collections.abc import Callable, Collection

from dynafast._ext.request.view import Peer
from dynafast.core.health.arrivals import LONG_AGO_NS


class Takeovers:
    """The takeovers that may have left a region without some writes. All times are those of this node.

    Args:
        claimed_ns: returns up to when a node has all remote writes, by its own evidence.
    """

    def __init__(self, claimed_ns: Callable[[Peer], int]) -> None:
        self._claimed_ns = claimed_ns
        self._open: dict[Peer, dict[frozenset[Peer], int]] = {}  # taker -> witnesses -> the latest takeover

    def add(self, taker: Peer, witnesses: frozenset[Peer], now_ns: int) -> None:
        """Note that a node has become a replica of a partition."""
        self._open.setdefault(taker, {})[witnesses] = now_ns

    def dismiss(self, witness: Peer) -> None:
        """Stop relying on a witness that has given a partition away while it lagged. It may catch up without that."""
        for taker, taken in self._open.items():
            remaining: dict[frozenset[Peer], int] = {}
            for witnesses, taken_ns in taken.items():
                others = witnesses - {witness}
                remaining[others] = max(taken_ns, remaining.get(others, taken_ns))
            self._open[taker] = remaining

    def limit_ns(self, taker: Peer, now_ns: int) -> int:
        """Return up to when a node can speak for the partitions that it has taken."""
        return min(map(self._witnessed_ns, self._open.get(taker, ())), default=now_ns)

    def close(self, taker: Peer, covered_ns: int) -> None:
        """Forget a node's takeovers up to *covered_ns*, and those that a witness has passed."""
        if taker in self._open:
            self._open[taker] = {
                witnesses: taken_ns
                for witnesses, taken_ns in self._open[taker].items()
                if taken_ns > max(covered_ns, self._witnessed_ns(witnesses))
            }

    def keep_only(self, members: Collection[Peer]) -> None:
        """Forget the takeovers of former members."""
        self._open = {taker: taken for taker, taken in self._open.items() if taken and taker in members}

    def _witnessed_ns(self, witnesses: frozenset[Peer]) -> int:
        return max(map(self._claimed_ns, witnesses), default=LONG_AGO_NS)
