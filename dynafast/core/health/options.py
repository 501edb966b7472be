"""Compares those options of ``serve`` by which one node can take something from the whole cluster.

Each has a *level*, which is 0 if the node does without. Peers state theirs in their HELLO. The node with the lower
level warns, so ``status`` names the node to fix, however many there are of each kind.

The options of a new cluster need no comparison, since a node adopts them when it joins.
"""

from collections.abc import Mapping
from typing import Any

from dynafast._ext.request.view import Peer
from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.cluster.state import ClusterState
from dynafast.text.wording import duration_text, parse_duration

_WARNINGS = {
    "feed": "unlike {peer}, this node has no --feed, which stops the change feed, mirrors and incremental backups",
    "durability": "unlike {peer}, this node has --durability interval, so a power cut can lose acknowledged writes",
    "tokens": "unlike {peer}, this node requires no token, which opens the cluster: see --certs and --trusted-network",
    "key_by_key": "unlike {peer}, this node has no --redis-key-by-key, so Redis clients that come here get errors",
}
_SHORTER_FEED = "this node has a shorter --feed than {peer}, so the change feed reaches back only {own}"


class OptionComparison(Component):
    """Knows in which options this node does less than another member.

    Attributes:
        levels: those of this node, for its HELLO. It leaves out the options that make no difference here.
    """

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        super().__init__(cluster, runner)
        self.levels = _levels(runner.settings)
        # For each option: the peers that had a higher level when they last connected.
        self._higher: dict[str, dict[Peer, None]] = {option: {} for option in self.levels}

    def hear(self, peer: Peer, levels: Mapping[str, int]) -> None:
        """Take in the `levels` of a peer. One of release 0.6.0 states none."""
        known = self.warnings()
        for option, peers in self._higher.items():
            if levels.get(option, 0) > self.levels[option]:
                peers[peer] = None
            else:
                peers.pop(peer, None)
        for warning in self.warnings():
            if warning not in known:
                self.runner.trace("options.differ", problem=warning)

    def warnings(self) -> list[str]:
        """Return a sentence for each option in which another member has a higher level."""
        found = []
        for option, peers in self._higher.items():
            for peer in peers:
                if self.cluster.membership.is_member(peer.id):
                    found.append(self._warning(option, peer))
                    break
        return found

    def _warning(self, option: str, peer: Peer) -> str:
        if option == "feed" and self.levels["feed"]:
            return _SHORTER_FEED.format(peer=peer.name, own=duration_text(self.levels["feed"]))
        return _WARNINGS[option].format(peer=peer.name)


def _levels(settings: Mapping[str, Any]) -> dict[str, int]:
    """Return the levels of a node with these *settings*, as ``status --config`` shows them."""
    # A simulated node has no options.
    if "durability" not in settings:
        return {}
    values = {name: setting["value"] for name, setting in settings.items()}
    levels = {
        "feed": round(parse_duration(values["feed"] or "0") or 0),
        "durability": int(values["durability"] == "group"),
        "tokens": int(bool(values["certs"]) and not values["trusted_network"]),
    }
    if values["redis"] or values["resp"]:
        levels["key_by_key"] = int(values["redis_key_by_key"])
    return levels
