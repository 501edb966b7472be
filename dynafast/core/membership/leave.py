"""Empties a node that was told to leave: its seats go to the targets, its hints to other nodes. Then the node ends.

A leaving node is no longer a target, so it gives its seats away as usual (`TransferSender`). `HintedHandoff` delivers
the hints whose target can be reached. This task hands the other hints to another node, which responds after a sync.
Its log of the change feed goes to an heir (`LogHandover`).
When nothing is left, the node takes no more requests of clients, tells its peers that it has left, and ends.

Until then the departure can be cancelled, which makes the node a target again. To its peers that is like a change of
weight. Seats that were given away are taken first, and then move back.
"""

from collections.abc import Callable, Sequence

from dynafast._ext.request.view import Peer
from dynafast.core.background.admission import MESSAGE_RECORDS_MAX
from dynafast.core.background.conversation import Ask, Conversation, Conversations
from dynafast.core.background.packing import pack
from dynafast.core.background.responses import Responses
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster.sources import best_first
from dynafast.core.cluster.state import ClusterState
from dynafast.errors import DynafastError, RequestError
from dynafast.protocol import Status, is_uint, messages
from dynafast.protocol.limits import TIMEOUT_DEFAULT_MS
from dynafast.storage.interface import Batch

LOOK_NS = 100_000_000
TELL_MS = 2_000
DRAIN_NS = 5_000_000_000  # requests in flight have this long to finish; the outcome of those that do not is unknown
QUIET_NS = 500_000_000  # the node ends only if it has had no seat and no hint for this long

assert DRAIN_NS >= TIMEOUT_DEFAULT_MS * 1_000_000, "A request in flight must have time to get its response."


class Leave(BackgroundTask):
    """Hands on what a leaving node still has, and ends the node.

    Attributes:
        drain_redis: sends the Redis clients away, and returns whether they have gone. The Redis front end sets it.
        hand_on_log: continues to hand on the log, and returns whether that is done, and to whom. The feed sets it.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.drain_redis: Callable[[], bool]
        self.hand_on_log: Callable[[], tuple[bool, messages.Heir | None]]
        self._conversations = Conversations(runner, 1)
        self._next_ns = 0
        self._empty_ns: int | None = None  # since when the node has no seat and no hint; None: it has some
        self._telling = False  # whether peers are being told that the node has left
        self._drained = False  # whether the node has stopped taking requests

    def can_cancel(self) -> bool:
        """Whether the node can still stay. It cannot once it turns requests away, just before it tells its peers."""
        return not self._drained and self.cluster.own.status is not Status.LEFT

    def tick(self, now_ns: int) -> None:
        """If this node is leaving: hand its hints on, and end the node when nothing is left."""
        cluster = self.cluster
        if cluster.own.status not in (Status.LEAVING, Status.LEFT):
            return
        self._conversations.tick()
        if now_ns < self._next_ns or cluster.ended is not None:
            return
        self._next_ns = now_ns + LOOK_NS
        if cluster.own.status is Status.LEFT:
            self._tell()
            return
        if cluster.replica.hints.pending and not self._conversations.full:
            self._conversations.start(self._hand_on(), self._failed)
        if any(cluster.view.own) or cluster.own_seats() or cluster.given or cluster.replica.hints.pending:
            self._empty_ns = None
            return
        is_handed_on, heir = self.hand_on_log()
        if not is_handed_on:
            return
        self._drained = True
        if not self.drain_redis():
            return
        self.runner.requests.draining = True  # refuses requests of clients, and records for other nodes
        self._empty_ns = now_ns if self._empty_ns is None else self._empty_ns
        quiet_ns = now_ns - self._empty_ns
        if quiet_ns >= QUIET_NS and (not self.runner.requests.busy or quiet_ns >= DRAIN_NS):
            cluster.change_own(Batch(), status=Status.LEFT, heir=heir)

    def _failed(self, error: DynafastError | None) -> None:
        if error is not None:
            self.runner.trace("leave.waits", error=str(error))

        # While the target of a hint is down, no GC brings this node to the epoch of the heir.
        if isinstance(error, RequestError) and error.code == "stale-round":
            epoch = error.details.get("round")
            if is_uint(epoch):
                self.cluster.follow_epoch(epoch)

    def _hand_on(self) -> Conversation:
        """Hand each hint whose target cannot be reached to another node. `HintedHandoff` delivers the other hints."""
        cluster = self.cluster
        for target in sorted(cluster.replica.hints.pending):
            peer = cluster.peers.get(target)
            if peer is not None and peer.link is not None and not peer.suspected:
                continue
            after = b""
            while keys := cluster.replica.hints.keys(target, after, MESSAGE_RECORDS_MAX):
                after = keys[-1]
                by_heir: dict[bytes, list[bytes]] = {}
                for key in keys:
                    heir = self._heir(target, cluster.partition_of(key))
                    if heir is not None:
                        by_heir.setdefault(heir, []).append(key)
                for heir, of_heir in sorted(by_heir.items()):
                    yield from self._give(cluster.peers[heir], target, of_heir)

    def _heir(self, target: bytes, partition: int) -> bytes | None:
        """Return the node that should keep a hint. The last node of a region must find it in another region."""
        peers = best_first(peer for peer in self.cluster.view.orders[partition] if peer.id != target)
        return next((peer.id for peer in peers if peer.link is not None and not peer.suspected), None)

    def _give(self, peer: Peer, target: bytes, keys: list[bytes]) -> Conversation:
        replica = self.cluster.replica
        left: Sequence[bytes] = keys
        while left:
            packed = pack(replica, left)
            left = packed.left
            for key in packed.absent:
                replica.hints.end(target, key, 0)  # the hint has no record any more
            if not packed.items:
                continue
            hints = [(target, key, data) for key, data, _ in packed.items]
            response = yield from Ask(peer, messages.Hint(packed.epoch, hints))
            for (key, _, digest), kept in zip(packed.items, response, strict=True):
                if kept is not None:
                    replica.hints.end(target, key, digest)

    def _tell(self) -> None:
        """Tell all peers that can be reached that this node has left; then end the node if at least one has confirmed.

        The message also names the nodes that left or were removed before: perhaps only this node knows of them.
        """
        cluster = self.cluster
        if self._telling or cluster.published.status is not Status.LEFT:
            return
        self._telling = True

        def told(responses: Responses[messages.GossipResponse]) -> None:
            if responses.results:
                cluster.end("left")
            else:
                self._telling = False

        gone = [entry for _, entry in sorted(cluster.membership.entries.items()) if not entry.member]
        news = cluster.news([*(entry for entry in gone if entry.id != cluster.own.id), cluster.published])
        self.runner.ask_all(dict.fromkeys(cluster.linked_peers(), messages.Gossip(news)), TELL_MS, told)
