"""Redis clients that send pipelines, to check that a connection's commands on one key take effect in their order."""

from collections.abc import Sequence
from random import Random

from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.invariants import merged_record
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.world import MS
from dynafast.sim.workloads.programs import Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import RedisConnection

PAUSE_NS = 400 * MS  # between two pipelines, at most
LENGTHS = range(2, 7)
VERBS = (b"GET", b"GET", b"SET", b"SET", b"DEL")
ATOMIC_SHARE = 0.2
OK = b"+OK\r\n"

Command = tuple[bytes, ...]


class PipelineUsers:
    """So many users. Each pipeline has a new key and goes to any node.

    Faults must destroy no data, since the fault budget does not know of these keys.
    """

    def __init__(self, sim: SimulatedCluster, count: int) -> None:
        self._sim = sim
        self._outcomes: dict[bytes, set[bytes | None]] = {}  # what each ordinary key may hold in the end
        self.tasks: list[Task] = []
        for name in (f"pipeline{number}" for number in range(count)):
            self.tasks.append(Program(sim, name).spawn(self._life(name, sim.world.random(name))))

    def check(self) -> None:
        """Check the ordinary keys in the converged cluster."""
        for key, possible in self._outcomes.items():
            record = merged_record(self._sim, key)
            values = {row[4] for row in record.shown_at(0)} if record else set()
            if not (values or {None}) <= possible:
                raise ViolationError("pipeline-order", f"{key!r} ends with {values or 'no value'}, not with {possible}")

    def _life(self, name: str, rng: Random) -> Script[None]:
        sim = self._sim
        while sim.may_continue():
            yield Sleep(rng.randrange(1, PAUSE_NS))
            if not sim.is_lull:
                yield from self._send(b"%s-%d" % (name.encode(), sim.world.now), rng)

    def _send(self, key: bytes, rng: Random) -> Script[None]:
        sim, is_atomic = self._sim, rng.random() < ATOMIC_SHARE
        verbs = rng.choices(VERBS, k=rng.choice(LENGTHS))
        commands = [(verb, key, b"v%d" % at) if verb == b"SET" else (verb, key) for at, verb in enumerate(verbs)]
        connection = RedisConnection(rng.choice(sim.running or sim.hosts))
        replies = yield from connection.pipeline([(b"SELECT", b"%d" % is_atomic), *commands])
        connection.close()
        if not replies or replies[0] != OK:
            return
        # A Redis reply has no receipt. So after a fault, any command on an ordinary key may have used a fallback.
        quorums_meet = not sim.faults and sim.options.r + sim.options.w > sim.options.replicas < 2 * sim.options.w
        possible = check_order(commands, replies[1:], quorums_meet=is_atomic or quorums_meet)
        if not is_atomic:
            self._outcomes[key] = possible


def check_order(commands: Sequence[Command], replies: Sequence[bytes], *, quorums_meet: bool) -> set[bytes | None]:
    """Check the replies to a pipeline on a new key, and return the values that the key may end with.

    A GET never sees a later command. If *quorums_meet*, it sees the last write before it, or one that has failed.
    Raises ViolationError.
    """
    so_far: set[bytes | None] = {None}
    unordered: set[bytes | None] = set()  # of the writes that may win whatever follows them
    last: bytes | None = None
    for (verb, key, *argument), reply in zip(commands, replies, strict=True):
        has_failed = reply.startswith(b"-")
        if verb != b"GET":
            value = argument[0] if argument else None
            so_far.add(value)
            if has_failed or not quorums_meet:
                unordered.add(value)
            if not has_failed:
                last = value
        elif not has_failed:
            found = None if reply.startswith(b"$-1") else reply.split()[-1]
            if found not in ({last} | unordered if quorums_meet else so_far):
                sent = ", ".join(b" ".join((command[0], *command[2:])).decode() for command in commands)
                raise ViolationError("pipeline-order", f"a GET of {key!r} returns {found!r} in the pipeline {sent}")
    return {last} | unordered
