"""The loss of a failure domain: all workers of a host, or all hosts of a zone, stop at the same moment.

A change of release is here too, since it moves replicas between unequal zones.
"""

from functools import partial
from random import Random

from dynafast.sim.faults.budget import Budget
from dynafast.sim.faults.failures import a_host, a_while, may_go_down
from dynafast.sim.faults.operators import enter
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.faults.restarts import keep_apart
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.joining import Joiner
from dynafast.sim.machines.world import MS

RETURNING = 0.4  # share of the domains that come back with their disks
REPAIRED = 0.5  # share of the others that come back too, after they were replaced
LOOK_NS = 500 * MS
AS_A_WHOLE = 0.5  # share of the destroyed hosts that one request replaces with all their workers


@fault("domains", Frequency.ONLY_NAMED)
def lose_host(sim: SimulatedCluster, rng: Random) -> str:
    """Take down all workers of a host. They come back later, or are replaced."""
    label = a_host(sim, rng).label
    return _lose(sim, rng, [node for node in sim.hosts if node.label == label])


@fault("domains", Frequency.ONLY_NAMED)
def lose_zone(sim: SimulatedCluster, rng: Random) -> str:
    """Take down all hosts of a zone. They come back later, or are replaced."""
    zone = a_host(sim, rng).zone
    return _lose(sim, rng, [node for node in sim.hosts if node.zone == zone])


def _lose(sim: SimulatedCluster, rng: Random, nodes: list[Host]) -> str:
    assume(not sim.changing and all(node.awake for node in sim.hosts))
    names = " ".join(node.name for node in nodes)
    if rng.random() < RETURNING:
        _interrupt(sim, rng, nodes)
        return f"{names} for a while"
    _replace(sim, rng, nodes)
    return f"{names} permanently"


def _interrupt(sim: SimulatedCluster, rng: Random, nodes: list[Host]) -> None:
    """Cut the power of some nodes, and start each of them again after a time of its own."""
    assume(all(map(Budget(sim, together=nodes).allows_lost_tail, nodes)))
    for node in nodes:
        sim.cut_power(node)
        sim.heal_later(a_while(rng), partial(sim.restart, node))


def _replace(sim: SimulatedCluster, rng: Random, nodes: list[Host]) -> None:
    """Destroy some nodes. If they are replaced one by one, the first replacements meet dead members."""
    budget = Budget(sim, together=nodes)
    assume(all(map(budget.allows_death, nodes)) and sim.begin_change(*nodes))
    for node in nodes:
        budget.strike(node)
    for node in nodes:
        node.kill()
        node.counts = False
        sim.forget(node)
    heirs = {node: sim.make_heir(node) for node in nodes}
    if rng.random() < REPAIRED:
        _return_when_replaced(sim, rng, nodes)
    if len({node.label for node in nodes}) == 1 and rng.random() < AS_A_WHOLE:
        sim.heal_later(a_while(rng), partial(_replace_host, sim, heirs))
        return
    for node, heir in heirs.items():
        sim.heal_later(a_while(rng), partial(enter, sim, heir, node.name, change=node))


def _return_when_replaced(sim: SimulatedCluster, rng: Random, nodes: list[Host]) -> None:
    """Start some destroyed nodes again once they are replaced. At first they reach only each other, and the clients."""
    if not sim.faulty:
        return
    if any(node in sim.changing for node in nodes):
        sim.world.after(LOOK_NS, _return_when_replaced, sim, rng, nodes)
        return
    keep_apart(sim, rng, nodes)
    for node in nodes:
        node.start()


def _replace_host(sim: SimulatedCluster, heirs: dict[Host, Host]) -> None:
    """Let the first new worker replace the host, and the others join. If that fails, replace each node by its name."""
    (dead, first), *others = heirs.items()

    def done(code: str | None) -> None:
        sim.world.trace(f"replace host {dead.label} {code or 'ok'}")
        if code is None:
            sim.welcome(first)
            sim.end_change(dead)
            for node, heir in others:
                enter(sim, heir, None, change=node)
        else:
            for node, heir in heirs.items():
                enter(sim, heir, node.name, change=node)

    Joiner(first, [seed.address for seed in sim.hosts], done, replace_host=dead.label)


@fault("domains", Frequency.ONLY_NAMED)
def change_release(sim: SimulatedCluster, rng: Random) -> str:
    """Upgrade the node that runs release 0.6.0, or else roll one back. Either switches the rule of the placement."""
    assume(may_go_down(sim))
    host = next((host for host in sim.hosts if host.runs_0_6), None) or a_host(sim, rng)
    assume(host.awake)
    host.runs_0_6 = not host.runs_0_6
    host.running.stop(partial(sim.heal_later, a_while(rng), partial(sim.restart, host)))
    return f"{host.name} {'back' if host.runs_0_6 else 'forward'}"
