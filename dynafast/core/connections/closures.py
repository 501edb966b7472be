"""Counts and logs the connections that a limit has closed. May not: close a connection.

The first few of each period get a line of their own, and the others a common one. So a storm cannot flood the log.
"""

from collections import Counter
from enum import Enum

from dynafast._ext.wire.connection import Connection
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState

PERIOD_NS = 10_000_000_000
LINES_MAX = 10  # for single connections, in each period and for each limit


class Limit(Enum):
    """Why a node closes a connection. The value is the remedy."""

    OPEN_FILES = "raise ulimit -n, or use fewer connections"
    STALLED_OUTPUT = (
        "the caller stopped reading its responses: check whether it hangs, and check the network. "
        "If it sends a whole pipeline before it reads, keep all such pipelines below 128 MiB together"
    )
    SLOW_SUBSCRIBER = "a subscriber left 4 MiB unread, or all clients 512 MiB: let them read faster, or publish less"
    BAD_FRAMING = "the caller sent a message that is too long or malformed: check its port and its TLS settings"
    UNFINISHED_MESSAGE = (
        "the caller did not finish its handshake, login or message: check its TLS settings, its token and the network"
    )
    HANDSHAKES = "too many TLS handshakes at once: reuse connections, and reconnect with backoff and jitter"

    @property
    def label(self) -> str:
        """The name in the log and in ``status``."""
        return self.name.lower().replace("_", "-")


class Closures(BackgroundTask):
    """The connections that the limits of this node have closed.

    Attributes:
        counts: how many each limit has closed since the node started.
        most: how many connections the limit on open files allows. The node's sockets set it.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.counts = dict.fromkeys(Limit, 0)
        self.most = 0
        self._lines: Counter[Limit] = Counter()  # in this period
        self._unlogged: Counter[Limit] = Counter()
        self._period_ends_ns = 0

    def note(self, limit: Limit, connection: Connection | None = None, *, count: int = 1) -> None:
        """Note that *limit* has closed *connection*, or *count* connections of which nothing is known."""
        self.counts[limit] += count
        if connection is None or self._lines[limit] >= LINES_MAX:
            self._unlogged[limit] += count
            return
        self._lines[limit] += 1
        origin = connection.origin
        known = {"address": origin.address, "user": origin.user}
        caller = {name: value for name, value in known.items() if value}
        self.runner.trace("connection.closed", limit=limit.label, **caller, hint=limit.value)

    def tick(self, now_ns: int) -> None:
        """Once the period is over, log how many connections have had no line of their own."""
        if now_ns < self._period_ends_ns or not (self._lines or self._unlogged):
            return
        for limit, count in self._unlogged.items():
            fields = {"limit": limit.label, "count": count, "hint": limit.value}
            if limit is Limit.OPEN_FILES:
                self.runner.trace("connections.refused", most=self.most, **fields)
            else:
                self.runner.trace("connections.closed", **fields)
        self._lines.clear()
        self._unlogged.clear()
        self._period_ends_ns = now_ns + PERIOD_NS

    def metrics(self) -> dict[str, object]:
        """Return the counts for ``status``."""
        return {"connections_closed": {limit.label: count for limit, count in self.counts.items()}}
