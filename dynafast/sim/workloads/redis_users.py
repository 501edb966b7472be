"""Redis clients that set and delete ordinary keys, through any node. Each key is used once."""

from random import Random

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import RedisConnection
from dynafast.storage.interface import NEW_FORMAT

PAUSE_NS = 1000 * MS  # between two commands, at most
DELETED = 0.7  # share of the keys


class RedisUsers:
    """So many *users*. Faults must destroy no data, since the fault budget does not know of their keys."""

    def __init__(self, sim: SimulatedCluster, users: int) -> None:
        self._sim = sim
        self._exists: dict[bytes, bool] = {}  # the keys whose last command has had a definite outcome
        self.tasks: list[Task] = []
        for name in (f"redis{number}" for number in range(users)):
            self.tasks.append(Program(sim, name).spawn(self._life(name, sim.world.random(name))))

    def check(self) -> None:
        """Check the keys in the converged cluster."""
        for key, must_exist in self._exists.items():
            record = merged_record(self._sim, key)
            exists = record is not None and any(version[4] is not None for version in record.versions)
            if must_exist and not exists:
                raise ViolationError("no-write-lost", f"{key!r} is gone, although its SET was acknowledged")
            if exists and not must_exist:
                raise ViolationError("delete-holds", f"{key!r} exists, although a DEL has counted it")

    def _life(self, name: str, rng: Random) -> Script[None]:
        while self._sim.may_go_on():
            key = b"%s-%d" % (name.encode(), self._sim.world.now)
            if (yield from self._command(rng, b"SET", key, b"value")) != b"+OK\r\n":
                continue
            if rng.random() >= DELETED:
                self._exists[key] = True
            elif (yield from self._command(rng, b"DEL", key)) == b":1\r\n":
                self._exists[key] = False

    def _command(self, rng: Random, *words: bytes) -> Script[bytes | None]:
        yield Sleep(rng.randrange(1, PAUSE_NS))
        if self._sim.is_lull or self._sim.format < NEW_FORMAT:
            return None
        connection = RedisConnection(rng.choice(self._sim.hosts))
        reply = yield from connection.command(*words)
        connection.close()
        return reply
