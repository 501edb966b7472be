"""Scenarios with three zones of unequal size."""

from collections import Counter

from dynafast.sim.checks.zones import check_zones
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import ScenarioCluster, shaped


@shaped(nodes=4, zones=3, partitions=16)
def largest_zone_is_lost(cluster: ScenarioCluster) -> None:
    """The zones have 2, 1 and 1 machines. Atomic keys work without the first zone."""
    check_zones(cluster.hosts[0].node.cluster)
    _work_without_first_zone(cluster)


@shaped(nodes=4, zones=3, partitions=16)
def unequal_zones_roll_back_and_upgrade(cluster: ScenarioCluster) -> None:
    """One member of release 0.6.0 brings back its placement, even while it is down. The last upgrade ends that."""
    keys = cluster.fill(32)
    first, *others = cluster.hosts
    for host in cluster.hosts:
        _restart(cluster, host, runs_0_6=True)
        cluster.expect(_most_in_a_zone(cluster) == 2, "all nodes follow a member of 0.6.0")
    placed = _seats(cluster)
    for host in others:
        _restart(cluster, host, runs_0_6=False)
    cluster.take_down(first)
    cluster.kill(*others)
    cluster.start(*others)
    cluster.wait(20)
    cluster.expect(_seats(cluster)[1:] == placed[1:], "nothing moves while a member of 0.6.0 is down")
    cluster.update(others[0], b"during the upgrade", *keys)
    _restart(cluster, first, runs_0_6=False)
    cluster.expect(_most_in_a_zone(cluster) == 1, "the last upgrade spreads the replicas")
    _work_without_first_zone(cluster)


@shaped(nodes=3, zones=3, partitions=16)
def each_zone_gets_a_machine_at_once(cluster: ScenarioCluster) -> None:
    """Three machines join together, and most partitions move in several zones. No zone ever has two seats."""
    cluster.fill(32)
    joiners = [cluster.join() for _ in range(3)]

    def has_joined() -> bool:
        cluster.expect(_most_in_a_zone(cluster) == 1, "no zone has two seats while they move")
        return all(host in cluster.hosts for host in joiners) and cluster.sim.unrest() is None

    cluster.as_soon_as(has_joined, "the new nodes have joined")


def _restart(cluster: ScenarioCluster, host: Host, *, runs_0_6: bool) -> None:
    host.runs_0_6 = runs_0_6
    if host.up:
        cluster.kill(host)
    cluster.start(host)
    cluster.rest()


def _seats(cluster: ScenarioCluster) -> list[bytes]:
    return [host.node.cluster.own.seats if host.up else b"" for host in cluster.hosts]


def _most_in_a_zone(cluster: ScenarioCluster) -> int:
    """Return the most seats of one partition that the nodes of one zone serve."""
    running = [host for host in cluster.sim.every_host if host.up]
    seats = Counter((host.zone, seat.partition) for host in running for seat in host.node.cluster.own_seats())
    return max(seats.values())


def _work_without_first_zone(cluster: ScenarioCluster) -> None:
    cluster.take_down(*(host for host in cluster.hosts if host.zone == "z0"))
    for number in range(64):
        response = cluster.change(cluster.sim.running[0], b"atomic-%d" % number, "get")
        cluster.expect(told(response) == "ok", f"an atomic key works without zone z0: {response}")
