"""Restarts at the worst moment, which independent faults of single machines would almost never cause."""

from contextlib import suppress
from functools import partial
from random import Random

from dynafast.errors import StoreError
from dynafast.sim.checks.belonging import watch_apart
from dynafast.sim.faults.failures import a_host, a_while, block
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND

AWAY_NS = 4 * SECOND  # at least; the other nodes notice an outage sooner
LEAP_MS = 86_400_000
POLL_NS = MS


def _replicas(sim: SimulatedCluster, rng: Random) -> list[Host]:
    """Return the machines that serve some partition, in a cluster in which all are awake."""
    assume(all(host.awake for host in sim.hosts))
    partition = rng.randrange(sim.options.partitions)
    assume(replicas := [host for host in sim.hosts if host.node.cluster.view.own[partition]])
    return replicas


@fault("restarts", Frequency.ONLY_NAMED)
def lose_replicas(sim: SimulatedCluster, rng: Random) -> str:
    """Kill all replicas of a partition for a while, so that only fallbacks serve it."""
    replicas = _replicas(sim, rng)
    for host in replicas:
        host.kill()
        sim.heal_later(AWAY_NS + a_while(rng), partial(sim.restart, host))
    return " ".join(host.name for host in replicas)


@fault("restarts", Frequency.ONLY_NAMED)
def restart_apart(sim: SimulatedCluster, rng: Random) -> str:
    """Restart two replicas of a partition where they reach only each other. Mostly nobody can vouch for them."""
    apart = _replicas(sim, rng)[:2]
    for host in apart:
        host.kill()
        sim.heal_later(MS, partial(sim.restart, host))
    keep_apart(sim, rng, apart)
    return " ".join(host.name for host in apart)


def keep_apart(sim: SimulatedCluster, rng: Random, apart: list[Host]) -> None:
    """Cut some machines, which are down, off from all others for a while. Check what they serve meanwhile."""
    outward = [(one.name, other.name) for one in apart for other in sim.every_host if other not in apart]
    block(sim, rng, outward + [(other, one) for one, other in outward], more_ns=AWAY_NS)
    watch_apart(sim, apart)


@fault("clocks", Frequency.ONLY_NAMED)
def leap_alone(sim: SimulatedCluster, rng: Random) -> str:
    """Step all clocks forward, and back as soon as one node has followed. It stops with a time that is ahead."""
    assume(all(host.awake and not host.skew_ms for host in sim.hosts))
    leap_ms = a_host(sim, rng).node.cluster.clock.steady_ms + LEAP_MS // 2
    until_ns = sim.world.now + AWAY_NS

    def look() -> None:
        followers = [host for host in sim.running if host.node.cluster.clock.steady_ms > leap_ms]
        if sim.faulty and not followers and sim.world.now < until_ns:
            sim.world.after(POLL_NS, look)
            return
        for host in sim.hosts:
            host.set_clock(0)
        for host in followers:
            with suppress(StoreError):  # an aimed fault may have filled the disk
                host.node.cluster.clock.tick()  # as for a write, which saves the time
            host.kill()
            sim.heal_later(a_while(rng), partial(sim.restart, host))

    for host in sim.hosts:
        host.set_clock(LEAP_MS)
    look()
    return f"by {LEAP_MS} ms"
