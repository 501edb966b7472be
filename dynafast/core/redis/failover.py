"""Moves Redis clients away from a node that has stepped down (`dynafast.core.health.monitor`).

Every node acts as a sentinel, and usually names itself as the master. After stepping down it names a healthy peer. If
it is cut off, it knows of none, and reports its master as down, so that clients ask the next sentinel. Clients ask only
when they connect. So the node also closes their connections, as Sentinel does when it demotes a master.

Commands are still served. A client that knows only this node's address has nowhere else to go.
"""

from collections.abc import Collection
from typing import NamedTuple

from dynafast._ext.wire.resp import RespConnection
from dynafast.core.cluster.entries import Entry
from dynafast.core.cluster.state import ClusterState
from dynafast.core.health.monitor import REDIS_SETTINGS, Fault, HealthMonitor
from dynafast.core.redis.draining import Draining
from dynafast.protocol.address import Address, host_of

# A load balancer keeps sending clients back until its probes have failed, so connections are closed repeatedly.
CLOSE_AGAIN_NS = 3_000_000_000

# An isolated node can serve nothing, so a client that has only just connected must not stay for that long.
ISOLATED_CLOSE_AGAIN_NS = 500_000_000


class Master(NamedTuple):
    """The node that the clients of a port should use. If it is *down*, they should ask another sentinel."""

    node: Entry
    listens_at: Address
    down: bool = False

    def address(self, client: RespConnection) -> list[bytes]:
        """Return the host and the port. If only the port is known, the host is the one that *client* has reached."""
        host = self.listens_at.host or host_of(client.origin.local_address)
        return [host.encode(), b"%d" % self.listens_at.port]


class Failover:
    """Chooses the master for each Redis port of one node. A port is named by its setting, ``redis`` or ``resp``."""

    def __init__(self, cluster: ClusterState, health: HealthMonitor) -> None:
        self._cluster, self._health = cluster, health
        self._draining = Draining()
        self._named_ns: dict[str, int] = {}  # port -> when this node last named itself to a Sentinel client
        self._closed_ns: dict[str, int] = {}  # port with another master -> when its connections were last closed
        self._was_tentative = False

    def name_master(self, setting: str, now_ns: int) -> Master:
        """Return the master to name to a Sentinel client."""
        if self.is_master(setting):
            self._named_ns[setting] = now_ns
        return self.master(setting)

    def is_master(self, setting: str) -> bool:
        """Whether clients of a port should use this node."""
        master = self.master(setting)
        return master.node.id == self._cluster.own.id and not master.down

    def master(self, setting: str) -> Master:
        """Return the node that the clients of a port should use."""
        own, health = self._cluster.own, self._health
        if health.stepped_down and (others := [Master(*successor) for successor in health.successors(setting)]):
            return min(others, key=lambda other: (other.node.zone != own.zone, other.node.id))
        return Master(own, health.redis_address(setting), down=not self._can_serve(setting))

    def _can_serve(self, setting: str) -> bool:
        facts, health = self._cluster.facts, self._health
        if health.fault is Fault.CUT_OFF:  # ordinary keys may need less than a majority
            return setting == "resp" and health.reached_local_hosts >= facts.quorums.usual
        return health.fault not in (Fault.CLOCK_AHEAD, Fault.UNVOUCHED)

    @property
    def is_draining(self) -> bool:
        """Whether any connection is being closed."""
        return self._draining.is_active

    def tick(self, now_ns: int, connections: Collection[RespConnection]) -> None:
        """Close those of the open *connections* that should move. Their commands in flight still get replies."""
        self._draining.tick(now_ns)
        is_tentative = self._health.is_tentative
        if not self._health.stepped_down or is_tentative != self._was_tentative:
            self._closed_ns.clear()
        self._was_tentative = is_tentative
        if not self._health.stepped_down:
            return
        for setting in REDIS_SETTINGS:
            if self.is_master(setting):
                self._closed_ns.pop(setting, None)
            elif self._is_due(setting, now_ns):
                # Subscribers would only lose messages if they have come back, or if the fault ends in a moment.
                spares_subscribers = is_tentative or setting in self._closed_ns
                self._closed_ns[setting] = now_ns
                for connection in connections:
                    if connection.session.setting == setting and not (spares_subscribers and connection.subscriptions):
                        self._draining.add(connection, now_ns)

    def _is_due(self, setting: str, now_ns: int) -> bool:
        fault, closed_ns = self._health.fault, self._closed_ns.get(setting)
        if fault is Fault.SLOW:
            # Commands succeed, so clients that cannot move are spared. Connections are closed only until all clients
            # to which this node has named itself have had the time to connect.
            named_ns = self._named_ns.get(setting)
            if named_ns is None or (closed_ns is not None and closed_ns >= named_ns + CLOSE_AGAIN_NS):
                return False
        again_ns = ISOLATED_CLOSE_AGAIN_NS if self._cluster.is_isolated else CLOSE_AGAIN_NS
        return fault is not None and (closed_ns is None or now_ns >= closed_ns + again_ns)
