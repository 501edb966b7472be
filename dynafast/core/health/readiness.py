"""Whether a node is ready: clients can use it, and the other nodes can count on it as a replica."""

from dynafast.core.background.runner import BackgroundRunner
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.certificate import Certificate
from dynafast.core.health.monitor import Fault, HealthMonitor
from dynafast.core.membership.incarnations import Incarnations
from dynafast.protocol import Status


class Readiness:
    """Responds to the readiness probe of one node. A supervisor may stop the next node once this one is ready."""

    def __init__(self, cluster: ClusterState, runner: BackgroundRunner) -> None:
        self._cluster, self._runner = cluster, runner
        self._was_ready = False

    def problem(self) -> str | None:
        """Say why the node is not ready; None: it is. Anybody may read this, so it names no node and no address."""
        cluster, own = self._cluster, self._cluster.own
        if (problem := self._runner.component(Certificate).problem()) is not None:
            return problem
        if own.status is not Status.UP:
            return own.status.value
        if self._runner.requests.starting:
            return "starting"
        if cluster.clock.ahead:
            return Fault.CLOCK_AHEAD.value
        if self._runner.component(HealthMonitor).fault is Fault.PARTLY_CUT_OFF:
            return Fault.PARTLY_CUT_OFF.value
        reached = [entry for entry in cluster.local_members() if entry.id != own.id and cluster.peers[entry.id].usable]
        hosts = len({entry.host for entry in (own, *reached)})
        needed = min(cluster.local_view.quorums.usual, cluster.quorum_hosts())
        if hosts < needed:
            return f"a quorum needs {needed} hosts, and this node reaches {hosts}"
        if not self._runner.requests.may_coordinate(cluster.facts.quorums.usual):
            return Fault.UNVOUCHED.value
        # After a start at a new IP address, DNS caches may hide this node from peers that it can reach itself. Later, a
        # peer that does not call is more likely at fault than this node.
        if not self._was_ready and not all(
            self._runner.component(Incarnations).has_called(entry.id) for entry in reached
        ):
            return "other nodes have not connected to this one yet"
        self._was_ready = True
        return None
