"""Detects copies of a node's data directory: decides which start of a node may speak for it, and which must end.

Every start of a node draws a random incarnation, and remembers the incarnations of earlier starts (`Start`). There are
three rules:

1. If the data directory of a start lacks something that its node has told other nodes, it is an old copy. That start
   must end. A node that writes tells them something new every few seconds (`dynafast.core.membership.milestones`).
2. A data directory is locked while a start uses it, so the next start on the same directory begins after the last one
   has ended. If a start still responds when a later one calls, the later one runs on a copy. The later one must end,
   never the earlier one.
3. A start at a new address first calls at the address of the last start for a while, and tells no other node of itself
   meanwhile: the node may be starting there again just now.

If the node is down for longer, its data directory cannot be told from a copy. The one that is started first is the node
from then on, since it takes writes, and the other one is the old copy. If a network partition lets both take writes,
each lacks what the other has acknowledged, and both end.

May not: decide anything about data, or write except through `ClusterState`.
"""

from typing import Any

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask
from dynafast.core.cluster import identity
from dynafast.core.cluster.entries import FIRST_VERSION, Entry, Start
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.introduction import Introduction
from dynafast.core.settings.sharing import ClusterSettings
from dynafast.errors import BadRequestError, DynafastError, PeerProtocolError, RefusedError, StoreError
from dynafast.protocol import Status, messages
from dynafast.storage.interface import Batch

TOLD_MAX = 1024  # versions of this node's entry that are remembered
LISTEN_NS = 2_000_000_000  # a start waits this long to hear what other nodes know of it, and then takes requests
CALL_NS = 5_000_000_000  # before that, a start at a new address calls at the last one for this long
CALL_ALONE_NS = 500_000_000  # the same in a cluster of one, where no other node could take a copy for the node
RESPONSE_MS = 1_000


