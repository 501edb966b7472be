"""Gossip: spreads member entries between the nodes.

Source: Dynamo (SOSP 2007), section 4.8. Once a second a node compares a hash of all its entries with a random peer. If
the hashes differ, the two compare digests, and exchange the entries that differ. After news the next exchanges follow
quickly and begin with the digests, so that a change reaches all nodes of a small cluster in a fraction of a second.

With a primary region, all gossip also carries the names of all regions. So a node hears of a new region no later
than of the entries that name its seats.

An entry travels whole, so the quick exchanges slow down while they carry entries with many seats. Twice the seats take
twice as long to move, and would otherwise send four times the bytes.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from dynafast._ext.request.counting import majority
from dynafast._ext.request.view import Peer
from dynafast._ext.wire.connection import Connection
from dynafast.core.background.responses import Responses
from dynafast.core.background.runner import BackgroundRunner, BackgroundTask, Ops
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.identity import put_entries
from dynafast.core.cluster.seats import SEAT_SIZE, SMALL_ENTRY_SEATS
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.incarnations import Incarnations
from dynafast.errors import DynafastError, PeerProtocolError, RefusedError, StoreError
from dynafast.protocol import Status, messages
from dynafast.protocol.messages import GossipMessage, GossipResponse, Map
from dynafast.storage.interface import Batch

PERIOD_NS = 1_000_000_000
QUICK_PERIOD_NS = 50_000_000  # after news, for `QUICK_EXCHANGES` exchanges
QUICK_EXCHANGES = 6
RESPONSE_MS = 3_000
TELL_MS = 1_000  # for a peer to confirm a removal


class Gossip(BackgroundTask):
    """One node's part in gossip.

    Attributes:
        compared_ns: when this node last had all entries that some peer had; 0: not since its start.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.compared_ns = 0
        self._quick_left = 0  # how many of the next exchanges are quick ones
        self._quick_period_ns = QUICK_PERIOD_NS
        self._exchange_ns = 0  # when the last exchange began
        self._next_exchange_ns = 0

    def ops(self) -> Ops:
        """See `Component`."""
        return messages.Gossip.served_by(self._handle)

    def _handle(self, connection: Connection, id: int, request: messages.Gossip) -> None:
        response = self.receive(request.message)
        if response:
            connection.reply(id, self._with_regions(response))
        else:  # a node that tells of a removal counts the peers that have it on disk
            self.runner.after_sync(lambda: connection.reply(id, response))

    def hurry(self) -> None:
        """Make the next exchanges quick, since there is news. News that arrives meanwhile shares the first one."""
        self._quick_left = QUICK_EXCHANGES
        self._next_exchange_ns = min(self._next_exchange_ns, self._exchange_ns + self._quick_period_ns)
        self.tick_by(self._next_exchange_ns)

    def tick(self, now_ns: int) -> None:
        """Begin an exchange with a random peer if one is due."""
        if now_ns >= self._next_exchange_ns:
            self._next_exchange_ns = now_ns + (self._quick_period_ns if self._quick_left else PERIOD_NS)
            self._quick_period_ns = QUICK_PERIOD_NS
            is_quick = self._quick_left > 0
            self._quick_left = max(0, self._quick_left - 1)
            linked = self.cluster.linked_peers()
            if linked:
                self._exchange_ns = now_ns
                peer = linked[self.runner.random64() % len(linked)]
                if is_quick:
                    self._exchange([peer])
                else:
                    self._compare_hashes(peer)
        if self._quick_left:
            self.tick_by(self._next_exchange_ns)

    def receive(self, message: GossipMessage) -> GossipResponse:
        """Return the response to a peer's gossip message.

        For a hash, it says whether the hash matches. For digests, it says what differs. For entries, it is empty.

        Raises:
            PeerProtocolError: the message is malformed.
            StoreError: the store has refused the entries. They count, but a restart will forget them.
        """
        self._take_regions(message.get("regions", []))
        if "hash" in message:
            return {"same": message["hash"] == self.cluster.membership.hash}
        if "entries" in message:
            if not self._take(message["entries"]):
                raise StoreError("the member entries could not be written")
            return {}
        if "digests" not in message:
            raise PeerProtocolError("a gossip message must have a hash, entries or digests")
        send, want = self.cluster.membership.compare(message["digests"], message.get("removed"))
        return {"entries": [entry.to_wire() for entry in send], "want": want}

    def _regions(self) -> list[str] | None:
        facts = self.cluster.facts
        return None if facts.primary is None else list(facts.regions)

    def _with_regions[Message: messages.GossipRegions](self, message: Message) -> Message:
        if (regions := self._regions()) is not None:
            message["regions"] = regions
        return message

    def _take_regions(self, regions: list[str]) -> None:
        """Raises StoreError. The node that has added a region has it on its disk, so this one need not sync first."""
        if regions and self.cluster.facts.can_grow_to(regions):
            facts = self.cluster.facts.grown_to(regions)
            self.cluster.save_facts(facts)
            self.cluster.grow(facts)
            self.hurry()

    def lacks(self, removals: list[bytes]) -> bool:
        """Return whether this node has not heard of all *removals* of a peer."""
        return not set(removals) <= set(self.cluster.membership.removals())

    def check_heard(self, asker: bytes, removals: list[bytes]) -> None:
        """Refuse a node that asks for a seat if it has missed a removal known here, and send it what it has missed.

        A removed node may still be running. The asker would count the seats of that node together with the seat that it
        asks for, while other nodes serve these seats already. Such a write quorum need not overlap with any read
        quorum.

        Args:
            asker: the id of the node that asks.
            removals: the removals that the asker has heard of, as it sent them.

        Raises:
            RefusedError: the asker has not heard of all removals.
        """
        heard = set(removals)
        lacking = [self.cluster.membership.entries[id] for id in self.cluster.membership.removals() if id not in heard]
        if not lacking:
            return
        peer = self.cluster.peers.get(asker)
        if peer is not None:
            self.runner.call(peer, messages.Gossip(self.cluster.news(lacking)), RESPONSE_MS)
        raise RefusedError(f"{lacking[0].name} was removed, and the caller does not know that yet", code="view-differs")

    def ask_everybody(self, done: Callable[[], None]) -> None:
        """Exchange entries with all peers that can be reached. Call ``done()`` when each has responded or failed."""
        self._exchange(self.cluster.linked_peers(), done)

    def mark_removed(self, entry: Entry, done: Callable[[bool], None]) -> None:
        """Mark a dead node as permanently removed. When that is on the disk, call `tell_removed` with *done*."""
        removed = replace(entry, status=Status.REMOVED)
        batch = Batch()
        put_entries(batch, [removed])
        self.cluster.write(batch)

        def durable() -> None:
            self.cluster.learn([removed])
            self.tell_removed(removed, done)

        self.runner.after_sync(durable)

    def tell_removed(self, removed: Entry, done: Callable[[bool], None]) -> None:
        """Tell all members that can be reached of a removal, since this node may be lost next.

        ``done(kept)`` is called when each has responded or timed out. *kept* says whether the removal is on disk at a
        majority of the group that these members and this node form.
        """
        members = self.cluster.membership.entries
        peers = [peer for peer in self.cluster.linked_peers() if members[peer.id].member]
        requests = dict.fromkeys(peers, messages.Gossip(self.cluster.news([removed])))

        def told(responses: Responses[GossipResponse]) -> None:
            done(len(responses.results) + 1 >= majority(len(peers) + 1))

        self.runner.ask_all(requests, TELL_MS, told)

    def _compare_hashes(self, peer: Peer) -> None:
        asked_ns = self.runner.now_ns

        def done(result: GossipResponse | None, _error: DynafastError | None) -> None:
            if result is not None and result.get("same") and result.get("regions") == self._regions():
                self.cluster.save_entries()
                self._note_comparison(asked_ns)
            elif peer.link is not None:
                self._exchange([peer])

        hashed: GossipMessage = {"hash": self.cluster.membership.hash, "entries": []}
        request = messages.Gossip(self._with_regions(hashed))
        self.runner.call(peer, request, RESPONSE_MS, done, routine=True)

    def _exchange(self, peers: list[Peer], then: Callable[[], None] = lambda: None) -> None:
        asked_ns = self.runner.now_ns

        def heard(peer: Peer, result: GossipResponse | None, _error: DynafastError | None) -> None:
            self.runner.admission.absorb(partial(self._take_differences, peer, result, asked_ns))

        membership = self.cluster.membership
        digests: GossipMessage = {"digests": membership.digests(), "removed": membership.removed_hash}
        request = messages.Gossip(self._with_regions(digests))
        self.runner.ask_all(dict.fromkeys(peers, request), RESPONSE_MS, lambda _responses: then(), heard=heard)

    def _take_differences(self, peer: Peer, result: GossipResponse | None, asked_ns: int) -> None:
        if result is None:
            return  # a later exchange asks again
        try:
            self._take_regions(result.get("regions", []))
        except StoreError as error:
            self.cluster.trace("store.refused", what="regions", error=str(error))
            return
        self._take(result.get("entries", []))
        self._note_comparison(asked_ns)
        known = self.cluster.membership.entries
        if wanted := [known[id] for id in result.get("want", []) if id in known]:
            self.runner.call(peer, messages.Gossip(self.cluster.news(wanted)), RESPONSE_MS)

    def _note_comparison(self, asked_ns: int) -> None:
        self.compared_ns = max(self.compared_ns, asked_ns)
        self.runner.component(Incarnations).heard()

    def _take(self, entries: list[Map]) -> bool:
        taken = [Entry.from_wire(fields) for fields in entries]
        self._slow_down(taken)
        return self.cluster.learn(taken)

    def _slow_down(self, entries: list[Entry]) -> None:
        seats = max((len(entry.seats) for entry in entries), default=0) // SEAT_SIZE
        period_ns = min(PERIOD_NS, QUICK_PERIOD_NS * seats // SMALL_ENTRY_SEATS)
        self._quick_period_ns = max(self._quick_period_ns, period_ns)
