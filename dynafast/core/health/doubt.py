"""Decides whether a get that finds nothing proves that its key has no value.

It does not while a write may be out of the get's sight: beyond a network partition, or in a hint. The node is then *in
doubt*. Web sessions and the deletes of items rely on that, since they act on a miss.

A node is *settled* if it reaches every member and holds no hints, and it says so in its responses to heartbeats. Doubt
begins when any member is not settled, and whenever this node may have missed that: at its start, with a new connection,
and after a pause. It ends once every member has said that it is settled, in response to a heartbeat that was sent after
the last reason for doubt was gone. Earlier responses do not count, because hints can move to a node that has responded.
"""

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.protocol.messages import Heartbeat

# Each tick renews certainty for so long. An idle node ticks more often, and peers take longer to suspect a frozen one.
LEASE_NS = 550_000_000
FOREVER_NS = 1 << 62


class Doubt(BackgroundTask):
    """Sets `Coordinator.certain_until_ns`."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._doubted_ns = 0  # when there last was a reason for doubt
        self._ticked_ns = 0
        self._unsettled: set[Peer] = set()  # by their latest responses
        self._confirmed: set[Peer] = set()  # peers that were asked after `_doubted_ns`, and were settled
        if len(cluster.view.peers) == 1:
            runner.requests.certain_until_ns = FOREVER_NS

    def is_settled(self) -> bool:
        """Whether this node reaches every member, and holds no hints."""
        for peer in self.cluster.view.peers:
            if not peer.usable:
                return False
        return not self.cluster.replica.hints.pending

    def hear(self, peer: Peer, response: Heartbeat, requested_ns: int) -> None:
        """Take the response to a heartbeat."""
        if response.get("settled") is not True:
            self._unsettled.add(peer)
            self._doubt()
        elif peer in self._unsettled:
            self._unsettled.remove(peer)
            self._doubt()
        elif requested_ns >= self._doubted_ns:
            self._confirmed.add(peer)
            if not self.runner.requests.certain_until_ns and self._is_confirmed():
                self.tick_by(self.runner.now_ns)

    def linked(self, _peer: Peer) -> None:
        """See `Component`."""
        self._doubt()

    def tick(self, now_ns: int) -> None:
        """Renew this node's certainty, or end it."""
        requests = self.runner.requests
        was_paused = now_ns - self._ticked_ns > LEASE_NS
        self._ticked_ns = now_ns
        if len(self.cluster.view.peers) == 1:
            requests.certain_until_ns = FOREVER_NS
        elif was_paused or not self.is_settled():
            self._doubt()
        elif requests.certain_until_ns or self._is_confirmed():
            requests.certain_until_ns = now_ns + LEASE_NS

    def _doubt(self) -> None:
        self._doubted_ns = self.runner.now_ns
        self._confirmed.clear()
        self.runner.requests.certain_until_ns = 0

    def _is_confirmed(self) -> bool:
        return all(peer.me or peer in self._confirmed for peer in self.cluster.view.peers)
