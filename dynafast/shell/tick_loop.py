"""What a process does for its node at a full tick, in this order. May not: do input or output; callbacks do that."""

from collections.abc import Callable

from dynafast.core.node import Node
from dynafast.protocol.limits import TIMEOUT_DEFAULT_MS
from dynafast.shell.redial import RedialPolicy
from dynafast.shell.sync_interval import SyncInterval

DRAIN_NS = 5_000_000_000  # requests in flight have this long to finish when the node stops
LEAVE_NS = 500_000_000  # after that, clients and other nodes have this long to close their connections

assert DRAIN_NS >= TIMEOUT_DEFAULT_MS * 1_000_000, "A request in flight must have time to get its response."


class TickLoop:
    """Ticks the core, begins the connections and syncs that are due, and stops the node once it has ended itself.

    Args:
        node: the core. The process must call `Node.at` before each `tick`.
        uniform: returns a random number between its two arguments.
        interval: says when to sync although no response waits for that; None in durability ``group``.
        pump: sends what the core has produced, and begins a sync if a response waits for one.
        dial: begins to connect to a peer, given its id and address. Its end goes to `dialler` or to `dial_failed`.
        sync: begins a sync, unless one is in flight.
        ended: called with the reason when the node has ended itself and stops permanently.

    Attributes:
        dialler: chooses the peers to dial.
        stopping: whether the node has begun to stop.
    """

    def __init__(
        self,
        node: Node,
        *,
        uniform: Callable[[float, float], float],
        interval: SyncInterval | None,
        pump: Callable[[], None],
        dial: Callable[[bytes, str], None],
        sync: Callable[[], None],
        ended: Callable[[str], None],
    ) -> None:
        self.dialler = RedialPolicy(uniform)
        self.stopping = False
        self._node = node
        self._interval = interval
        self._pump = pump
        self._dial = dial
        self._sync = sync
        self._ended = ended
        self._drained_by_ns = 0
        self._left_by_ns = 0  # 0: requests are still in flight

    def tick(self, now_ns: int) -> bool:
        """Do what is due. Return whether the node has stopped, so that its process may end."""
        self._node.tick()
        self._pump()
        for peer in self._node.arrived():
            self.dialler.arrived(peer)
        for peer in self.dialler.overdue(now_ns):
            self._node.dial_is_overdue(peer)
        for peer, address in self.dialler.due(self._node.wanted(), now_ns):
            self._dial(peer, address)
        if self._interval is not None and self._interval.due(self._node.unsynced_bytes, now_ns):
            self._sync()
        self._state_deadlines(now_ns)
        if self.stopping:
            return self._has_stopped(now_ns)
        if self._node.ended is not None:
            self._ended(self._node.ended)
            self.stop(now_ns)
        return False

    def dial_failed(self, peer: bytes, now_ns: int) -> None:
        """A peer was not reached: have a tick dial it again after a pause. The process must call `Node.at` first."""
        self.dialler.failed(peer, now_ns)
        self._state_deadlines(now_ns)

    def _state_deadlines(self, now_ns: int) -> None:
        deadlines_ns = self.dialler.deadlines_ns()
        if self._interval is not None and self._node.unsynced_bytes:
            deadlines_ns.append(self._interval.next_ns)
        runner = self._node.runner
        for deadline_ns in deadlines_ns:
            if deadline_ns > now_ns:
                # The core's clock may have another origin than that of the process.
                runner.agenda.tick_all_by(runner.now_ns + deadline_ns - now_ns)

    def _has_stopped(self, now_ns: int) -> bool:
        if self._node.awaits_redis_clients:
            self._drained_by_ns = now_ns + DRAIN_NS
            return False
        if not self._left_by_ns:
            if self._node.busy and now_ns < self._drained_by_ns:
                return False
            # If the node closed the connections itself, requests could be on their way, and clients could not know
            # whether they were done.
            self._node.dismiss()
            self._pump()
            self._left_by_ns = now_ns + LEAVE_NS
        return not self._node.callers or now_ns >= self._left_by_ns

    def stop(self, now_ns: int) -> None:
        """Begin `Node.stop`. Once the Redis clients have gone, the requests in flight have `DRAIN_NS` to finish."""
        if not self.stopping:
            self._node.stop()
            self.stopping = True
            self._drained_by_ns = now_ns + DRAIN_NS
