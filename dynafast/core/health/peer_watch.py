"""What the failure detector has learnt from the heartbeats of one peer: its distance, and the silence allowed to it.

A stall is no distance. It delays only the one heartbeat in flight, so the distance is the least of the last few times.
A response that was overdue lengthens the patience at once, since the peer may have become slow. But if the next ones
are prompt again, that was a stall, and the patience is what it was before. So a second freeze is noticed like a first.
"""

from collections import deque
from dataclasses import dataclass

from dynafast._ext.request.view import Peer
from dynafast.protocol.limits import SUSPICION_MAX_MS

PATIENCE_MIN_NS = 600_000_000
PATIENCE_MAX_NS = SUSPICION_MAX_MS * 1_000_000
RECENT_COUNT = 3  # heartbeats
PROMPT_NS = 100_000_000  # beyond the usual time


@dataclass(slots=True)
class _Average:
    """The times that a peer took to respond, averaged as in TCP."""

    mean_ns: int = 0
    spread_ns: int = 0

    def with_time(self, took_ns: int) -> _Average:
        if not self.mean_ns:
            return _Average(took_ns, took_ns // 2)
        error_ns = took_ns - self.mean_ns
        return _Average(self.mean_ns + error_ns // 8, self.spread_ns + (abs(error_ns) - self.spread_ns) // 4)


class PeerWatch:
    """How quickly one peer usually responds, and whether it owes a response."""

    __slots__ = (
        "_average",
        "_before_stall",
        "_recent_ns",
        "congested",
        "look_ns",
        "owes",
        "peer",
        "pinged_ns",
        "sent_ns",
        "stalled",
        "waits",
    )

    def __init__(self, peer: Peer) -> None:
        self.peer = peer
        self.waits = False  # whether a heartbeat is in flight
        self.owes = False  # the same, or the last one has timed out because this node was paused
        self.sent_ns = 0  # when the last heartbeat was sent, or the first of those that the peer owes
        self.pinged_ns = 0  # when the last heartbeat of the peer itself arrived
        self.look_ns = 0  # when to look at the peer next
        self.congested = False  # whether a long message has held up the heartbeat in flight
        self.stalled = False  # whether the peer's disk does not finish a sync
        self._average = _Average()
        self._before_stall: _Average | None = None
        self._recent_ns: deque[int] = deque(maxlen=RECENT_COUNT)

    def distance_ns(self) -> int:
        """Return how long a round trip takes if nothing holds it up; 0 if no heartbeat has returned yet."""
        return min(self._recent_ns) if self._recent_ns else 0

    def patience_ns(self) -> int:
        """Return how long the peer may be silent before it is suspected."""
        wanted_ns = 2 * self._average.mean_ns + 8 * self._average.spread_ns
        return PATIENCE_MIN_NS if wanted_ns < PATIENCE_MIN_NS else min(PATIENCE_MAX_NS, wanted_ns)

    def silence_ns(self, now_ns: int) -> int:
        """Return for how long the peer has been silent while it owes a response; 0 if it owes none."""
        return now_ns - max(self.sent_ns, self.peer.heard_ns) if self.owes else 0

    def record_response(self, took_ns: int) -> None:
        """Learn from a response that took *took_ns*."""
        if self._before_stall is None and took_ns > self.patience_ns():
            self._before_stall = self._average
        self._average = self._average.with_time(took_ns)
        self._recent_ns.append(took_ns)
        if self._before_stall is not None and max(self._recent_ns) <= self._before_stall.mean_ns + PROMPT_NS:
            self._average = self._before_stall
            self._before_stall = None
