"""The order in which a node prefers others when it copies records from them, or to them.

Streams, the repair of a corrupt or lost replica, and the hints of a leaving node all follow it.
"""

from collections.abc import Callable, Iterable

from dynafast._ext.request.view import Peer


def best_first(peers: Iterable[Peer], load: Callable[[Peer], int] = lambda _peer: 0) -> list[Peer]:
    """Sort *peers*: those that respond come first, then those of this region, then those with the least *load*.

    Among equal peers the given order stays.
    """
    return sorted(peers, key=lambda peer: (peer.link is None, peer.suspected, peer.remote, load(peer)))
