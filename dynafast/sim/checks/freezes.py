"""Checks what clients see of frozen machines, in a cluster that has converged.

Among the faults of a run, any call may fail. So these checks freeze machines when nothing else is wrong. The calls
begin just before that moment, so that the freeze meets them at every step.
"""

from collections.abc import Sequence
from functools import partial
from random import Random

from dynafast.client.calls import Call, CallSteps
from dynafast.sim.checks.atomic import COMES_LATER
from dynafast.sim.checks.waiting import ADD, machine_of, trip_ns, verbs
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND, US
from dynafast.sim.workloads.bystanders import ATOMIC, ORDINARY, Bystanders, Dialogue
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep

INVARIANT = "frozen-serves"
BRIEF_NS = 3 * SECOND
LONG_NS = 7 * SECOND  # longer than a Redis command may take
IMPATIENT_NS = 2 * SECOND  # the timeout of a Redis client that then moves to another node
CONNECTED_NS = 2 * SECOND  # for the Redis clients to connect, and to write what they will change
KEYS = 3  # for each kind of call

# Each dialogue has a first command before the freeze, and a last one after it.
DIALOGUES: Sequence[tuple[str, Dialogue]] = (
    (ATOMIC, [("SET KEY 10", "+OK"), ("INCR KEY", ":11"), ("INCR KEY", ":12"), ("GET KEY", "12")]),
    (ATOMIC, [("SET KEY old", "+OK"), ("SET KEY first", "+OK"), ("SET KEY last", "+OK"), ("GET KEY", "last")]),
    (ATOMIC, [("SET KEY old", "+OK"), ("DEL KEY", ":1"), ("SET KEY last NX", "+OK"), ("GET KEY", "last")]),
    (ATOMIC, [("EXISTS KEY", ":0"), ("DEL KEY", ":0"), ("SET KEY last", "+OK"), ("GET KEY", "last")]),
    (ATOMIC, [("SET KEY old", "+OK"), ("GET KEY", "old"), ("GET KEY", "old")]),
    (ORDINARY, [("SET KEY old", "+OK"), ("SET KEY first", "+OK"), ("SET KEY last", "+OK"), ("GET KEY", "last")]),
    (ORDINARY, [("SET KEY old", "+OK"), ("DEL KEY", ":1"), ("SET KEY last", "+OK"), ("GET KEY", "last")]),
    (ORDINARY, [("SET KEY old", "+OK"), ("EXPIRE KEY 1000", ":1"), ("GET KEY", "old")]),
)

# Only the node that has run this command knows its long reply.
LONG_REPLY: Dialogue = [("SET KEY a-long-value", "+OK"), ("GETSET KEY last", "a-long-value"), ("GET KEY", "last")]


def can_spare_a_machine(sim: SimulatedCluster) -> bool:
    """Whether every request has its quorum beside one frozen machine, and every read sees every write."""
    options = sim.options
    if not (options.replicas > max(2, options.r, options.w) and options.r + options.w > options.replicas):
        return False
    regions = {host.region for host in sim.hosts}
    sizes = (len({machine_of(host) for host in sim.hosts if host.region == region}) for region in regions)
    return min(sizes) >= options.replicas and len(regions) == max(1, len(sim.facts.regions))


def check_one_frozen(sim: SimulatedCluster, rng: Random, *, is_brief: bool) -> None:
    """Freeze one machine. No call at the others fails, unless only that machine can tell its outcome in time."""
    machine = machine_of(rng.choice(sim.hosts))
    frozen = [host for host in sim.hosts if machine_of(host) == machine]
    others = [host for host in sim.hosts if host not in frozen and host.region == frozen[0].region]
    users = Bystanders(sim, INVARIANT, f"a freeze of {machine}")
    programs = [users.program(frozen[0].region) for _ in range(2)]
    freeze = _Freeze(sim, rng, users, frozen, BRIEF_NS if is_brief else LONG_NS)
    for _ in range(KEYS):
        for select, dialogue in [*DIALOGUES, *[(ATOMIC, LONG_REPLY)] * is_brief]:
            users.start(freeze.talk(rng.choice(others), select, dialogue))
        for select in (ORDINARY, ATOMIC):
            users.start(freeze.move_away(rng.choice(frozen), rng.choice(others), select))
        update = partial(_update, users.new_key())
        for program in programs if is_brief else programs[:1]:
            users.start(freeze.call(program, "an update", update), program)
    freeze.run()


