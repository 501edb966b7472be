"""A joining node copies no data, and admits no other node, until half of the voting members have its entry on disk.

Garbage collection (GC) waits for every member, but only for those that the members know. Suppose that the only member
which knew of a new node loses power, or is removed. GC then continues without the new node, and whatever it has
copied would return with it, although it was deleted meanwhile.

Any W hosts must stay writable, so the node still takes the hint of a new write. It refuses one that brings an earlier
value along, as a sibling or by a touch.
"""

from functools import partial

from dynafast._ext.request.counting import half
from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError
from dynafast.protocol import Status, messages

RESPONSE_MS = 3_000
RETRY_NS = 1_000_000_000
UNKNOWN = "fewer than half of the members have heard of this node"


class Introduction(BackgroundTask):
    """Sends the entry of a joining node to the members, and counts those that have synced it.

    Attributes:
        is_done: whether this node may copy data. It stays `joining` until then.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._confirmed: set[bytes] = set()
        self._next_ns = 0
        self.is_done = cluster.own.status is not Status.JOINING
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
        self.cluster.replica.hints.is_open = self.is_done

    def _is_known(self) -> bool:
        others = [entry for entry in self.cluster.voting_members() if entry.id != self.cluster.own.id]
        settled = {entry.id for entry in others if entry.status is not Status.JOINING}
        return len(settled & self._confirmed) >= half(len(settled))
