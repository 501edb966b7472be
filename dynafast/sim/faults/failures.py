"""The faults of the network, the machines and the disks.

A fault is a function that gets the simulated cluster and a random source. It strikes, schedules its own end, and
returns a line about what it did. If it cannot strike now, it raises `CannotStrike`; see `assume`.
"""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random

from dynafast._ext.sim.wires import End
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.sim.faults.budget import Budget
from dynafast.sim.faults.registry import CannotStrike, Frequency, assume, fault
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.ranges import label

RESERVES = (0, 2000, 1 << 20)  # bytes that a full disk still takes
PART_SIZES = (40, 100, 200)  # bytes
LONG_SPLIT_NS = 30 * SECOND
FIRST_SIDE_NS = 8 * SECOND


def a_while(rng: Random) -> int:
    """Return how long a fault lasts: mostly briefly, sometimes longer than any timeout in the core."""
    return int(rng.choice([20 * MS, 200 * MS, SECOND, 4 * SECOND, 12 * SECOND]) * rng.uniform(0.5, 1.5))


def a_host(sim: SimulatedCluster, rng: Random) -> Host:
    """Return a machine whose process runs and is not paused. Prefer one that keeps hints, since it has more to lose."""
    assume(awake := [host for host in sim.hosts if host.awake])
    keepers = [host for host in awake if host.node.cluster.replica.hints.pending]
    return rng.choice(keepers if keepers and rng.random() < 0.5 else awake)


def may_go_down(sim: SimulatedCluster) -> bool:
    """Whether one more machine may be down or paused."""
    return sum(not host.awake for host in sim.hosts) < sim.options.most_down


def _victim(sim: SimulatedCluster, rng: Random) -> Host:
    """Return a machine to take down, unless as many are down as may be."""
    assume(may_go_down(sim))
    return a_host(sim, rng)


def _longer(sim: SimulatedCluster) -> int:
    """Return how much longer a fault lasts on a tour: for longer than a record must rest before it is collected."""
    return 4 * SECOND if sim.options.tour else 0


def _end(sim: SimulatedCluster, rng: Random, *, between_nodes: bool) -> End:
    ends = sim.network.ends.values()
    found = [end for end in ends if not between_nodes or "clients" not in (end.owner.place, end.far.owner.place)]
    assume(found)
    return rng.choice(found)


# ---- the network


@fault("network")
def reset(sim: SimulatedCluster, rng: Random) -> str:
    """Cut a wire; what is under way on it is lost."""
    end = _end(sim, rng, between_nodes=rng.random() < 0.7)
    sim.network.reset(end)
    return f"wire {end.number} {end.owner.place}-{end.far.owner.place}"


@fault("network")
def delay(sim: SimulatedCluster, rng: Random) -> str:
    """Delay everything in one direction of a wire."""
    end = _end(sim, rng, between_nodes=rng.random() < 0.8)
    assume(not end.extra_ns)
    end.extra_ns = int(rng.choice([5, 50, 500, 2500]) * MS * rng.uniform(0.5, 1.5))

    def undo() -> None:
        end.extra_ns = 0
        end.troubled_ns = max(sim.world.now, end.due_ns)

    sim.heal_later(a_while(rng), undo)
    return f"wire {end.number} by {end.extra_ns // MS} ms"


@fault("network")
def clog(sim: SimulatedCluster, rng: Random) -> str:
    """Hold up some wires, each in one direction; they open one by one."""
    ends = (_end(sim, rng, between_nodes=True) for _ in range(rng.choice([1, 1, 2, 5])))
    return _stall(sim, rng, ends, sim.network.unclog, _longer(sim))


@fault("network", Frequency.SELDOM)
def mute(sim: SimulatedCluster, rng: Random) -> str:
    """Hold up the answers to some clients, which then do not know what has become of their requests."""
    return _stall(sim, rng, _to_clients(sim, rng), sim.network.unclog)


