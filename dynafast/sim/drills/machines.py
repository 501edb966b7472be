"""Events of a drill that strike machines and their disks. Users keep working, unless too many machines are affected."""

from collections.abc import Callable
from functools import partial
from itertools import product
from random import Random

from dynafast.protocol import Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.drill import NOTICED_S, Drill, DrillEvent
from dynafast.sim.drills.users import EXACT, SERVES
from dynafast.sim.faults.sickness import starved, unwritable
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.sla.faults import MACHINE_FAULTS
from dynafast.sim.workloads.programs import Program, Script
from dynafast.sim.workloads.redis import PATIENT_NS, RedisConnection

SICK_S = 10  # after this time, the cluster must serve as if a sick machine were not there
LAG_NS = 200 * MS
STALL_NS = 1500 * MS  # less than the timeout of a request
SLOW_SYNCS_US = (40_000, 150_000)
CONTENDED_KEYS = 4

Ailment = Callable[[SimulatedCluster, Host, Random], Callable[[], object]]  # it returns the cure


def _machine_fails(drill: Drill, rng: Random) -> None:
    """One machine is killed, frozen or cut off, or has a slow disk, for longer than the others take to notice."""
    end = MACHINE_FAULTS[rng.choice(list(MACHINE_FAULTS))](drill, [rng.choice(drill.hosts)], rng)
    drill.run_for(NOTICED_S + 2)
    end()


def _lagging(sim: SimulatedCluster, host: Host, _rng: Random) -> Callable[[], object]:
    sim.network.lag_ns[host.name] = LAG_NS
    return partial(sim.network.lag_ns.pop, host.name)


def _spoiled(how: str, _sim: SimulatedCluster, host: Host, _rng: Random) -> Callable[[], object]:
    setattr(host.disk, how, True)
    return partial(setattr, host.disk, how, False)


def _machine_sickens(ailment: Ailment, drill: Drill, rng: Random) -> None:
    """One machine is sick. Ten seconds later, each of the others serves every key at the first attempt."""
    sick = rng.choice(drill.hosts)
    cure = ailment(drill, sick, rng)
    drill.run_for(SICK_S)
    pairs = list(zip(drill.besides(sick) * 4, drill.new_keys(4 * len(drill.hosts)), strict=False))
    drill.expect(SERVES, "ok", (drill.put(host, key, b"value") for host, key in pairs))
    drill.expect(SERVES, "ok", (drill.change(host, key, "add", 1) for host, key in pairs))
    drill.expect(SERVES, "ok", ((host, Op.GET, [key, None]) for host, key in pairs))
    cure()


def _rolling_restart(drill: Drill, rng: Random) -> None:
    """Three nodes restart in turn. One gets a new address, and the next one gets the address that this has freed."""
    staying, moving, following = rng.sample(drill.hosts, 3)
    freed = moving.address
    for host in (staying, moving, following):
        host.running.stop()
        drill.until(lambda host=host: not host.up, f"{host.name} stops", SERVES, limit_s=15)  # type: ignore[misc]
        if host is not staying:
            host.move(freed if host is following else None)
        host.start()
        drill.wait(drill.unrest)
        drill.until(lambda host=host: host.node.serves, f"{host.name} serves", SERVES)  # type: ignore[misc]


def _addresses_rotate(drill: Drill, rng: Random) -> None:
    """All machines lose power, and each comes back at the address of another. Clients find them all the same."""
    with drill.users.paused():
        first, *others = rng.sample(drill.hosts, len(drill.hosts))
        for host in drill.hosts:
            drill.cut_power(host, silent=False)
        for host in others:
            host.swap_addresses(first)
        for host in drill.hosts:
            host.seeds = [other.address for other in drill.besides(host)]
            host.start()
        drill.wait(drill.unrest)


def _disks_stall(drill: Drill, rng: Random) -> None:
    """The store of one node takes no writes for a moment, and then those of all. Each put outlasts that."""
    with drill.users.paused():
        _write_in_a_stall(drill, [rng.choice(drill.hosts)], rng)
        _write_in_a_stall(drill, drill.hosts, rng)


def _write_in_a_stall(drill: Drill, stalled: list[Host], rng: Random) -> None:
    for host in stalled:
        drill.world.after(STALL_NS, _spoiled("is_stalled", drill, host, rng))
    kinds = product(drill.hosts * 3, (False, True))
    requests = [drill.put(host, drill.new_keys(1)[0], b"value", sloppy=is_sloppy) for host, is_sloppy in kinds]
    redis = _RedisClients(drill)
    for host, key in zip(drill.hosts * 2, drill.new_keys(2 * len(drill.hosts)), strict=True):
        redis.start(host, [[b"SET", key, b"value"], [b"EXISTS", key]])
    drill.expect(SERVES, "ok", requests)
    redis.replies()
    drill.run_for(STALL_NS / SECOND + 1)


def _rivals_on_slow_disks(drill: Drill, rng: Random) -> None:
    """All disks are slow, and all nodes are asked to change the same atomic keys at once. Each change takes effect."""
    for sync_us in SLOW_SYNCS_US:
        for host in drill.hosts:
            host.slow = int(sync_us * rng.uniform(0.5, 1)) // drill.options.sync_us
        for key in drill.new_keys(CONTENDED_KEYS):
            redis = _RedisClients(drill)
            for host in drill.hosts:
                redis.start(host, [[b"SELECT", b"1"], [b"INCR", key]])
            sums = sorted(int(replies[-1][1:]) for replies in redis.replies())
            if sums != list(range(1, len(drill.hosts) + 1)):
                raise ViolationError(EXACT, f"one increment at each node has returned {sums}")
    for host in drill.hosts:
        host.slow = 1


class _RedisClients:
    """Redis clients that each send a few commands, none of which may fail."""

    def __init__(self, drill: Drill) -> None:
        self._drill = drill
        self._program = Program(drill, f"redis.{drill.world.events}")
        self._results: list[list[bytes]] = []
        self._count = 0

    def start(self, host: Host, commands: list[list[bytes]]) -> None:
        self._count += 1
        self._program.spawn(self._talk(host, commands))

    def replies(self) -> list[list[bytes]]:
        """Wait for all clients, and return the replies of each."""
        self._drill.until(lambda: len(self._results) == self._count, "all commands end", SERVES)
        self._program.stop()
        return self._results

    def _talk(self, host: Host, commands: list[list[bytes]]) -> Script[None]:
        connection = RedisConnection(host, PATIENT_NS)
        replies = []
        for words in commands:
            reply = yield from connection.command(*words)
            if reply is None or reply.startswith(b"-"):
                raise ViolationError(SERVES, f"{words} at {host.name} has the reply {reply!r}")
            replies.append(reply)
        connection.close()
        self._results.append(replies)


EVENTS: dict[str, DrillEvent] = {
    "machine_fails": _machine_fails,
    "machine_starves": partial(_machine_sickens, starved),
    "machine_lags": partial(_machine_sickens, _lagging),
    "disk_is_full": partial(_machine_sickens, unwritable),
    "disk_hangs": partial(_machine_sickens, partial(_spoiled, "is_stalled")),
    "disk_is_unreadable": partial(_machine_sickens, partial(_spoiled, "unreadable")),
    "rolling_restart": _rolling_restart,
    "addresses_rotate": _addresses_rotate,
    "disks_stall": _disks_stall,
    "rivals_on_slow_disks": _rivals_on_slow_disks,
}
