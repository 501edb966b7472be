"""Clients with keys of their own, none of whose calls may fail while something happens to the cluster."""

from collections.abc import Sequence
from itertools import count

from dynafast.errors import DynafastError
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, SECOND
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import PATIENT_NS, RedisConnection

TIMEOUT_MS = 30_000
ORDINARY = "SELECT 0"
ATOMIC = "SELECT 1"

Dialogue = Sequence[tuple[str, str]]  # commands, in which KEY stands for the key, each with the end of its reply


class Bystanders:
    """Starts such clients. A failure violates *invariant*, and *event* says what has happened to the cluster."""

    def __init__(self, sim: SimulatedCluster, invariant: str, event: str) -> None:
        self._sim = sim
        self._invariant = invariant
        self._event = event
        self._runner = Program(sim, f"bystanders of {event}")
        self._programs = [self._runner]
        self._tasks: list[Task] = []
        self._numbers = count()

        # Most runs hurry GC, whose epochs would then make retries late that a server takes.
        for host in sim.running:
            host.node.runner.rest_ms = TIMEOUT_MAX_MS

    def new_key(self) -> bytes:
        """Return a key that nobody has used."""
        return b"bystander-%d-%d" % (self._sim.world.now, next(self._numbers))

    def program(self, region: int, place: str | None = None) -> Program:
        """Return a program that knows the ring, and is connected to the nodes."""
        program = Program(self._sim, self.new_key().decode(), timeout_ms=TIMEOUT_MS, region=region)
        program.place = place or program.place
        program.call(lambda call: call.status())
        for host in self._sim.hosts:
            if host.region == region:
                program.core.link(host.address)
        self._programs.append(program)
        program.call(lambda call: call.get(self.new_key()))
        return program

    def start(self, script: Script[None], program: Program | None = None) -> None:
        """Begin a script, in a *program* if it calls the library."""
        self._tasks.append((program or self._runner).spawn(script))

    def wait(self) -> None:
        """Run the world until all scripts have ended."""
        self._sim.wait(self._unfinished, 2 * TIMEOUT_MS * MS + SECOND, self._invariant, every_ns=20 * MS)

    def stop(self) -> None:
        """End the programs."""
        for program in self._programs:
            program.stop()

    def _unfinished(self) -> str | None:
        return None if all(task.done for task in self._tasks) else f"a call waits after {self._event}"

    def until(self, time_ns: int) -> Sleep:
        """Return a pause that ends at a time."""
        return Sleep(max(0, time_ns - self._sim.world.now))

    def call(self, program: Program, what: str, begin: Begin) -> Script[None]:
        """Make a call of the library."""
        try:
            yield from program.calling(begin)
        except DynafastError as error:
            raise ViolationError(self._invariant, f"{what} fails beside {self._event}: {error}") from error

    def connect(self, host: Host, select: str) -> Script[RedisConnection]:
        """Open a Redis connection to a database."""
        connection = RedisConnection(host, PATIENT_NS)
        yield from self.talk(connection, b"", [(select, "+OK")])
        return connection

    def talk(self, connection: RedisConnection, key: bytes, dialogue: Dialogue, invariant: str = "") -> Script[None]:
        """Send Redis commands one by one. A wrong reply that is no error violates *invariant*, if that is given."""
        for command, expected in dialogue:
            reply = yield from connection.command(*command.encode().replace(b"KEY", key).split())
            if reply is None or reply.startswith(b"-"):
                raise ViolationError(self._invariant, f"{command} fails beside {self._event}: {reply!r}")
            if not reply.rstrip().endswith(expected.encode()):
                detail = f"{command} of {key!r} replies {reply!r} after {self._event}, and not {expected}"
                raise ViolationError(invariant or self._invariant, detail)
