"""Faults of a machine that is sick but not dead: it is starved of CPU, has a narrow link, or its disk refuses writes.

Each *sickness* is a function that makes a machine sick, and returns the function that cures it.
"""

from random import Random

from dynafast.sim.checks.clocks import NEVER
from dynafast.sim.faults.failures import a_host, a_while
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host, Process
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.overload import BatchJob, Surge
from dynafast.sim.workloads.sickness import Cure, Sickness, SickRun

TURN_NS = 10 * MS  # how long a starved process runs at a time
NARROW_RATES = (100_000, 150_000, 1_000_000)  # bytes a second


def starved(sim: SimulatedCluster, host: Host, rng: Random) -> Cure:
    """Let the machine's process run only for moments, with pauses of up to 400 ms."""
    pause_ms = rng.choice([40, 150, 400])
    is_sick = True

    def preempt() -> None:
        if is_sick and host.awake:
            host.running.pause()
            sim.world.after(int(pause_ms * MS * rng.uniform(0.5, 1)), schedule, host.running)
        elif is_sick:
            sim.world.after(pause_ms * MS, preempt)

    def schedule(process: Process) -> None:
        process.resume()
        sim.world.after(TURN_NS, preempt)

    def cure() -> None:
        nonlocal is_sick
        is_sick = False

    preempt()
    return cure


def narrowed(sim: SimulatedCluster, host: Host, rng: Random) -> Cure:
    """Limit the bytes a second on each connection of the machine."""
    sim.network.rates[host.name] = rng.choice(NARROW_RATES)
    return lambda: sim.network.rates.pop(host.name, None)


def unwritable(_sim: SimulatedCluster, host: Host, _rng: Random) -> Cure:
    """Let the machine's disk refuse writes."""
    disk = host.disk
    disk.full = True
    return lambda: setattr(disk, "full", False)


def _for_a_while(sim: SimulatedCluster, rng: Random, sickness: Sickness) -> str:
    host = a_host(sim, rng)
    sim.heal_later(a_while(rng), sickness(sim, host, rng))
    return host.name


@fault("sickness", Frequency.ONLY_NAMED)
def starve(sim: SimulatedCluster, rng: Random) -> str:
    """Starve a process of CPU for a while."""
    return _for_a_while(sim, rng, starved)


@fault("sickness", Frequency.ONLY_NAMED)
def narrow(sim: SimulatedCluster, rng: Random) -> str:
    """Give a machine a narrow link for a while."""
    return _for_a_while(sim, rng, narrowed)


@fault("sickness", Frequency.ONLY_NAMED)
def sick(sim: SimulatedCluster, rng: Random) -> str:
    """Make one machine sick until all faults end. If that is the only fault, check that the cluster serves on."""
    assume(not sim.faults["sick"])
    host, sickness, options = a_host(sim, rng), rng.choice([starved, narrowed, unwritable]), sim.options
    can_spare_one = options.nodes >= options.replicas > max(2, options.r, options.w)
    if can_spare_one and options.weights.keys() == {"sick"} and not options.workloads:
        run = SickRun(sim, host, sickness, behind=sickness is not unwritable and rng.random() < 0.6)
        sim.lasting.append(run.unrest)
    else:
        sim.heal_later(NEVER, sickness(sim, host, rng))
    return f"{host.name} {sickness.__name__}"


@fault("sickness", Frequency.ONLY_NAMED)
def overload(sim: SimulatedCluster, rng: Random) -> str:
    """Overload one machine with a batch job or a surge of requests, which looks like a sickness from outside."""
    assume(not sim.faults["overload"] and not sim.options.workloads)  # workloads would not know the job's keys
    host = a_host(sim, rng)
    load = rng.choice([BatchJob, Surge])
    sim.lasting.append(load(sim, host, checked=sim.options.is_healthy).unrest)
    return f"{host.name} {load.__name__}"