class Incarnations(BackgroundTask):
    """Knows the starts of this node and of other nodes, and checks which of them may take part.

    Attributes:
        last_address: the address of the last start, while this start calls there; None if the address is the same, or
            once this start calls there no more.
        rival: the address of another process with this node's identity, if that made this one stop; otherwise empty.
        telling: how many other nodes are being told that this start ends.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        before, own = cluster.before, cluster.own
        self.last_address = before.address if before.address != own.address else None
        self.rival = ""
        self.telling = 0
        self._alone = len(cluster.membership.members()) == 1
        self._until_ns = 0  # when this start stops waiting for other nodes to respond; 0 until the first tick
        self._is_accepted = False  # by all other members
        self._told: dict[int, Entry] = {own.version: own}  # version -> entry of this start, for the last versions
        self._called: dict[bytes, Start] = {}  # node -> the start of it that has called last
        self._linked: dict[bytes, bytes] = {}  # node -> the incarnation to which this node has a connection
        self._copies: dict[bytes, tuple[bytes, bool]] = {}  # node -> (incarnation on a copy, whether that is certain)
        # The data directory may be an old copy, which must not serve. So only a node that is the sole member, and is
        # still at its last address, serves at once.
        runner.requests.starting = not self._alone or self.last_address is not None

    # ---- the beginning of this start

    def tick(self, now_ns: int) -> None:
        """Begin to take requests once the wait for other nodes is over. `Timekeeper` decides for which quorums."""
        if self.runner.requests.starting and (self._has_waited(now_ns) or self._is_accepted):
            self._serve()

    def heard(self) -> None:
        """Another node has told this one what it knows: serve if all other members have accepted this start.

        One member alone may not know that the data directory of this node is an old copy.
        """
        if len(self.cluster.linked_peers()) >= len(self.cluster.members()) - 1:
            self._is_accepted = True
            self._serve()

    def _serve(self) -> None:
        """Begin to take requests, unless too few members know this new node, or it is still fetching settings."""
        if self.runner.component(Introduction).is_done and not self.runner.component(ClusterSettings).is_catching_up:
            self.runner.requests.starting = False

    def _has_waited(self, now_ns: int) -> bool:
        if self._until_ns == 0:
            self._until_ns = now_ns + LISTEN_NS
            if self.last_address is not None:
                self._until_ns = now_ns + (CALL_ALONE_NS if self._alone else CALL_NS)
        if now_ns >= self._until_ns and self.last_address is not None:
            self.proceed()
        return now_ns >= self._until_ns

    def proceed(self) -> None:
        """No other start of this node runs at its last address: turn to the other nodes."""
        self.last_address = None
        self.keep_listening()

    def keep_listening(self) -> None:
        """Wait `LISTEN_NS` from now on for the responses of other nodes, if there are any."""
        self._until_ns = self.runner.now_ns + (0 if self._alone else LISTEN_NS)

    def seal(self) -> None:
        """End this start cleanly: change this node's entry once more, and send it to all peers that respond.

        Copies of the data directory that were made earlier lack that change. So the peers recognise them while this
        node is down.
        """
        cluster, runner = self.cluster, self.runner
        try:
            cluster.change_own(Batch())
        except StoreError as error:  # then this start ends as if it were killed
            runner.trace("store.refused", what="own entry", error=str(error))
            return
        peers = [peer for peer in cluster.linked_peers() if peer.usable]
        self.telling = len(peers)

        def told(_result: object, _error: object) -> None:
            self.telling -= 1

        def tell() -> None:
            for peer in peers:
                runner.call(peer, messages.Gossip(cluster.news([cluster.published])), RESPONSE_MS, told)

        runner.after_sync(tell)

    def forget(self) -> None:
        """If this start has ended because its data directory is a copy, restore the entry that it had before.

        Otherwise each further start on the copy would add itself to the earlier starts in the entry. After
        `EARLIER_MAX` of them the copy could not be recognised any more.
        """
        if self.cluster.ended in ("stale", "copy") and self.cluster.own.version == FIRST_VERSION:
            batch = Batch()
            identity.put_entries(batch, [self.cluster.before])
            self.cluster.write(batch)

    # ---- what other nodes know of this one

    def tell(self, entry: Entry) -> None:
        """Remember an entry of this node that other nodes may hear of from now on."""
        self._told[entry.version] = entry
        if len(self._told) > TOLD_MAX:
            del self._told[next(iter(self._told))]

    def hear(self, entry: Entry) -> None:
        """A peer has sent an entry of this node. Find out whether either start runs on a copy of the data directory.

        The entry may be of this start, of an earlier one, or of a start on a copy. If this start lacks what the entry
        says, its own data directory is the old copy, and it ends.
        """
        own = self.cluster.own
        if self.cluster.ended is not None:
            return
        if entry.status is Status.REMOVED:
            self.cluster.end("removed")
        elif entry.incarnation == own.incarnation:
            if entry.digest > own.digest or self._told.get(entry.version, entry) != entry:
                self._lose(entry)
        elif entry.start.is_after(own.start):
            if entry.generation >= own.generation:
                self._outlive(entry)
        elif self._is_old(own.start, entry.start):
            self._lose(entry)

    def _lose(self, entry: Entry) -> None:
        self.rival = entry.address
        self.cluster.end("stale")

    def _outlive(self, entry: Entry) -> None:
        """Send a newer entry, which ends a start on a copy that other nodes have mistaken for this node."""
        self.runner.trace("node.copied", address=entry.address)
        try:
            self.cluster.change_own(Batch(), generation=entry.generation + 1)
        except StoreError as error:  # peers will send the entry of the copy again
            self.runner.trace("store.refused", what="own entry", error=str(error))

    # ---- other nodes

    def check_caller(self, fields: dict[Any, Any]) -> bool:
        """Check the start in the HELLO of a node; return whether it differs from that in the node's last HELLO.

        Raises:
            RequestError: the start may not speak for its node, or not yet.
        """
        id: bytes = fields["node"]
        try:
            start = Start.from_wire(fields, 0)
        except PeerProtocolError as error:
            raise BadRequestError(str(error)) from error
        if id == self.cluster.own.id and start.incarnation != self.cluster.own.incarnation:
            raise self._still_runs(self.cluster.own)
        known = self.cluster.membership.entries.get(id)
        if known is not None:
            self._check_age(known, start)
            self._check_over(known, start)
        before = self._called.get(id)
        self._called[id] = start
        return before is None or before.incarnation != start.incarnation

    def has_called(self, id: bytes) -> bool:
        """Whether a node has connected to this start."""
        return id in self._called

    def check_response(self, peer: Peer, fields: dict[Any, Any]) -> None:
        """Check the start in a peer's response to this node's HELLO. Raises RequestError if it is on an old copy."""
        try:
            start = Start.from_wire(fields, 0)
        except PeerProtocolError as error:
            raise BadRequestError(str(error)) from error
        self._check_age(self.cluster.membership.entries[peer.id], start)
        self._linked[peer.id] = start.incarnation

    def _check_age(self, known: Entry, start: Start) -> None:
        """Refuse a start whose data directory lacks what its node has told other nodes."""
        called = self._called.get(known.id)
        if self._is_old(start, known.start) or (called is not None and self._is_old(start, called)):
            raise RefusedError(
                f"{known.name} has run at {known.address} since this directory was copied: it is an old copy",
                {"entries": [known.to_wire()]},
                code="stale-generation",
            )

    def _is_old(self, start: Start, known: Start) -> bool:
        """Return whether a start runs on an old copy of its data directory, given that other nodes know *known*."""
        return not start.may_speak(known)

    def _check_over(self, known: Entry, start: Start) -> None:
        """Refuse a start while an earlier start of its node may still run: ask the earlier one whether it does."""
        peer, linked = self.cluster.peers.get(known.id), self._linked.get(known.id)
        if self._copies.get(known.id) == (start.incarnation, True):
            raise self._still_runs(known)
        if peer is None or peer.link is None or not any(earlier.incarnation == linked for earlier in start.earlier):
            return
        if self._copies.get(known.id) != (start.incarnation, False):
            self._copies[known.id] = (start.incarnation, False)

            def answered(_result: object, error: DynafastError | None) -> None:
                if self._copies.get(known.id) == (start.incarnation, False):
                    del self._copies[known.id]
                    if error is None:
                        self._copies[known.id] = (start.incarnation, True)

            self.runner.call(peer, messages.Ping(), RESPONSE_MS, answered)
        raise RefusedError(f"an earlier start of {known.name} may still be running: try again", code="earlier-start")

    @staticmethod
    def _still_runs(entry: Entry) -> RefusedError:
        return RefusedError(
            f"{entry.name} runs at {entry.address}: the caller runs on a copy of its data directory",
            {"name": entry.name, "address": entry.address},
            code="alive",
        )
