"""When to connect to a peer, and how long to wait after a failure. May not: open a connection."""

from collections import deque
from collections.abc import Callable, Mapping

from dynafast.core.health.peer_watch import PATIENCE_MIN_NS
from dynafast.core.membership.join_server import AWAY_NS
from dynafast.protocol.backoff import Backoff

REDIAL_NS = Backoff(50_000_000, 1_000_000_000)
REASONS_MAX = 16  # remembered for each peer, whose seeds and addresses may fail in turn

assert REDIAL_NS.longest < AWAY_NS, "A live member must be dialled before it is removed as a replaced one."


class RedialPolicy:
    """Chooses which of the peers that the core wants a connection to are dialled now.

    Args:
        uniform: returns a random number between its two arguments. It varies the pauses, so that nodes that have lost
            each other do not dial in step.
    """

    def __init__(self, uniform: Callable[[float, float], float]) -> None:
        self._uniform = uniform
        self._in_flight: dict[bytes, int] = {}  # peer -> since when
        self._pauses: dict[bytes, tuple[int, int]] = {}  # peer -> (not before, in nanoseconds; retries so far)
        self._reasons: dict[bytes, deque[str]] = {}  # peer -> why the last dials have failed

    @property
    def busy(self) -> bool:
        """Whether a peer is being dialled."""
        return bool(self._in_flight)

    def due(self, wanted: Mapping[bytes, str], now_ns: int) -> list[tuple[bytes, str]]:
        """Return the peers of *wanted* (node id → address) to dial now. Call `connected` or `failed` for each."""
        if not wanted:
            return []
        due = [
            (peer, address)
            for peer, address in wanted.items()
            if peer not in self._in_flight and self._pauses.get(peer, (0, 0))[0] <= now_ns
        ]
        self._in_flight.update((peer, now_ns) for peer, _ in due)
        return due

    def overdue(self, now_ns: int) -> list[bytes]:
        """Return the peers whose dial has been in flight for longer than a host within reach takes to respond."""
        return [peer for peer, since_ns in self._in_flight.items() if now_ns - since_ns > PATIENCE_MIN_NS]

    def deadlines_ns(self) -> list[int]:
        """Return when each pause ends, and when each dial in flight becomes `overdue`."""
        overdue_ns = [since_ns + PATIENCE_MIN_NS + 1 for since_ns in self._in_flight.values()]
        return overdue_ns + [until_ns for until_ns, _ in self._pauses.values()]

    def connected(self, peer: bytes) -> None:
        """The peer has accepted the connection."""
        self._in_flight.pop(peer, None)
        self._pauses.pop(peer, None)
        self._reasons.pop(peer, None)

    def is_news(self, peer: bytes, reason: str) -> bool:
        """Note why a dial has failed. Return whether to log it: each reason is logged once for each outage."""
        reasons = self._reasons.setdefault(peer, deque(maxlen=REASONS_MAX))
        if reason in reasons:
            return False
        reasons.append(reason)
        return True

    def arrived(self, peer: bytes) -> None:
        """The peer has connected to this node, so it probably runs again: do not wait before the next try."""
        self._pauses.pop(peer, None)

    def failed(self, peer: bytes, now_ns: int) -> None:
        """The peer was not reached: back off before the next try."""
        self._in_flight.pop(peer, None)
        _, retries = self._pauses.get(peer, (0, 0))
        self._pauses[peer] = (now_ns + int(REDIAL_NS.pause(retries) * self._uniform(0.5, 1.0)), retries + 1)