@fault("network", Frequency.SELDOM)
def fragment(sim: SimulatedCluster, rng: Random) -> str:
    """Let nodes send all but the smallest messages in parts, as they send large values. The smallest then pass them."""
    nodes = [host.node.coordinator for host in sim.running if host.node.coordinator.part_size > PART_SIZES[-1]]
    assume(nodes)
    usual, size = nodes[0].part_size, rng.choice(PART_SIZES)

    def cut_at(part_size: int) -> None:
        for node in nodes:
            node.part_size = part_size

    cut_at(size)
    sim.heal_later(a_while(rng), partial(cut_at, usual))
    return f"into {size} bytes"


@fault("network", Frequency.ONLY_NAMED)
def drop_answers(sim: SimulatedCluster, rng: Random) -> str:
    """Lose the answers to some clients while requests still arrive; then cut the wires, as TCP does in the end."""
    return _stall(sim, rng, _to_clients(sim, rng), sim.network.reset)


def _to_clients(sim: SimulatedCluster, rng: Random) -> Iterator[End]:
    for _ in range(rng.choice([1, 3, 9])):
        if ends := [end for end in sim.network.ends.values() if end.far.owner.place == "clients" and not end.clogged]:
            yield rng.choice(ends)


def _stall(sim: SimulatedCluster, rng: Random, ends: Iterator[End], then: Callable[..., None], more_ns: int = 0) -> str:
    struck = []
    for end in ends:
        if not end.clogged:
            sim.network.clog(end)
            sim.heal_later(more_ns + a_while(rng), partial(then, end))
            struck.append(str(end.number))
    assume(struck)
    return "wires " + " ".join(struck)


