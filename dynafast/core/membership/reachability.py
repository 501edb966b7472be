"""No node gets its first seat before a member has reached it at its advertised address.

A node with a wrong address can still dial out, so it could copy its partitions and take their seats. For all others it
would then be down from the first moment. Both sides of a handover check this.
"""

from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.incarnations import Incarnations
from dynafast.protocol import Status


def may_seat(cluster: ClusterState, node: bytes) -> bool:
    """Whether this node may give a seat to another *node*, or consent to its claim."""
    entry = cluster.membership.entries.get(node)
    return entry is not None and entry.member and (bool(entry.seats) or cluster.peers[node].link is not None)


def is_unreached(cluster: ClusterState, runner: BackgroundRunner) -> bool:
    """Whether this node has no seat, and must wait for a call before it asks for one.

    Calls from its own host and from other joining nodes prove nothing, since those may share its loopback interface.
    If no member of another host is alive, no call can come, and the node does not wait.
    """
    own = cluster.own
    if own.seats:
        return False
    callers = [entry.id for entry in cluster.members() if entry.host != own.host and entry.status is not Status.JOINING]
    if not callers or any(map(runner.component(Incarnations).has_called, callers)):
        return False
    # A node that is still starting has not had the time to find out who is alive.
    if runner.requests.starting or any(cluster.peers[id].link is not None for id in callers):
        return True
    return _has_neighbour_in_contact(cluster)


def _has_neighbour_in_contact(cluster: ClusterState) -> bool:
    """Whether another node of this host reaches other hosts. Then those are alive, and only this node is cut off."""
    neighbours = [entry.id for entry in cluster.members() if entry.host == cluster.own.host]
    reports = [cluster.reports.get(id) for id in neighbours if cluster.peers[id].link is not None]
    return any(report is not None and report.reached_hosts > 1 for report in reports)


def unreached_text(cluster: ClusterState) -> str:
    """Return the warning of a node that `is_unreached`."""
    return (
        f"no other machine has reached this node at {cluster.own.address}, so it takes no partitions. "
        "Check the firewall, or restart it with the right --listen or --advertise"
    )
