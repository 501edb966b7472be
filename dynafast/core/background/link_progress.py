"""Timeouts between nodes that follow progress: the time that a message spends on a narrow link does not count.

A record of 4 MB needs four seconds at 8 Mbit/s, and so does everything behind it. A fixed timeout would resend it
endlessly. Two signals tell a narrow link from a dead one:

* Bytes that arrive. A node sees a long response grow. It cannot see how far its own long request has come, so the peer
  sends it a *progress notice* several times a second.
* Heartbeats. A connection keeps its order, so the response to a heartbeat proves that all earlier requests have reached
  the peer, and that all of the peer's earlier responses have come back.

A request therefore fails if the link is silent for its whole timeout, or if the peer has had it for that long without
responding.
"""

from collections import defaultdict
from dataclasses import dataclass

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.cluster.state import ClusterState
from dynafast.protocol import Op

LOOK_NS = 100_000_000  # between two looks at the connections,
LOOK_EACH_NS = 500_000  # or this much for each of them, if that is longer
CHECK_MS = 250  # between two checks of a request that has no response yet
SLOW_NS = 400_000_000  # records that travel for longer are likely to be overtaken by a GC epoch
NARROW_NS = 10_000_000_000  # a link counts as narrow for so long after a message was seen half-way
GC_PAUSE_NS = 5_000_000_000  # how long GC pauses after such records: long enough for the next ones to be sent

# Requests that move records for repair or for a transfer.
RECORDS = frozenset({Op.MERGE, Op.HINT, Op.READ, Op.STREAM})
# Requests for which a client waits. They follow progress only if no other replica can take the peer's place.
AWAITED = frozenset({Op.LIST, Op.SAME_ROOTS, Op.PAGE, Op.LOCAL_PAGE, Op.MATCH, Op.CONFIRM, Op.SETTLE, Op.LOAD})
AWAITED |= {Op.WIDE_PAGE, Op.WIDE_LOCAL_PAGE}
# Requests whose timeout is fixed, because a late response is useless: permits lapse, and clients or operators wait.
FIXED = frozenset({Op.PERMIT, Op.LEAVE, Op.STAY, Op.REMOVE, Op.WEIGHT, Op.UPGRADE, Op.STANDBY, Op.MAY_GROW})
FIXED |= {Op.PUBLISH, Op.GOODBYE, Op.SUBSCRIPTIONS, Op.SCRIPTS, Op.FLUSHING}


@dataclass(slots=True)
class Flow:
    """What has moved on the link to one peer.

    Attributes:
        moved_ns: when a part of a long message last arrived, at either end.
        held_ns: when that last happened twice without a response in between.
        echoed_ns: the send time of the last heartbeat to which the peer has responded.
        pauses_gc: whether that response said that the peer is moving records over a narrow link.
    """

    moved_ns: int = 0
    held_ns: int = 0
    echoed_ns: int = 0
    pauses_gc: bool = False


@dataclass(slots=True)
class _Input:
    """How many bytes of an incomplete message a connection had at the last look, and when they last changed."""

    size: int = 0
    moved_ns: int = 0


class LinkProgress:
    """Watches the connections of one node with its peers.

    Attributes:
        flows: node id -> what has moved on the link to that node.
        pauses_gc_until_ns: until when this node asks all members to begin no GC. Otherwise a new GC epoch could
            invalidate every attempt to move records over a narrow link.
    """

    def __init__(self, cluster: ClusterState) -> None:
        self._cluster = cluster
        self._inputs: dict[Connection, _Input] = {}
        self._next_ns = 0
        self.flows: defaultdict[bytes, Flow] = defaultdict(Flow)
        self.pauses_gc_until_ns = 0

    def watch(self, connection: Connection) -> None:
        """Watch a connection to or from a peer until it ends."""
        self._inputs[connection] = _Input()

    def forget(self, connection: Connection) -> None:
        """A connection has ended."""
        self._inputs.pop(connection, None)

    def tick(self, now_ns: int) -> None:
        """Note which long messages have grown. If one is a request, send its sender a progress notice."""
        if now_ns < self._next_ns:
            return
        self._next_ns = now_ns + max(LOOK_NS, LOOK_EACH_NS * len(self._inputs))
        for connection, seen in self._inputs.items():
            before, seen.size = seen.size, connection.incomplete_bytes
            if seen.size in (0, before) or connection.closing:
                continue
            seen.moved_ns = now_ns
            if connection.role == "link":
                self.note_moved(connection.peer, now_ns)
            else:
                connection.request(Op.OK, 0, [None])

    def note_moved(self, peer: Peer, now_ns: int) -> None:
        """Note that a part of a long message to or from *peer* has arrived."""
        flow = self.flows[peer.id]
        if flow.moved_ns > peer.heard_ns:
            flow.held_ns = now_ns
        flow.moved_ns = now_ns

    def moved_ns(self, connection: Connection) -> int:
        """Return when a part of a long message last arrived through *connection*; 0: never."""
        return self._inputs.get(connection, _Input()).moved_ns

    def alive_ns(self, peer: Peer) -> int:
        """Return when the link to *peer* last showed a sign of life: a response, or progress."""
        return max(peer.heard_ns, self.flows[peer.id].moved_ns)

    def is_narrow(self, peer: Peer, now_ns: int) -> bool:
        """Whether messages to or from *peer* have lately taken a noticeable time to arrive."""
        moved_ns = self.flows[peer.id].moved_ns
        return moved_ns > 0 and now_ns - moved_ns < NARROW_NS

    def holds_up_responses(self, peer: Peer, now_ns: int) -> bool:
        """Whether a long message has lately kept all responses of *peer* waiting, so that its silence proves nothing.

        `is_narrow` is too weak for that. One look can catch a message half-way on the fastest link.
        """
        held_ns = self.flows[peer.id].held_ns
        return held_ns > 0 and now_ns - held_ns < NARROW_NS

    def can_spare(self, peer: Peer) -> bool:
        """Whether every key has its usual quorums without the host of *peer*."""
        view = self._cluster.voters if peer.remote else self._cluster.local_view
        if view.most <= max(view.quorums.usual, view.quorums.seats_to_agree(view.replicas)):
            return False
        return all(other.usable for other in view.peers if other.host != peer.host)

    def applies(self, peer: Peer, op: Op) -> bool:
        """Whether the timeout of a request follows progress."""
        if op in AWAITED:
            return not self.can_spare(peer)
        return op not in FIXED


class Deadline:
    """The timeout of one request, which was sent to *peer* at *now_ns*."""

    def __init__(self, progress: LinkProgress, peer: Peer, op: Op, timeout_ms: int, now_ns: int) -> None:
        self._progress = progress
        self._peer = peer
        self._op = op
        self._timeout_ns = timeout_ms * 1_000_000
        self._sent_ns = now_ns
        self._arrived_ns = now_ns  # when the request may still have been on its way

    def extension_ms(self, now_ns: int) -> int:
        """Return when to check the request again; 0 if it has timed out."""
        progress = self._progress
        flow = progress.flows[self._peer.id]
        if self._op in RECORDS and flow.moved_ns - self._sent_ns >= SLOW_NS:
            progress.pauses_gc_until_ns = now_ns + GC_PAUSE_NS
        if flow.echoed_ns <= self._sent_ns:
            self._arrived_ns = now_ns
        is_silent = now_ns - max(self._sent_ns, progress.alive_ns(self._peer)) >= self._timeout_ns
        is_ignored = flow.echoed_ns - self._arrived_ns >= self._timeout_ns
        return 0 if is_silent or is_ignored else CHECK_MS
