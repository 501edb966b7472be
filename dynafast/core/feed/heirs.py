"""Lets a log outlive its node: a node that leaves first copies its log to a member that stays, its *heir*.

The node's last member entry names the heir, and the head at which the log ends. Consumers continue at their positions
in the heir's copy, so they miss nothing and get nothing twice. The copy is trimmed as the log would have been.

An heir that leaves passes its copies on with its own log. So the *keeper* of a log is the first member in the chain of
heirs. For example, if A has left to B, and B has left to C, then C keeps both logs.

A log is lost if its node or its keeper is removed, or if no member could take it.
"""

from collections.abc import Mapping
from functools import partial

from dynafast._ext.data.replica import MODE_NONE
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.conversation import Ask, Conversation, Conversations, Rest
from dynafast.core.background.runner import BackgroundRunner, Ops, RequestHandler
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.sources import best_first
from dynafast.core.cluster.state import ClusterState
from dynafast.core.feed.log import FeedLog, StoredLog
from dynafast.core.feed.sources import is_listed, is_source
from dynafast.core.membership.leave import Leave
from dynafast.errors import DynafastError, PeerProtocolError, RefusedError, RequestError
from dynafast.protocol import Status, messages
from dynafast.protocol.messages import Heir
from dynafast.text.advice import no_feed

STAYING = (Status.JOINING, Status.UP)


def keeper_of(entry: Entry, entries: Mapping[bytes, Entry]) -> bytes | None:
    """Return the id of the member that keeps the log of a departed node; None if the log is lost.

    An heir that is not among the *entries* yet counts as a member.
    """
    for _ in entries:
        if entry.status is not Status.LEFT or entry.heir is None:
            return None
        heir = entry.heir.node
        if heir not in entries or entries[heir].member:
            return heir
        entry = entries[heir]
    return None


class LogHandover(RequestHandler):
    """Copies this node's logs to an heir when `Leave` asks for that, and responds to KEEP_LOG.

    Attributes:
        log: the log of this node, which `Node` sets; None: the feed is off.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.log: FeedLog | None = None
        self._conversations = Conversations(runner, 1)
        self._copied: Heir | None = None  # who has synced all logs, and this node's own up to which head
        self._taken = 0  # how often this node has accepted KEEP_LOG
        self._failures = 0  # each makes the next candidate the heir
        self._without_feed: set[tuple[bytes, int]] = set()  # the ids and generations of members that keep no logs
        runner.component(Leave).hand_on_log = self._hand_on

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.KeepLog.served_by(self._on_keep_log)

    # ---- the node that leaves

    def _hand_on(self) -> tuple[bool, Heir | None]:
        """Return whether this node may leave, and who has its logs as they are now. If it may not, continue to copy."""
        log = self.log
        candidates = self._candidates()
        if log is None or not candidates:
            return True, None
        self.runner.requests.commit()
        if self._copied in [Heir(peer.id, log.head) for peer in candidates]:
            return self._has_dropped_all(), self._copied
        reached = [peer for peer in candidates if peer.usable]
        if reached and not self._conversations.full:
            self._conversations.start(self._copy_all(log, reached[self._failures % len(reached)]), self._ended)
        return False, None

    def _has_dropped_all(self) -> bool:
        """Whether all replicas have merged this node's records. The heir will read the logged keys without those."""
        mode = self.cluster.replica.mode
        return all(mode(partition) == MODE_NONE for partition in range(self.cluster.facts.partitions))

    def _candidates(self) -> list[Peer]:
        """Return the members that stay and serve the feed, unless they are known to keep no logs.

        Those that follow this node in the order of ids come first, so that the workers of a host get different heirs.
        """
        cluster = self.cluster
        if not is_listed(cluster.own, cluster.facts):
            return []
        staying = [
            cluster.peers[entry.id]
            for entry in sorted(cluster.members(), key=lambda entry: entry.id < cluster.own.id)
            if entry.status in STAYING
            and is_source(entry, cluster.facts)
            and (entry.id, entry.generation) not in self._without_feed
        ]
        return best_first(staying)

    def _ended(self, error: DynafastError | None) -> None:
        if error is not None:
            self._failures += 1
            self.runner.trace("leave.waits", error=str(error))

    def _copy_all(self, log: FeedLog, heir: Peer) -> Conversation:
        cluster = self.cluster
        entries = cluster.membership.entries
        generation = entries[heir.id].generation
        taken = self._taken
        try:
            for node in log.kept_nodes():
                # A node that is still a member may be about to name this one as its heir.
                if node not in entries or entries[node].member or keeper_of(entries[node], entries) == cluster.own.id:
                    yield from self._copy(node, log.kept(node), heir)
            yield from self._copy(cluster.own.id, log, heir)
        except RequestError as error:
            if error.code == "no-feed":
                self._without_feed.add((heir.id, generation))
            raise
        # If the departure was cancelled meanwhile, this node may have taken further logs.
        if self._taken == taken:
            self._copied = Heir(heir.id, log.head)

    def _copy(self, node: bytes, log: StoredLog, heir: Peer) -> Conversation:
        """Extend the heir's copy of a *node*'s log, until it has synced the head that the log has at the end."""
        head = yield from Ask(heir, messages.KeepLog(node, log.floor, [], restart=False))
        has_restarted = False
        while head != log.head:
            yield Rest()
            entries = log.entries(head)
            if entries is not None:
                request = messages.KeepLog(node, head, entries, restart=False)
            elif head > log.head and node != self.cluster.own.id:
                # The heir has more of this log, from the node itself.
                return
            else:
                # If even a copy from the floor gets stuck, an entry is corrupt. Consumers then count the log as lost.
                is_corrupt = has_restarted and head >= log.floor
                request = messages.KeepLog(node, log.head if is_corrupt else log.floor, [], restart=True)
                has_restarted = True
            head = yield from Ask(heir, request)

    # ---- the heir

    def _on_keep_log(self, connection: Connection, id: int, request: messages.KeepLog) -> None:
        own = self.cluster.own
        positions = [request.after, *(position for position, _ in request.entries)]
        if positions != sorted(set(positions)):
            raise PeerProtocolError("the positions in KEEP_LOG must ascend")
        if self.log is None:
            raise RefusedError(no_feed(own.name), {"name": own.name}, code="no-feed")
        if own.status not in STAYING:
            raise RefusedError(f"node {own.name} is leaving", code="stopping")
        self._taken += 1
        self._copied = None
        kept = self.log.kept(request.node)
        if request.restart or not kept.exists:
            kept.begin(request.after)
        if request.entries and kept.head == request.after:
            kept.append(request.entries)
        self.runner.when_synced(partial(connection.reply, id, kept.head))