def check_most_frozen(sim: SimulatedCluster, rng: Random) -> None:
    """Freeze all nodes but one for a while. A call that has begun before outlasts that, unless others wait for it."""
    awake = rng.choice(sim.hosts)
    users = Bystanders(sim, INVARIANT, f"a freeze of all but {awake.name}")
    program = users.program(awake.region)
    freeze = _Freeze(sim, rng, users, [host for host in sim.hosts if host is not awake], BRIEF_NS)
    for _ in range(KEYS):
        for kind, begin in verbs(users.new_key()).items():
            if kind != ADD:
                users.start(freeze.call(program, f"a {kind}", begin), program)
    freeze.run()


def _update(key: bytes, call: Call) -> CallSteps[object]:
    return call.update(key, lambda _old: b"")


class _Freeze:
    """A freeze of some nodes, and the scripts of clients that meet it."""

    def __init__(self, sim: SimulatedCluster, rng: Random, users: Bystanders, frozen: list[Host], for_ns: int) -> None:
        self._sim = sim
        self._rng = rng
        self._users = users
        self._frozen = frozen
        self._call_ns = 3 * (trip_ns(sim) + sim.options.sync_us * US)
        self._begin_ns = sim.world.now + CONNECTED_NS + 3 * self._call_ns
        self._end_ns = self._begin_ns + for_ns

    def run(self) -> None:
        self._sim.world.run(self._begin_ns)
        processes = [host.running for host in self._frozen]
        for process in processes:
            process.pause()
        self._sim.world.run(self._end_ns)
        for process in processes:
            process.resume()
        self._users.wait()
        self._users.stop()

    def _just_before(self) -> Sleep:
        return self._users.until(self._begin_ns - self._rng.choice((0, self._rng.randrange(self._call_ns))))

    def _afterwards(self) -> Sleep:
        return self._users.until(self._end_ns + 2 * SECOND + self._call_ns)

    def call(self, program: Program, what: str, begin: Begin) -> Script[None]:
        yield self._just_before()
        yield from self._users.call(program, what, begin)

    def talk(self, host: Host, select: str, dialogue: Dialogue) -> Script[None]:
        users, key = self._users, self._users.new_key()
        connection = yield from users.connect(host, select)
        yield from users.talk(connection, key, dialogue[:1])
        yield self._just_before()
        yield from users.talk(connection, key, dialogue[1:-1])
        connection.close()
        yield self._afterwards()
        yield from self._read_last(host, select, key, dialogue[-1:])

    def move_away(self, frozen: Host, other: Host, select: str) -> Script[None]:
        """Give up on the frozen node, and write the key through another one."""
        users, key = self._users, self._users.new_key()
        connection = yield from users.connect(frozen, select)
        yield self._just_before()
        connection.timeout_ns = IMPATIENT_NS
        yield from connection.command(b"SET", key, b"first")
        connection.close()
        connection = yield from users.connect(other, select)
        yield from users.talk(connection, key, [("SET KEY last", "+OK")])
        connection.close()
        yield self._afterwards()
        yield from self._read_last(other, select, key, [("GET KEY", "last")])

    def _read_last(self, host: Host, select: str, key: bytes, dialogue: Dialogue) -> Script[None]:
        connection = yield from self._users.connect(host, select)
        yield from self._users.talk(connection, key, dialogue, COMES_LATER)
        connection.close()
