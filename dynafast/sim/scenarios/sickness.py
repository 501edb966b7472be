"""Scenarios in which one of three machines stays sick, or seems to. `SickRun` has their clients and their checks."""

from random import Random

from dynafast.sim.faults.sickness import NARROW_RATES, narrowed, starved, unwritable
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped
from dynafast.sim.workloads.overload import BatchJob, Surge
from dynafast.sim.workloads.sickness import Cure, SickRun


@shaped(nodes=3)
def one_node_starved(cluster: ScenarioCluster) -> None:
    """A node returns, and hardly gets the CPU. All clients are served, and it catches up."""
    cluster.sim.wait(SickRun(cluster.sim, cluster.hosts[0], starved, behind=True).unrest)


@shaped(nodes=3)
def one_link_narrow(cluster: ScenarioCluster) -> None:
    """A node returns behind a link on which one hint takes 14 seconds. All clients are served, and it catches up."""
    cluster.sim.wait(SickRun(cluster.sim, cluster.hosts[0], _narrowest, behind=True).unrest)


@shaped(nodes=3)
def one_disk_refuses_writes(cluster: ScenarioCluster) -> None:
    """A disk refuses writes. All clients are served, including the Redis client that stays with its node."""
    cluster.sim.wait(SickRun(cluster.sim, cluster.hosts[0], unwritable, behind=False).unrest)


@shaped(nodes=3)
def one_node_busy(cluster: ScenarioCluster) -> None:
    """A batch job delays a node's heartbeats. The node keeps its clients, and each command is applied once."""
    cluster.sim.wait(BatchJob(cluster.sim, cluster.hosts[0], checked=True).unrest)


@shaped(nodes=3)
def one_node_overloaded(cluster: ScenarioCluster) -> None:
    """A node is offered three times its capacity. It keeps serving in time, and what it refuses has no effect."""
    cluster.sim.wait(Surge(cluster.sim, cluster.hosts[0], checked=True).unrest)


def _narrowest(sim: SimulatedCluster, host: Host, rng: Random) -> Cure:
    cure = narrowed(sim, host, rng)
    sim.network.rates[host.name] = int(min(NARROW_RATES) / 1.5)
    return cure
