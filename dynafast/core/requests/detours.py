"""Lets a conversation that a client waits for go around a silent peer, as relays do."""

from collections.abc import Generator, Iterable, Iterator
from typing import Any

from dynafast._ext.request.view import Peer
from dynafast.core.background.conversation import Ask, Step
from dynafast.core.health.silence import Silence, SilentPeerError, is_silent
from dynafast.protocol.messages import Request


class Detours:
    """The ways around silent peers that one request of a client takes.

    It leaves each peer once at most. If the others then do not suffice, it asks that peer again, and waits for it.
    """

    def __init__(self, silence: Silence) -> None:
        self._silence = silence
        self._left: set[Peer] = set()

    def avoids(self, peer: Peer) -> bool:
        """Whether to ask *peer* only as a last resort. The workers of a machine mostly fall silent together."""
        if peer in self._left or is_silent(peer):
            return True
        return any(other.host == peer.host and is_silent(other) for other in self._silence.cluster.view.peers)

    def in_turn(self, peers: Iterable[Peer]) -> Iterator[Peer]:
        """Yield the other nodes among *peers* that are usable. One that is or falls silent gets a turn at the end."""
        last = []
        for peer in peers:
            if peer.me:
                continue
            if self.avoids(peer):
                last.append(peer)
            elif peer.usable:
                yield peer
                if peer in self._left:
                    last.append(peer)
        for peer in last:
            self._left.add(peer)
            if peer.usable:
                yield peer

    def ask[R](self, peer: Peer, request: Request[R]) -> Generator[Step, Any, R]:
        """Return the response of *peer*. Raises SilentPeerError if it falls silent, or another DynafastError."""
        if peer in self._left:
            return (yield from Ask(peer, request))
        try:
            return (yield from Ask(peer, request, self._silence.call))
        except SilentPeerError:
            self._left.add(peer)
            raise
