"""Tells a client whether this node hears its peers, by sending them a PING. This is the indirect probe of SWIM.

A client asks only while one of its requests is late. ``_ext/client/core_reach.pxi`` draws the conclusions, so no PING
is timed here. Requests about the same member share their PINGs, however many clients ask.
"""

from functools import partial

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import gather
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError
from dynafast.protocol import messages

PING_MS = 1000

# A single peer could be the faulty machine itself.
HOSTS_ASKED = 3

# A client waits twice as long for the response, since it knows nothing of the distances between nodes.
DISTANT_NS = 25_000_000


class Reach(RequestHandler):
    """Responds to REACH."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._waiting: dict[str | None, list[tuple[Connection, int]]] = {}

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Reach.served_by(self._reach)

    def _reach(self, connection: Connection, id: int, request: messages.Reach) -> None:
        if request.name in self._waiting:
            self._waiting[request.name].append((connection, id))
            return
        members = self._members(request.name)
        if self._needs_no_ping(request.name, members):
            request.reply(connection, id, True)
            return
        self._waiting[request.name] = [(connection, id)]
        responses: list[object] = []

        def hear(response: object, error: DynafastError | None) -> None:
            if error is None:
                responses.append(response)

        def respond() -> None:
            for waiter, waiter_id in self._waiting.pop(request.name):
                if not waiter.lost:
                    request.reply(waiter, waiter_id, bool(responses))

        ping = messages.Ping()
        peers = self._best_of_each_host(members)
        asks = [(partial(self.runner.call, peer, ping, PING_MS, fixed=True), hear) for peer in peers]
        gather(asks, until=lambda: bool(responses), done=respond)

    def _members(self, name: str | None) -> list[Peer]:
        """Return the members that a request is about. The workers of a host still hear each other if it is cut off."""
        if name is not None:
            return [peer for peer in self.cluster.view.peers if peer.name == name]
        local = self.cluster.local_view.peers
        own_hosts = {peer.host for peer in local if peer.me}
        return [peer for peer in local if peer.host not in own_hosts]

    def _needs_no_ping(self, name: str | None, members: list[Peer]) -> bool:
        """Whether the response is yes anyway. On a narrow link, a PING would wait behind a message that is moving."""
        if name is not None:
            return any(peer.me for peer in members)
        is_held_up = self.runner.progress.holds_up_responses
        if not members or any(peer.usable and is_held_up(peer, self.runner.now_ns) for peer in members):
            return True
        return self._hears_only_distant(members)

    def _hears_only_distant(self, members: list[Peer]) -> bool:
        """Whether some members are not overdue, but all of those are too distant for a client to await their PING."""
        distances_ns = []
        for peer in members:
            distance_ns = self.cluster.distances_ns.get(peer.id, 0)
            waited_ns = self.runner.now_ns - peer.owed_ns if peer.owed_ns > peer.heard_ns else 0
            if peer.usable and waited_ns < 2 * (distance_ns + DISTANT_NS):
                distances_ns.append(distance_ns)
        return min(distances_ns, default=0) > DISTANT_NS

    def _best_of_each_host(self, members: list[Peer]) -> list[Peer]:
        """Return the usable members that were heard last, on at most `HOSTS_ASKED` hosts.

        Near members come first. A client takes a node for cut off before a distant one could respond.
        """
        distances_ns = self.cluster.distances_ns
        best: dict[int, Peer] = {}
        for peer in sorted(members, key=lambda peer: (distances_ns.get(peer.id, 0) > DISTANT_NS, -peer.heard_ns)):
            if peer.usable:
                best.setdefault(peer.host, peer)
        return list(best.values())[:HOSTS_ASKED]
