"""Records a node's progress in its member entry, so that other members recognise a snapshot of its data directory.

Members refuse a data directory that lacks a version of its own entry (`dynafast.core.membership.incarnations`).
A *milestone* raises that version. It reaches the disk after all earlier writes, so a copy that lacks one of those
lacks the milestone too.

1. A node that has stored something makes a milestone within `PERIOD_NS`, and sends it to the peers that it reaches.
2. A node agrees to garbage collection (GC) only once every member has synced a new milestone of it. A copy that
   could undo a collection is older than that milestone. So every member refuses it, however recent it is.

An idle node makes no milestones.
"""

from collections.abc import Callable
from functools import partial

from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import Respond, Responses
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol import messages
from dynafast.protocol.messages import GossipResponse

PERIOD_NS = 5_000_000_000  # a milestone sends a whole entry to each peer
RESPONSE_MS = 2_000


class Milestones(BackgroundTask):
    """Makes the milestones of this node."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self._covered_write = cluster.replica.journal.last
        self._next_ns = 0

    def tick(self, now_ns: int) -> None:
        """Rule 1: make a milestone if this node has stored something since the last one."""
        cluster = self.cluster
        if now_ns < self._next_ns or cluster.replica.journal.last == self._covered_write:
            return
        if cluster.ended is None and (peers := cluster.linked_peers()):
            self._make(peers, lambda _responses: None)

    def once_known[R](self, response: R, respond: Respond[R]) -> None:
        """Rule 2: pass on a *response* once all earlier writes are synced, and every member knows of them.

        If a member does not confirm that, *respond* gets an error instead. Raises StoreError.
        """

        def told(responses: Responses[GossipResponse]) -> None:
            if responses.problem is None:
                respond(response, None)
            else:
                problem = f"{self.cluster.own.name} could not send its member entry to {responses.problem}"
                respond(None, RefusedError(problem, code="view-differs"))

        others = [peer for peer in self.cluster.view.peers if not peer.me]
        if others:
            self._make(others, told)
        else:
            self.runner.after_sync(partial(respond, response, None))

    def reply_once_known[R](self, request: messages.Request[R], connection: Connection, id: int, response: R) -> None:
        """Do as `once_known`, for the response to a peer's *request*."""

        def respond(_response: R | None, error: DynafastError | None) -> None:
            if error is None:
                request.reply(connection, id, response)
            else:
                connection.fail(id, "view-differs", str(error))

        self.once_known(response, respond)

    def _make(self, peers: list[Peer], done: Callable[[Responses[GossipResponse]], None]) -> None:
        """Make a milestone, and send it to *peers* once it is synced. They respond when they have synced it too."""
        cluster, runner = self.cluster, self.runner
        cluster.add_milestone()
        self._next_ns = runner.now_ns + PERIOD_NS
        self._covered_write = cluster.replica.journal.last

        def tell() -> None:
            request = messages.Gossip(cluster.news([cluster.published]))
            runner.ask_all(dict.fromkeys(peers, request), RESPONSE_MS, done)

        runner.after_sync(tell)
