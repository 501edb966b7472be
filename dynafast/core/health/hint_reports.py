"""Tells from heartbeats whether a reachable member holds hints for this node.

Such a hint is a write that this node has missed. While one may exist, this node cannot become a settled home
(`dynafast.core.requests.home_handover`).
"""

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster.state import ClusterState
from dynafast.protocol.messages import Heartbeat

NEVER_NS = -1


class HintReports(Component):
    """What each peer has last said about its hints."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._holders: set[Peer] = set()  # of hints for this node, by their latest responses
        self._clear_ns: dict[Peer, int] = {}  # peer -> when the last heartbeat that found no such hints was sent
        self._hinted_ns = 0  # the last time at which a peer may still have had such hints

    def hear(self, peer: Peer, response: Heartbeat, requested_ns: int) -> None:
        """Take the response to a heartbeat. Remote peers keep only the writes of their own regions."""
        if peer.remote:
            return
        if self._may_hold_hints(response):
            self._holders.add(peer)
            self._hinted_ns = self.runner.now_ns
        elif peer in self._holders:  # it may have passed them on to a node that has responded already
            self._holders.remove(peer)
            self._hinted_ns = self.runner.now_ns
        else:
            self._clear_ns[peer] = requested_ns

    def clear_ns(self) -> int:
        """Return the latest time since which every reachable member has reported no hint for this node, or NEVER_NS."""
        peers = [peer for peer in self.cluster.local_view.peers if peer.usable and not peer.me]
        oldest_ns = min((self._clear_ns.get(peer, NEVER_NS) for peer in peers), default=self.runner.now_ns)
        return oldest_ns if oldest_ns >= self._hinted_ns else NEVER_NS

    def _may_hold_hints(self, response: Heartbeat) -> bool:
        if response.get("settled") is True:
            return False
        targets = response.get("hinted")
        if targets is None:
            return True  # the field was malformed
        # Hints for a former member are about to become hints for the present replicas.
        return self.cluster.own.id in targets or not all(map(self.cluster.membership.is_member, targets))
