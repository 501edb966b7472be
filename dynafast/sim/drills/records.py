"""Events of a drill that make work for garbage collection and for the repair of corruption."""

from collections.abc import Generator
from dataclasses import replace
from functools import partial
from itertools import cycle
from random import Random
from typing import Any

from dynafast._ext.data.record import CONTEXT_MAX_COUNT
from dynafast.client import atomic_calls
from dynafast.client.calls import Call, Step
from dynafast.protocol import ATOMIC_PREFIX, Op
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.drills.drill import NOTICED_S, Drill, DrillEvent
from dynafast.sim.drills.users import EXACT, LONG_TTL_S, SERVES
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.disk import record_of, stored_as
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Program

GOES = "garbage-goes"
HEALS = "corruption-heals"
EXPIRING_COUNT = 40  # values of each kind, which crowd the queues of GC if those are small
TTL_MS = 3000
GONE_S = 35  # after their expiry, the bytes of values have left the disks
DOOMED = b"a value that expires"
RESERVE = 1 << 20


def _values_expire(obstacle: str, drill: Drill, rng: Random) -> None:
    """Many values expire together, while GC meets an obstacle. Their bytes leave the disks all the same."""
    keys = drill.new_keys(EXPIRING_COUNT)
    hosts = cycle(drill.hosts)
    values = [DOOMED, DOOMED.ljust(2000)]
    drill.expect(SERVES, "ok", (drill.put(next(hosts), key, rng.choice(values), ttl=TTL_MS) for key in keys))
    drill.expect(SERVES, "ok", (drill.change(next(hosts), key, "set", DOOMED, ttl=TTL_MS) for key in keys))
    drill.run_for(1)
    chosen = rng.choice(drill.hosts)
    if obstacle == "down":
        chosen.kill()
    for host in {"full": [chosen], "all full": drill.hosts}.get(obstacle, []):
        host.disk.full = True
        host.disk.reserve = RESERVE
    drill.wait(partial(_expired_value, drill), TTL_MS * MS + GONE_S * SECOND, GOES, every_ns=SECOND)
    responses = drill.expect(SERVES, "ok", ((rng.choice(drill.running), Op.GET, [key, None]) for key in keys[:5]))
    if any(response[2] for response in responses):
        raise ViolationError("ended-is-gone", "a get shows a value that has expired")
    for host in drill.hosts:
        host.disk.full = False
        host.start()


def _expired_value(drill: Drill) -> str | None:
    for host in drill.running:
        for key, data in host.disk.objects().items():
            if DOOMED in data:
                return f"{host.name} keeps the expired value of {key[8:]!r}"
    return None


def _values_expire_on_full_disks(drill: Drill, rng: Random) -> None:
    """The same happens while all disks are full: in this cluster, and in one that has a single node."""
    with drill.users.paused():
        _values_expire("all full", drill, rng)
        lone = Drill(replace(drill.options, nodes=1), drill.world, {}, {}, "lone")
        lone.watch_margin()
        lone.set_up()
        _values_expire("all full", lone, rng)
        lone.converge()
        lone.hosts[0].kill()


def _values_are_renewed_in_a_split(drill: Drill, rng: Random) -> None:
    """Values are renewed or replaced while a replica is cut off, which lets them expire. They all return."""
    apart = rng.choice(drill.hosts)
    keys = [key for key in drill.new_keys(40) if apart in drill.replicas(key)][:9]
    ttl_s = NOTICED_S + 3
    with drill.users.paused():
        program = Program(drill, "renewing")
        for key in keys:
            program.call(partial(Call.put, key=key, value=DOOMED, ttl=ttl_s, w=3))
            program.call(partial(atomic_calls.put, key=key, value=DOOMED, ttl=ttl_s))
        drill.part([apart], drill.besides(apart))
        drill.run_for(NOTICED_S)
        values = [program.call(partial(_renew, key, how)) for key, how in zip(keys, cycle(range(3)))]
        drill.until(lambda: not _has_doomed(apart, keys), "the replica drops the values", GOES, GONE_S)
        drill.network.unblock_all()

        # Half of the keys get another TTL before repair has reached them.
        drill.wait(drill.unrest, every_ns=5 * MS)
        for key in keys[::2]:
            program.call(partial(Call.touch, key=key, ttl=2 * LONG_TTL_S, r=3, w=3))
        drill.converge()
        for key, value in zip(keys, values, strict=True):
            ordinary = program.call(partial(Call.get, key=key, r=3)).values
            atomic = program.call(partial(atomic_calls.read, key=key)).value
            if (ordinary, atomic) != ([value], value):
                raise ViolationError(EXACT, f"after the split, {key!r} has {ordinary} and {atomic!r}, not {value!r}")
        program.call(partial(Call.delete_many, keys=keys, failed={}))
        for key in keys:
            program.call(partial(atomic_calls.delete, key=key))
        program.stop()


