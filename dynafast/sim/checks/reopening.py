"""Checks that a region can be closed and opened again, one machine at a time, as the manual says.

While faults strike, a node may rightly refuse a departure, or stream from another region. So this check takes a
converged cluster. `ToleranceWatch` judges each of its joins too.
"""

from collections import Counter
from collections.abc import Callable
from functools import partial

from dynafast._ext.sim.wires import End
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults.operators import ask, enter, told
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.traffic import ops_in
from dynafast.sim.machines.world import SECOND

INVARIANT = "region-reopens"
SHARE = 0.2  # of the runs with regions and faults

Unrest = Callable[[], str | None]  # says why the cluster has not converged


def is_drawn(sim: SimulatedCluster) -> bool:
    """Let the seed decide whether its run ends with this check."""
    options = sim.options

    # Workloads keep the addresses of the machines that would leave.
    if not options.weights or options.workloads or len({host.region for host in sim.hosts}) < 2:
        return False
    return sim.world.random("reopening").random() < SHARE


def check_reopening(sim: SimulatedCluster, unrest: Unrest) -> None:
    """Close the smallest region, and give it new machines. No other check of a run can follow this."""
    sizes = Counter(region for region, _ in sorted({(host.region, host.label) for host in sim.hosts}))
    region = min(sizes, key=sizes.__getitem__)
    for host in [host for host in sim.hosts if host.region == region]:
        _leave(sim, host)
        sim.wait(unrest, invariant=INVARIANT)

    zone = sim.facts.regions[region]
    if zone == sim.facts.primary:
        _reopen_primary(sim, zone, unrest)
        return
    first = _join(sim, zone, unrest)
    sources: set[str] = set()

    def watch(end: End, data: bytes) -> None:
        is_from_region = isinstance(end.owner, Process) and end.owner.host.region == region
        if is_from_region and isinstance(end.far.owner, Process) and Op.STREAM in ops_in(data):
            sources.add(end.far.owner.place)

    sim.network.watch_sent = watch
    _join(sim, zone, unrest)
    sim.network.watch_sent = None
    if remote := sources - {first.name}:
        raise ViolationError(INVARIANT, f"streams cross regions, from {' '.join(sorted(remote))}")


def _reopen_primary(sim: SimulatedCluster, zone: str, unrest: Unrest) -> None:
    """Check that the primary takes no seat before it has N hosts, and then all that vote."""
    # During a procedure, no other operator adds the hosts that the primary lacks.
    sim.procedures.append(procedure := iter(()))
    while sim.count_hosts(zone) < sim.options.replicas - 1:
        host = sim.make_host(zone=zone)
        enter(sim, host, None, change=host)
        sim.wait(partial(_is_outside, sim, host), invariant=INVARIANT)
        sim.world.run(sim.world.now + SECOND)
        if any(host.node.cluster.view.own):
            raise ViolationError(INVARIANT, f"{host.name} takes seats, although the primary has fewer than N hosts")
    sim.procedures.remove(procedure)
    _join(sim, zone, unrest)
    if voters := [host.name for host in sim.hosts if host.zone != zone and any(host.node.cluster.voters.own)]:
        raise ViolationError(INVARIANT, f"the primary is open again, but {' '.join(voters)} still vote")


def _is_outside(sim: SimulatedCluster, host: Host) -> str | None:
    return None if host in sim.hosts else f"{host.name} is not let in"


def _leave(sim: SimulatedCluster, host: Host) -> None:
    host.may_leave = True
    outcome = told(ask(sim, host, Op.LEAVE, host.name))
    if outcome != "ok":
        raise ViolationError(INVARIANT, f"{host.name} may not leave the {host.zone}: {outcome}")
    sim.wait(lambda: f"{host.name} has not left" if host in sim.hosts else None, invariant=INVARIANT)


def _join(sim: SimulatedCluster, zone: str, unrest: Unrest) -> Host:
    host = sim.make_host(zone=zone)
    enter(sim, host, None, change=host)
    sim.wait(lambda: unrest() if host in sim.hosts else f"{host.name} is not let in", invariant=INVARIANT)
    return host
