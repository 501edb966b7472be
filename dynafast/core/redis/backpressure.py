"""Shortens the pipelines of Redis clients while their node is busy (`dynafast.core.background.admission`).

A busy node finishes no more commands by beginning more at once. It only delays heartbeats and other clients. So it
halves the number of requests that each connection may have in flight, and the other commands wait in the socket.
"""

from collections.abc import Iterable

from dynafast._ext.wire.resp import WINDOW_MAX, RespConnection

WINDOW_MIN = 16  # enough for the writes of one client to share their fsyncs
GROW_NS = 1_000_000_000  # the window doubles each time that the node was not busy for this long


class Backpressure:
    """Sets the `window` of all Redis connections of a node."""

    def __init__(self) -> None:
        self.window = WINDOW_MAX
        self._busy_ns = self._grow_ns = 0

    def tick(self, now_ns: int, busy_ns: int, connections: Iterable[RespConnection]) -> None:
        """Adjust the window. *busy_ns* is for how long the node has been busy since its start."""
        if busy_ns > self._busy_ns:
            window = max(WINDOW_MIN, self.window // 2)
        elif now_ns >= self._grow_ns:
            window = min(WINDOW_MAX, self.window * 2)
        else:
            return
        self._busy_ns, self._grow_ns = busy_ns, now_ns + GROW_NS
        if window != self.window:
            self.window = window
            for connection in connections:
                connection.window = window