@fault("network")
def partition(sim: SimulatedCluster, rng: Random) -> str:
    """Separate two groups of machines: neither hears the other."""
    names = [host.name for host in sim.hosts]
    group = set(rng.sample(names, rng.randint(1, max(1, len(names) // 2))))
    block(sim, rng, _links(names, group))
    return f"{' '.join(sorted(group))} from the others"


@fault("network", Frequency.ONLY_NAMED)
def long_split(sim: SimulatedCluster, rng: Random) -> str:
    """Separate two halves until short TTLs have long expired. The clients are first on one side, then on the other."""
    assume(len(sim.hosts) > 1)
    names = [host.name for host in sim.hosts]
    first = set(rng.sample(names, (len(names) + rng.randrange(2)) // 2))
    second = set(names) - first
    block(sim, rng, _links(names, first), LONG_SPLIT_NS)
    before = _links(["clients", *sorted(second)], second)
    for pair in before:
        sim.network.block(*pair)

    def change_sides() -> None:
        for pair in before:
            sim.network.unblock(*pair)
        block(sim, rng, _links(["clients", *sorted(first)], first), LONG_SPLIT_NS - FIRST_SIDE_NS)

    sim.heal_later(FIRST_SIDE_NS, change_sides)
    return f"{' '.join(sorted(first))} from the others"


def _links(places: list[str], group: set[str]) -> list[tuple[str, str]]:
    """Return both directions between each of the *places* in *group* and each of the others."""
    return [(a, b) for a in places for b in places if (a in group) != (b in group)]


@fault("network")
def one_way(sim: SimulatedCluster, rng: Random) -> str:
    """Block one direction between two machines: one still hears the other, but is not heard by it."""
    assume(len(sim.hosts) > 1)
    source, target = (host.name for host in rng.sample(sim.hosts, 2))
    block(sim, rng, [(source, target)])
    return f"{source} to {target}"


def block(sim: SimulatedCluster, rng: Random, pairs: list[tuple[str, str]], more_ns: int = 0) -> None:
    """Let nothing flow from the first place of each pair to the second, for a while and *more_ns*."""
    for pair in pairs:
        sim.network.block(*pair)

    def undo() -> None:
        for pair in pairs:
            sim.network.unblock(*pair)

    sim.heal_later(more_ns + a_while(rng), undo)


# ---- machines


@fault("nodes")
def kill(sim: SimulatedCluster, rng: Random) -> str:
    """End a process; it starts again later."""
    host = _victim(sim, rng)
    host.kill()
    sim.heal_later(a_while(rng), lambda: sim.restart(host))
    return host.name


@fault("nodes")
def power(sim: SimulatedCluster, rng: Random) -> str:
    """Cut a machine's power: all or some of its unsynced writes are lost."""
    host = _victim(sim, rng)
    assume(Budget(sim).allows_lost_tail(host))
    sim.cut_power(host)
    sim.heal_later(a_while(rng), lambda: sim.restart(host))
    return host.name


@fault("nodes")
def stop(sim: SimulatedCluster, rng: Random) -> str:
    """End a process in good order, as an administrator does, and start it again later."""
    host = _victim(sim, rng)
    away = a_while(rng)

    def stopped() -> None:
        if sim.options.cold_copies:
            host.copy = host.id, host.disk.copy()
        sim.heal_later(away, lambda: sim.restart(host))

    host.running.stop(stopped)
    return host.name


@fault("nodes", Frequency.ONLY_NAMED)
def swap(sim: SimulatedCluster, rng: Random) -> str:
    """Restart two machines, each at the address of the other: one at once, and the other later."""
    late, soon = a_host(sim, rng) if may_go_down(sim) else None, a_host(sim, rng)
    if late is None or soon is late:
        raise CannotStrike
    late.kill()
    soon.kill()
    late.swap_addresses(soon)
    sim.restart(soon)
    sim.heal_later(_longer(sim) + a_while(rng), lambda: sim.restart(late))
    return f"{soon.name} is at {soon.address}, later {late.name} at {late.address}"


@fault("nodes")
def pause(sim: SimulatedCluster, rng: Random) -> str:
    """Stop a process as SIGSTOP does; later it goes on as if nothing had happened."""
    process = _victim(sim, rng).running
    process.pause()
    sim.heal_later(a_while(rng), process.resume)
    return process.place


@fault("nodes", Frequency.ONLY_NAMED)
def stop_reading(sim: SimulatedCluster, rng: Random) -> str:
    """Pause a process while clients keep sending it requests, and cut their wires before it goes on.

    The requests that had arrived by then wait in the buffers of its sockets. The process executes them late, and their
    clients get no answer.
    """
    process = _victim(sim, rng).running
    process.pause()
    pause_ns = a_while(rng)

    def cut() -> None:
        for end in list(sim.network.ends.values()):
            if end.owner is process and end.far.owner.place == "clients":
                sim.network.reset(end)

    sim.heal_later(int(pause_ns * rng.random()), cut)
    sim.heal_later(pause_ns, process.resume)
    return process.place


@fault("nodes")
def slow(sim: SimulatedCluster, rng: Random) -> str:
    """Slow a machine down: everything that it sends or receives takes longer."""
    host = a_host(sim, rng)
    assume(host.name not in sim.network.lag_ns)
    sim.network.lag_ns[host.name] = int(rng.choice([5, 40, 300]) * MS * rng.uniform(0.5, 1.5))

    def undo() -> None:
        sim.network.lag_ns.pop(host.name, None)
        sim.slowed_ns = sim.world.now + 2 * SECOND

    sim.heal_later(a_while(rng), undo)
    return f"{host.name} by {sim.network.lag_ns[host.name] // MS} ms"


@fault("nodes")
def skew(sim: SimulatedCluster, rng: Random) -> str:
    """Let the system clock of a machine jump. It stays wrong until all faults end."""
    host = a_host(sim, rng)
    most_ms = min(sim.options.skew_ms, rng.choice([0, 100, 5_000, 50_000, 10_000_000]))
    host.set_clock(int(most_ms * rng.uniform(-1, 1)))
    return f"{host.name} {host.skew_ms} ms"


# ---- disks


@fault("disks")
def slow_flush(sim: SimulatedCluster, rng: Random) -> str:
    """Slow down the syncs and reads of a disk."""
    host = a_host(sim, rng)
    assume(host.slow == 1)
    host.slow = rng.choice([10, 100, 1000])
    sim.heal_later(a_while(rng), lambda: setattr(host, "slow", 1))
    return f"{host.name} {host.slow} times"


@fault("disks", Frequency.SELDOM)
def bad_flush(sim: SimulatedCluster, rng: Random) -> str:
    """Let the next sync of a disk fail. That ends the process, which starts again later."""
    host = _victim(sim, rng)
    assume(host.sync_fails is None)
    away = a_while(rng)

    def fails() -> bool:
        if not may_go_down(sim) or not Budget(sim).allows_lost_tail(host):
            return False
        host.sync_fails = None
        sim.cut_power(host, silent=False)
        sim.heal_later(away, lambda: sim.restart(host))
        return True

    host.sync_fails = fails
    sim.heal_later(a_while(rng), lambda: setattr(host, "sync_fails", None))
    return host.name


def _spoil(sim: SimulatedCluster, rng: Random, how: str) -> str:
    """Set the attribute *how* of some disk to true for a while."""
    host = a_host(sim, rng)
    assume(not getattr(host.disk, how))
    setattr(host.disk, how, True)
    sim.heal_later(a_while(rng), partial(setattr, host.disk, how, False))
    return host.name


@fault("disks")
def full(sim: SimulatedCluster, rng: Random) -> str:
    """Fill a disk for a while: it refuses writes, except those that free space and fit into its reserve."""
    for host in sim.hosts:
        host.disk.reserve = rng.choice(RESERVES)
    return _spoil(sim, rng, "full")


@fault("disks", Frequency.ONLY_NAMED)
def full_most(sim: SimulatedCluster, rng: Random) -> str:
    """Fill about two of three disks at once; each has room again at a time of its own."""
    hosts = rng.sample(sim.hosts, min(len(sim.hosts) - 1, 2 * len(sim.hosts) // 3 + rng.randrange(2)))
    assume(disks := [host.disk for host in hosts if not host.disk.full])
    for disk in disks:
        disk.full, disk.reserve = True, rng.choice(RESERVES)
        sim.heal_later(a_while(rng), partial(setattr, disk, "full", False))
    return " ".join(host.name for host in hosts)


@fault("disks")
def read_error(sim: SimulatedCluster, rng: Random) -> str:
    """Let reads of a disk fail for a while."""
    return _spoil(sim, rng, "unreadable")


@fault("disks")
def corrupt(sim: SimulatedCluster, rng: Random) -> str:
    """Corrupt a record on a disk."""
    if sim.atomics and rng.random() < sim.options.habits.atomic / 2:
        return _corrupt_votes(sim, rng.choice(sim.hosts), ATOMIC_PREFIX + sim.atomics[-1].key)
    host, history, budget = rng.choice(sim.hosts), rng.choice(sim.histories), Budget(sim)
    assume(budget.allows_loss(host, [history]) and budget.has_other_copy(host, history.key))
    assume(stored_as(history.key) in host.disk.object_keys())
    budget.strike(host, [history])
    assume(host.disk.corrupt_record(stored_as(history.key)))
    sim.corrupt_keys.add(history.key)
    return f"{label(history.key)} on {host.name}"


def _corrupt_votes(sim: SimulatedCluster, host: Host, key: bytes) -> str:
    """Corrupt the record of an atomic key. Its node then forgets what it has promised and accepted."""
    budget = Budget(sim)
    assume(budget.has_other_copy(host, key) and budget.is_agreed_elsewhere(host, key))
    assume(host.disk.context(stored_as(key)))
    sim.lose_object(host, stored_as(key))
    host.disk.corrupt_record(stored_as(key))
    sim.corrupt_keys.add(key)
    return f"{key!r} on {host.name}"
