"""A new node does nothing for its cluster until half of the voting members have its entry on disk.

Until then it stays ``starting``: it serves no request and takes no hint. It also copies no data, and admits no node.

Other nodes can only take account of the members that they know:

* Garbage collection (GC) waits for every member. Suppose that the only member which knew of a new node loses power, or
  is removed. GC then continues without the new node, and whatever it stores would return with it, although it was
  deleted meanwhile.
* A node that reaches all but W - 1 members concludes that it can see every write, as for the lag of a region. A write
  could hide from it on one member and on a new node that only this member knows.
"""

from functools import partial

from dynafast._ext.request.counting import half
from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.entries import joined
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError
from dynafast.protocol import messages

RESPONSE_MS = 3_000
RETRY_NS = 1_000_000_000
UNKNOWN = "fewer than half of the members have heard of this node"


class Introduction(BackgroundTask):
    """Sends the entry of a joining node to the members, and counts those that have synced it.

    Attributes:
        is_done: whether this node may serve, and copy data. It stays `joining` until then.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._confirmed: set[bytes] = set()
        self._next_ns = 0
        self.is_done = cluster.own.has_joined
        self._count()

    def linked(self, peer: Peer) -> None:
        """See `Component`."""
        if not self.is_done and peer.id not in self._confirmed:
            request = messages.Gossip(self.cluster.news([self.cluster.published]))
            self.runner.call(peer, request, RESPONSE_MS, partial(self._take_response, peer))

    def tick(self, now_ns: int) -> None:
        """Count again, since the members may have changed, and ask those again that have not confirmed."""
        if not self.is_done and self.is_time(self._next_ns):
            self._next_ns = now_ns + RETRY_NS
            self._count()
            for peer in self.cluster.linked_peers():
                self.linked(peer)

    def _take_response(self, peer: Peer, _response: object, error: DynafastError | None) -> None:
        if error is None:
            self._confirmed.add(peer.id)
            self._count()

    def _count(self) -> None:
        self.is_done = self.is_done or self._is_known()

    def _is_known(self) -> bool:
        others = [entry for entry in self.cluster.voting_members() if entry.id != self.cluster.own.id]
        counted = {entry.id for entry in joined(others)}
        return len(counted & self._confirmed) >= half(len(counted))
