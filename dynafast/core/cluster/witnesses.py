"""Whose word counts when a node needs to know the time, and that it still belongs to its cluster.

`dynafast.core.health.timekeeper` asks these hosts. One member's word is never enough by itself: two nodes that were
both removed would vouch for each other, and one wrong clock would set the time.
"""

from dataclasses import dataclass

from dynafast.core.cluster.entries import joined
from dynafast.core.cluster.state import ClusterState


@dataclass(frozen=True, slots=True)
class Witnesses:
    """Two groups of hosts. Most hosts of either can vouch for a node.

    Attributes:
        cluster: the hosts that also verify the time. With a primary region, these are its hosts alone.
        region: the hosts of the node's region, which must serve while it is cut off. There are none without regions,
            in the primary, or if the node's host is all of its region.
    """

    cluster: frozenset[str]
    region: frozenset[str]


def witnesses_of(cluster: ClusterState) -> Witnesses:
    """Return the witnesses of a node, by the members that it knows to have joined."""
    voting = frozenset(entry.host for entry in joined(cluster.voting_members()))
    local = frozenset(entry.host for entry in joined(cluster.local_members()))
    is_primary = cluster.facts.primary is not None and local == voting
    has_region = bool(cluster.facts.regions) and len(local) > 1 and not is_primary
    return Witnesses(voting, local if has_region else frozenset())
