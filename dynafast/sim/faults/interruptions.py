"""Interruptions that the features of a run bring: moments of silence, a restart of all machines, and idle hours."""

from functools import partial
from random import Random

from dynafast.sim.faults.failures import a_host, a_while, may_go_down
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS, SECOND

HOUR_NS = 3600 * SECOND
IDLE_HOURS = (1, 3, 8, 20)  # web sessions expire within these, and the items of gateways do not


@fault("nodes", Frequency.ONLY_NAMED)
def hiccup(sim: SimulatedCluster, rng: Random) -> str:
    """Pause a process for long enough that clients and relays hedge, but mostly too briefly for a suspicion."""
    assume(may_go_down(sim))
    process = a_host(sim, rng).running
    process.pause()
    sim.heal_later(rng.randrange(70 * MS, 700 * MS), process.resume)
    return process.place


@fault("restarts", Frequency.ONLY_NAMED)
def restart_all(sim: SimulatedCluster, rng: Random) -> str:
    """Cut the power of all machines at once, or kill their nodes if that would lose data. Each starts again later."""
    down_ns = a_while(rng)
    for host in sim.running:
        if sim.options.group:
            sim.cut_power(host)
        else:
            host.kill()
        sim.heal_later(down_ns + rng.randrange(SECOND), partial(sim.restart, host))
    return f"after {down_ns // MS} ms"


@fault("restarts", Frequency.ONLY_NAMED)
def idle(sim: SimulatedCluster, rng: Random) -> str:
    """Let hours pass in which nothing happens, as if all machines and the network between them were suspended."""
    assume(not sim.faults["idle"] and sim.may_continue())
    hours = rng.choice(IDLE_HOURS)
    sim.clocks.refresh()
    sim.world.skip(hours * HOUR_NS)
    sim.idle_ns += hours * HOUR_NS
    sim.slowed_ns = sim.world.now
    return f"for {hours} h"
