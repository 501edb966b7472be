"""Checks ``primary-serves``: while the other regions are cut off, a healthy primary fails no request.

Among the faults of a run, any call may fail. So this check takes a converged cluster. The cut begins while calls are in
flight, and lasts. The primary may then restart as a whole, or replace a dead machine, and must serve again.
"""

from functools import partial
from itertools import count, product

from dynafast.client.calls import Call, CallSteps
from dynafast.protocol import Status
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.waiting import verbs
from dynafast.sim.faults.operators import enter
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.bystanders import ATOMIC, Bystanders
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep

INVARIANT = "primary-serves"
SHARE = 0.4  # of the runs with a primary and faults
CUT_NS = 8 * SECOND  # by then, the nodes have given their remote peers up
PAUSE_NS = 500 * MS  # between two calls on a key
LEASE_MS = 100
EXPIRED_NS = 3 * SECOND  # the timestamps of a restarted node are up to a second ahead


def is_drawn(sim: SimulatedCluster) -> bool:
    """Let the seed decide whether its run ends with this check."""
    options, primary = sim.options, sim.facts.primary

    # Workloads account for every key.
    if primary is None or not options.weights or options.workloads or not sim.count_hosts(primary):
        return False
    return sim.world.random("independence").random() < SHARE


def check_primary_alone(sim: SimulatedCluster, *, replaces: bool | None = None) -> None:
    """Cut the primary off from all other regions. No check of the clients' keys can follow this.

    *replaces* says whether it then replaces a machine, or else restarts; None: the seed decides.
    """
    sim.histories = []
    rng = sim.world.random("primary alone")
    clients = _PrimaryClients(sim, "a cut between the regions")
    sim.world.run(sim.world.now + rng.randrange(PAUSE_NS))
    outside = [host for host in sim.hosts if host not in _inside(sim)]
    _cut(sim, _inside(sim), outside)
    sim.world.run(sim.world.now + CUT_NS)
    clients.stop()

    victim = rng.choice(_inside(sim))
    if replaces is None:
        replaces = rng.random() < 0.5 and sim.count_hosts(str(sim.facts.primary)) >= sim.options.replicas > 1
    if replaces:
        _replace(sim, victim, outside)
        event = f"the replacement of {victim.name} in a cut"
    else:
        for host in _inside(sim):
            host.restart()
        event = "a restart of the primary in a cut"
    sim.wait(partial(_unrest, sim), invariant=INVARIANT)
    clients = _PrimaryClients(sim, event)
    sim.world.run(sim.world.now + PAUSE_NS)
    clients.stop()


def _inside(sim: SimulatedCluster) -> list[Host]:
    return [host for host in sim.hosts if host.region == sim.facts.primary_region]


def _cut(sim: SimulatedCluster, inside: list[Host], outside: list[Host]) -> None:
    for one, other in product(inside, outside):
        sim.network.block(one.name, other.name)
        sim.network.block(other.name, one.name)


def _replace(sim: SimulatedCluster, dead: Host, outside: list[Host]) -> None:
    dead.kill()
    dead.counts = False
    sim.forget(dead)
    heir = sim.make_heir(dead)
    _cut(sim, [heir], outside)
    sim.begin_change(heir)
    enter(sim, heir, dead.name, change=heir)


def _unrest(sim: SimulatedCluster) -> str | None:
    """Say why the primary has not converged, or None."""
    if sim.changing:
        return "the new machine is not let in"
    inside = _inside(sim)
    for host in inside:
        cluster = host.node.cluster
        if cluster.own.status is not Status.UP or not cluster.clock.verified or host.node.coordinator.starting:
            return f"{host.name} does not serve with a verified clock"
        if not all(other.id in cluster.peers and cluster.peers[other.id].usable for other in inside):
            return f"{host.name} does not reach all of the primary"
        if not all(seat in owners for owners in cluster.seats.owners for seat in sim.voting_seats):
            return f"{host.name} sees a voting seat without an owner"
    return None


class _PrimaryClients:
    """A program and a Redis client in the primary. The program calls every verb, and takes a lock that expires."""

    def __init__(self, sim: SimulatedCluster, event: str) -> None:
        self._users = users = Bystanders(sim, INVARIANT, event)
        self._event = event
        self._is_over = False
        host = _inside(sim)[0]
        program = users.program(host.region)
        users.start(self._count(host))
        users.start(self._lock(program), program)
        for kind, begin in verbs(users.new_key()).items():
            users.start(self._repeat(program, kind, begin), program)

    def stop(self) -> None:
        self._is_over = True
        self._users.wait()
        self._users.stop()

    def _repeat(self, program: Program, kind: str, begin: Begin) -> Script[None]:
        while not self._is_over:
            yield from self._users.call(program, f"a {kind}", begin)
            yield Sleep(PAUSE_NS)

    def _lock(self, program: Program) -> Script[None]:
        key = self._users.new_key()

        def take(call: Call) -> CallSteps[object]:
            return call.change(key, "set", b"holder", {"ttl": LEASE_MS}, timeout=None)

        def check(call: Call) -> CallSteps[object]:
            found = yield from call.change(key, "get", None, {}, timeout=None)
            if found[0] is not None:
                raise ViolationError(INVARIANT, f"a lock does not expire beside {self._event}")
            return found

        while not self._is_over:
            yield from self._users.call(program, "a lock", take)
            yield Sleep(EXPIRED_NS)
            yield from self._users.call(program, "a read of an expired lock", check)

    def _count(self, host: Host) -> Script[None]:
        key = self._users.new_key()
        connection = yield from self._users.connect(host, ATOMIC)
        for number in count(1):
            if self._is_over:
                break
            yield from self._users.talk(connection, key, [("INCR KEY", f":{number}")])
            yield Sleep(PAUSE_NS)
        connection.close()