def _renew(key: bytes, how: int, call: Call) -> Generator[Step, Any, bytes]:
    """Let an ordinary key and an atomic one outlast their TTL in one of three ways, and return their value."""
    if how == 0:
        yield from call.put(key, b"replaced", overwrite=True, sloppy=False)
        yield from atomic_calls.put(call, key, b"replaced")
        return b"replaced"
    yield from call.touch(key, None if how == 1 else LONG_TTL_S, sloppy=False)
    yield from atomic_calls.change(call, key, "expire", ttl=LONG_TTL_S)
    return DOOMED


def _has_doomed(host: Host, keys: list[bytes]) -> bool:
    return any(DOOMED in (host.disk.present(stored_as(key)) or b"") for key in keys)


def _contexts_grow(drill: Drill, rng: Random) -> None:
    """Retries give keys long contexts, since each has an actor of its own. GC trims them once all members are up."""
    keys = drill.new_keys(3)
    for number in range(CONTEXT_MAX_COUNT + 4):
        for key in keys:
            home = drill.replicas(key)[0]
            [found] = drill.expect(SERVES, "ok", [(home, Op.GET, [key, {"r": 3}])])
            options = {"repeat": True, "time": drill.time, "w": 3}
            drill.expect(SERVES, "ok", [(home, Op.PUT, [key, b"%d" % number, found[3], rng.randbytes(16), options])])
    last = [b"%d" % (CONTEXT_MAX_COUNT + 3)]
    away = drill.replicas(keys[0])[-1]
    away.kill()
    with drill.users.paused():
        drill.run_for(drill.options.gc_wait_ms / 1000 + 2 * NOTICED_S)
    away.start()

    def are_trimmed() -> bool:
        stored = [host.disk.present(stored_as(key)) for key in keys for host in drill.hosts]
        return all(len(record_of(data).context) <= CONTEXT_MAX_COUNT for data in stored if data)

    drill.until(are_trimmed, "GC trims long contexts", GOES)
    for response in drill.expect(SERVES, "ok", ((rng.choice(drill.hosts), Op.GET, [key, None]) for key in keys)):
        if (values := [version[4] for version in response[2]]) != last:
            raise ViolationError(EXACT, f"a key has {values} after its context was trimmed, and not {last}")


def _write_everywhere(drill: Drill, count: int) -> list[bytes]:
    """Write so many ordinary keys and as many atomic ones. Return their stored keys once all replicas have them."""
    keys = drill.new_keys(count)
    hosts = cycle(drill.hosts)
    drill.expect(SERVES, "ok", (drill.put(next(hosts), key, key) for key in keys))
    drill.expect(SERVES, "ok", (drill.change(next(hosts), key, "set", key) for key in keys))
    stored_keys = [*keys, *(ATOMIC_PREFIX + key for key in keys)]
    drill.until(partial(_are_intact, drill, stored_keys), "all replicas get the writes", SERVES)
    drill.run_for(1)
    return stored_keys


def _are_intact(drill: Drill, keys: list[bytes]) -> bool:
    def has_value(host: Host, key: bytes) -> bool:
        return any(data.count(key.removeprefix(ATOMIC_PREFIX)) for data, _ in host.disk.copies(stored_as(key)))

    return all(sum(has_value(host, key) for host in drill.replicas(key)) == drill.facts.replicas for key in keys)


