"""Redis clients that set and delete ordinary keys, and take leases, through any node. Each key is used once.

Each client also has one atomic key, which it keeps changing.
"""

from random import Random

from dynafast.sim.checks.atomic import OPERATIONS_MAX, AtomicHistory, Operation
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import PATIENT_NS, RedisConnection
from dynafast.sim.workloads.redis_atomic import VERBS, AtomicCommand

PAUSE_NS = 1000 * MS  # between two commands, at most
DELETED = 0.7  # share of the ordinary keys
MOVES = 0.3  # share of the commands on a client's own key that go to a new node
LEASE_MS = 600
OK = b"+OK\r\n"


class RedisUsers:
    """So many *users*. Faults must destroy no data, since the fault budget does not know of their keys."""

    def __init__(self, sim: SimulatedCluster, users: int) -> None:
        self._sim = sim
        self._exists: dict[bytes, bool] = {}  # the ordinary keys whose last command has had a definite outcome
        self._histories: list[AtomicHistory] = []
        self.tasks: list[Task] = []
        for name in (f"redis{number}" for number in range(users)):
            program = Program(sim, name)
            self.tasks.append(program.spawn(self._life(name, sim.world.random(name))))
            self.tasks.append(program.spawn(self._keep_changing(name, sim.world.random(f"{name}/own"))))

    def check(self) -> None:
        """Check the keys in the converged cluster."""
        for history in self._histories:
            history.check(self._sim.world.now)
        for key, must_exist in self._exists.items():
            record = merged_record(self._sim, key)
            exists = record is not None and any(value is not None for *_, value in record.versions)
            if must_exist and not exists:
                raise ViolationError("no-write-lost", f"{key!r} is gone, although its SET was acknowledged")
            if exists and not must_exist:
                raise ViolationError("delete-holds", f"{key!r} exists, although a DEL has counted it")

    def _life(self, name: str, rng: Random) -> Script[None]:
        sim = self._sim
        while sim.may_continue():
            yield Sleep(rng.randrange(1, PAUSE_NS))
            if not sim.is_lull:
                key = b"%s-%d" % (name.encode(), sim.world.now)
                yield from rng.choice((self._set_and_delete, self._take_lease))(key, rng)

    def _keep_changing(self, name: str, rng: Random) -> Script[None]:
        """Stay with a node for a while, as a pool of connections does."""
        sim = self._sim
        history = AtomicHistory(name.encode(), sim.clocks, counts=False)
        self._histories.append(history)
        host = rng.choice(sim.hosts)
        while sim.may_continue() and len(history.operations) < OPERATIONS_MAX:
            yield Sleep(rng.randrange(1, PAUSE_NS))
            if sim.is_lull:
                continue
            if not host.up or rng.random() < MOVES:
                host = rng.choice(sim.running or sim.hosts)
            operation = Operation("", sim.world.now, client=name, sender=(host.name, host.lives))
            command = AtomicCommand(history.operations, rng.choice(VERBS), history.key, sim.world.now, operation)
            connection = RedisConnection(host, PATIENT_NS)
            replies = yield from connection.pipeline([(b"SELECT", b"1"), command.words])
            connection.close()
            if replies is not None:
                command.end(replies[1], sim.world.now)

    def _set_and_delete(self, key: bytes, rng: Random) -> Script[None]:
        if (yield from self._command(rng, b"0", b"SET", key, b"value")) != OK:
            return
        if rng.random() >= DELETED:
            self._exists[key] = True
            return
        yield Sleep(rng.randrange(1, 4 * PAUSE_NS))
        if (yield from self._command(rng, b"0", b"DEL", key)) == b":1\r\n":
            self._exists[key] = False

    def _take_lease(self, key: bytes, rng: Random) -> Script[None]:
        """Give an atomic key a value with a TTL, and read it before or after its expiry."""
        world, history = self._sim.world, AtomicHistory(key, self._sim.clocks, counts=False)
        history.begin(write := Operation("set", world.now, b"holder", ttl_ns=LEASE_MS * MS))
        if (yield from self._command(rng, b"1", b"SET", key, b"holder", b"PX", b"%d" % LEASE_MS)) != OK:
            return
        write.ended_ns, write.outcome = world.now, "ok"
        yield Sleep(rng.randrange(1, 2 * PAUSE_NS))
        began_ns = world.now
        reply = yield from self._command(rng, b"1", b"GET", key)
        if reply is not None and reply.startswith(b"$"):
            value = None if reply.startswith(b"$-1") else reply.split()[-1]
            history.begin(Operation("get", began_ns, value, ended_ns=world.now, outcome="ok"))
            history.check(world.now)

    def _command(self, rng: Random, database: bytes, *words: bytes) -> Script[bytes | None]:
        """Send a command to some node. The keys of database 1 are atomic."""
        connection = RedisConnection(rng.choice(self._sim.running or self._sim.hosts))
        replies = yield from connection.pipeline([(b"SELECT", database), words])
        connection.close()
        return replies[1] if replies and replies[0] == OK else None
