"""Large steps of system clocks, what an operator does about them, and the check that a cluster has got over them."""

from functools import partial
from random import Random
from typing import Any

from dynafast._ext.clock import MAX_OFFSET_MS, to_ms
from dynafast.core.cluster.state import ClusterState
from dynafast.core.gc import watermark
from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.faults import failures
from dynafast.sim.faults.operators import ask
from dynafast.sim.faults.registry import Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND

YEAR_MS = 365 * 86_400_000
STEPS_MS = (20_000, 90_000, 600_000, 86_400_000, YEAR_MS)
LOOK_NS = 10 * SECOND  # how often an operator looks for nodes that are ahead
TTL_MS = 3000  # of the values that `check_recovered` writes


@fault("clocks", Frequency.ONLY_NAMED)
def step_few(sim: SimulatedCluster, rng: Random) -> str:
    """Step clocks for a while: any of them back, but forward only those of a fixed minority."""
    if rng.random() < 0.4:
        return _step(sim, rng, sim.hosts, -rng.choice(STEPS_MS))
    return _step(sim, rng, sim.every_host[: (sim.options.nodes - 1) // 2], rng.choice(STEPS_MS))


@fault("clocks", Frequency.ONLY_NAMED)
def step_many(sim: SimulatedCluster, rng: Random) -> str:
    """Step one clock, some or all of them for a while, in either direction."""
    return _step(sim, rng, sim.hosts, rng.choice((-1, 1)) * rng.choice(STEPS_MS))


def _step(sim: SimulatedCluster, rng: Random, among: list[Host], by_ms: int) -> str:
    """Step the clocks of some machines. Their nodes may restart at the step, and at the correction."""
    assume(among)
    hosts = rng.sample(among, rng.choice((1, rng.randint(1, len(among)), len(among))))

    def set_clocks(skew_ms: int) -> None:
        restarts = sim.faulty and rng.random() < 0.3
        for host in hosts:
            host.set_clock(skew_ms)
            if restarts and host.awake:
                host.kill()
                sim.heal_later(failures.a_while(rng) // 4, partial(sim.restart, host))

    set_clocks(by_ms)
    sim.heal_later(failures.a_while(rng), lambda: set_clocks(0))
    return f"{' '.join(host.name for host in hosts)} {by_ms} ms"


def reset_clock(host: Host) -> None:
    """Run ``dynafast reset-clock`` on a machine, after killing its node."""
    host.kill()
    host.world.trace(f"reset-clock {host.name}")
    host.disk.reopen()
    watermark.reset_clock(host.disk, EPOCH_MS + host.world.now // MS + host.skew_ms)


def reset_nodes_ahead(sim: SimulatedCluster) -> None:
    """Do what the warning of a node that is ahead says, again and again.

    A node gets there if it follows most clocks forward, and stops before any other node has followed them too.
    """
    for host in sim.running:
        if host.node.cluster.clock.ahead:
            reset_clock(host)
            host.start()
    sim.world.after(LOOK_NS, reset_nodes_ahead, sim)


def _lead_ms(cluster: ClusterState) -> int:
    """Return how far a node's timestamps are ahead. Its next atomic change adopts a GC epoch that is near enough."""
    clock = cluster.clock
    epoch_ms = to_ms(cluster.replica.epoch) - clock.steady_ms
    return max(to_ms(clock.now()) - clock.steady_ms, epoch_ms if epoch_ms <= MAX_OFFSET_MS else 0)


def _wait_for_real_time(sim: SimulatedCluster) -> None:
    """Wait, for at most two minutes, until the steady time has caught up with the timestamps of all nodes."""
    end_ns = sim.world.now + 2 * MAX_OFFSET_MS * MS
    while sim.world.now < end_ns and (lead_ms := max(_lead_ms(host.node.cluster) for host in sim.hosts)) > 1000:
        sim.world.run(min(end_ns, sim.world.now + lead_ms * MS))


def check_recovered(sim: SimulatedCluster) -> None:
    """Check, with no allowance for any clock, that TTLs and locks work through every node.

    Timestamps that a wrong clock has pushed ahead first get the minute that the guarantees allow them to stand still.
    Stored timestamps that were further ahead can be adopted meanwhile, and get their minute too.
    """
    _wait_for_real_time(sim)
    rng = sim.world.random(f"recovered/{sim.world.now}")
    keys = {host: b"recovered-" + rng.randbytes(8) for host in sim.hosts}

    def expect(host: Host, what: str, wanted: object, op: Op, *fields: Any) -> None:
        answer = ask(sim, host, op, *fields) or [Op.ERROR, 0, "silent"]
        found = len(answer[2]) if answer[0] == Op.FOUND else answer[2] if answer[0] == Op.ERROR else "ok"
        if found != wanted:
            raise ViolationError("clocks-recover", f"{what} at {host.name}: {found!r}, not {wanted!r}")

    def lock(host: Host, key: bytes, wanted: str) -> None:
        options = {"version": 0, "ttl": TTL_MS}
        expect(host, "taking a lock", wanted, Op.CHANGE, key, "set", b"held", rng.randbytes(16), options)

    everywhere = {"r": sim.facts.replicas}
    for (host, key), other in zip(keys.items(), sim.hosts[1:] + sim.hosts[:1], strict=True):
        expect(host, "a put", "ok", Op.PUT, key, b"value", None, rng.randbytes(16), {"ttl": TTL_MS})
        expect(other, "versions before the expiry", 1, Op.GET, key, everywhere)
        lock(host, key, "ok")
        lock(other, key, "conflict")
    sim.world.run(sim.world.now + TTL_MS * MS + SECOND)
    for host, key in keys.items():
        expect(host, "versions after the expiry", 0, Op.GET, key, everywhere)
        lock(host, key, "ok")
