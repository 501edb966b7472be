"""Notices the exception of the lag that arises when a region opens while some nodes are cut off together."""

from typing import Any

from dynafast.protocol import Op
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.traffic import Served


class OpeningWatch:
    """Sets `SimulatedCluster.unheard_opening_ns` whenever gossip confirms to a node that an open region is empty."""

    ops = (Op.GOSSIP,)

    def __init__(self, sim: SimulatedCluster) -> None:
        self._sim = sim

    def requested(self, request: Served) -> None:
        """See `TrafficListener`."""

    def responded(self, request: Served, response: list[Any]) -> None:
        """See `TrafficListener`."""
        sim, asker = self._sim, request.asker
        if not sim.facts.regions or asker is None or not asker.up or response[0] != Op.OK:
            return
        unheard = {host.region for host in sim.running if any(host.node.cluster.view.own)} - _known_regions(asker)
        reached = {peer.id for peer in asker.node.cluster.view.peers if peer.usable} | {request.host.id}
        if unheard and unheard.difference(*(_known_regions(host) for host in sim.running if host.id in reached)):
            sim.unheard_opening_ns = sim.world.now


def _known_regions(host: Host) -> set[int]:
    """Return the regions in which a node knows a member."""
    cluster = host.node.cluster
    return {cluster.facts.region_of(entry.zone) for entry in cluster.members()}