def _corrupt(drill: Drill, key: bytes, hosts: list[Host]) -> None:
    for host in hosts:
        drill.lose_object(host, stored_as(key))
        host.disk.corrupt_record(stored_as(key))
    for host in hosts:
        drill.read_from_disk(host, key)


def _records_corrupt(drill: Drill, rng: Random) -> None:
    """One, two or all copies of some keys are corrupt. One intact copy heals all others, even if it turns up late."""
    # The repair of an atomic key begins a GC epoch, which leaves the outcome of a user's retry unknown.
    with drill.users.paused():
        _corrupt_and_heal(drill, _write_everywhere(drill, 6), rng)


def _corrupt_and_heal(drill: Drill, keys: list[bytes], rng: Random) -> None:
    hopeless = []
    for key, count in zip(keys, cycle((1, 2, 3))):
        _corrupt(drill, key, rng.sample(drill.replicas(key), count))
        if count == drill.facts.replicas:
            hopeless.append(key)
    healable = [key for key in keys if key not in hopeless]
    drill.until(partial(_are_intact, drill, healable), "the intact copies replace the others", HEALS, limit_s=30)
    drill.run_for(2)
    for key in hopeless:
        at = rng.choice(drill.hosts)
        name = key.removeprefix(ATOMIC_PREFIX)
        [response] = drill.send([(at, Op.GET, [key, None]) if key == name else drill.change(at, name, "get")])
        if told(response) == "ok" and name not in repr(response).encode():
            raise ViolationError(HEALS, f"all copies of {key!r} are corrupt, and a read responds with {response}")
        rng.choice(drill.replicas(key)).disk.recover_record(stored_as(key))
    drill.until(partial(_are_intact, drill, keys), "a copy that is readable again replaces the others", HEALS, 30)


def _files_corrupt(drill: Drill, rng: Random) -> None:
    """Two machines find corrupt files, one of them with corrupt records. Meanwhile a third one is down or full."""
    one, two, third = rng.sample(drill.hosts, 3)
    older = {host: host.disk.contents() for host in (one, two)}
    keys = _write_everywhere(drill, 8)
    with drill.users.paused():
        if rng.random() < 0.5:
            third.kill()
        else:
            third.disk.full = True
        for key in keys[::3]:
            if one in drill.replicas(key):
                _corrupt(drill, key, [one])
        one.disk.corrupt_file(older[one])
        two.disk.corrupt_file(older[two], *sorted(rng.sample(two.disk.object_keys(), 2)))
        drill.run_for(4)
        third.disk.full = False
        third.start()
        drill.wait(drill.unrest, invariant=HEALS)
    drill.until(partial(_are_intact, drill, keys), "all replicas have their keys again", HEALS)


def _trees_corrupt(drill: Drill, rng: Random) -> None:
    """A machine finds a corrupt file with Merkle trees. It builds them again, and keeps its seats."""
    host = rng.choice(drill.hosts)
    seats = host.node.cluster.own.seats
    host.disk.corrupt_trees()
    drill.until(lambda: not host.disk.corrupt_files, "the file is discarded", HEALS, limit_s=10)
    drill.run_for(2)
    if host.node.cluster.own.seats != seats:
        raise ViolationError(HEALS, f"{host.name} has given up seats, although its records were intact")
    host.restart()


EVENTS: dict[str, DrillEvent] = {
    "values_expire": partial(_values_expire, "none"),
    "values_expire_beside_a_dead_node": partial(_values_expire, "down"),
    "values_expire_beside_a_full_disk": partial(_values_expire, "full"),
    "values_expire_on_full_disks": _values_expire_on_full_disks,
    "values_are_renewed_in_a_split": _values_are_renewed_in_a_split,
    "contexts_grow": _contexts_grow,
    "records_corrupt": _records_corrupt,
    "files_corrupt": _files_corrupt,
    "trees_corrupt": _trees_corrupt,
}
