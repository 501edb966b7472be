"""Checks that the seats at rest are spread over the zones of their region as evenly as the rule demands.

A zone has at most ceil(N / zones) seats of a partition, unless no other zone could take one. So with three zones and
N = 3, the loss of any zone leaves a majority. The check counts owners, and uses none of the placement's arithmetic.
"""

from collections import Counter
from math import ceil

from dynafast.core.cluster.entries import FIRST_VERSION
from dynafast.core.cluster.state import ClusterState
from dynafast.protocol import Status
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS

LOOK_NS = 500 * MS


def watch_zones(sim: SimulatedCluster) -> None:
    """Check the view of each node again and again, for the rest of the run, if a region can have several zones."""
    if sim.options.zones > 1 or sim.options.distance_ms:
        for host in sim.running:
            check_zones(host.node.cluster)
        sim.world.after(LOOK_NS, watch_zones, sim)


def check_zones(cluster: ClusterState) -> None:
    """Check the partitions whose seats are all with their targets, as one node sees them. Raises ViolationError."""
    members = cluster.members()
    if not cluster.is_current or any(entry.version < FIRST_VERSION for entry in members):
        return
    for region in range(cluster.facts.region_count):
        local = [entry for entry in members if cluster.facts.region_of(entry.zone) == region]
        staying = {entry.id: entry for entry in local if entry.status is not Status.LEAVING}

        # A host belongs to the zone of its first node.
        zones = {entry.host: entry.zone for entry in reversed(staying.values())}
        hosts = Counter(zones.values())
        if len(hosts) < 2:
            continue
        passed: set[frozenset[bytes]] = set()
        for partition in range(cluster.facts.partitions):
            owners = frozenset(staying.keys() & cluster.seats.holders(partition))
            if owners in passed or owners != staying.keys() & cluster.targets(partition):
                continue
            passed.add(owners)
            if problem := _excess(Counter(zones[staying[id].host] for id in owners), hosts):
                raise ViolationError("zone-margin", f"{cluster.own.name} sees partition {partition} with {problem}")


def _excess(held: Counter[str], hosts: Counter[str]) -> str | None:
    """Name a zone that has *held* too many replicas, although a zone with fewer has one of its *hosts* to spare."""
    limit = ceil(held.total() / len(hosts))
    for zone, count in sorted(held.items()):
        if count > limit and any(held[other] < min(count - 1, hosts[other]) for other in hosts):
            return f"{count} of its {held.total()} replicas in zone {zone}"
    return None
