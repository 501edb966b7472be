"""The users of an SLA run. Each makes one kind of call on one key, and notes how long each call takes."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count, cycle
from random import Random

from dynafast.client.calls import Call
from dynafast.errors import DynafastError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import MS, US
from dynafast.sim.sla.kinds import KINDS, NEW_CLIENT, LibraryKind, RedisKind
from dynafast.sim.sla.limits import SILENCING, FaultPeriod, TimedCall
from dynafast.sim.workloads.programs import Begin, Program, Script, Sleep, Task
from dynafast.sim.workloads.redis import RedisConnection

TIMEOUT_MS = 5000  # the default of the library
PAUSES_MS = (300, 600, 600, 3000)  # the longest between two calls of a caller
HOMED_SHARE = 0.8  # of the keys. The others have their home on another machine
SHARING_SHARE = 0.5  # of the callers, which share one client and so learn of the fault from each other
LOCAL_SHARE = 0.4  # of the Redis clients, which use the faulty machine
AIMED_SHARE = 0.7  # of the repetitions, whose first moment a caller meets with a call
RETRY_NS = 10 * MS


class Callers:
    """The users beside a *fault* of one *machine*.

    Attributes:
        periods: the repetitions of the fault. Add each before it begins, so that calls can aim at its first moment.
        calls: those that have ended.
        is_over: set it, so that no further call begins.
    """

    def __init__(self, sim: SimulatedCluster, machine: Sequence[Host], fault: str) -> None:
        self.periods: list[FaultPeriod] = []
        self.calls: list[TimedCall] = []
        self.is_over = False
        self._sim = sim
        self._world = sim.world
        self._machine = machine
        self._fault = fault
        self._shared = self._new_program("shared")
        self._tasks: list[Task] = []

    def add(self, name: str) -> None:
        """Start a caller of one of the `KINDS`."""
        kind = KINDS[name]
        rng = self._world.random(f"caller/{name}")
        program = self._shared if rng.random() < SHARING_SHARE else self._new_program(name)
        is_homed = rng.random() < HOMED_SHARE
        keys = (b"%s/%d" % (name.replace(" ", "-").encode(), number) for number in count())
        call = Call(program.core, program, None)
        key = next(key for key in keys if self._is_homed(kind.placed(call, key)) == is_homed)
        note = partial(TimedCall, name, is_homed=is_homed)
        if isinstance(kind, RedisKind):
            script = self._send_commands(kind, key, rng, note)
        else:
            script = self._call_library(kind, key, rng, note, None if name == NEW_CLIENT else program)
        self._tasks.append(program.spawn(script))

    def unrest(self) -> str | None:
        """Say why the callers have not ended, or return None."""
        return None if all(task.done for task in self._tasks) else "a call has not ended"

    def _new_program(self, name: str) -> Program:
        return Program(self._sim, f"{name} caller", timeout_ms=TIMEOUT_MS, probe=True)

    def _is_homed(self, key: bytes) -> bool:
        home = self._sim.hosts[0].node.cluster.targets(self._sim.partition(key))[0]
        return any(host.id == home for host in self._machine)

    def _pauses(self, rng: Random) -> Iterator[Sleep]:
        """Yield the pause before each call. One that would last into a fault mostly ends just before it."""
        longest_ns = rng.choice(PAUSES_MS) * MS
        options = self._sim.options
        call_ns = (4 * (options.latency_us + options.jitter_us) + options.sync_us) * US
        aimed_count = 0
        yield Sleep(0)
        while not self.is_over:
            pause_ns = rng.randrange(1, longest_ns)
            if len(self.periods) > aimed_count and (left_ns := self.periods[-1].begin_ns - self._world.now) < pause_ns:
                aimed_count = len(self.periods)
                if rng.random() < AIMED_SHARE:
                    pause_ns = max(0, left_ns - rng.choice((0, rng.randrange(call_ns))))
            yield Sleep(pause_ns)

    # ---- the library

    def _call_library(
        self, kind: LibraryKind, key: bytes, rng: Random, note: partial[TimedCall], program: Program | None
    ) -> Script[None]:
        """Without a *program*, each call is the first one of a new client."""
        verbs = cycle(kind.verbs)
        verb = kind.first or next(verbs)
        for pause in self._pauses(rng):
            yield pause
            began_ns = self._world.now
            begin = partial(lambda verb, call: verb(call, key), verb)
            error = yield from (self._try_new(begin) if program is None else _try(program, begin))
            self.calls.append(note(began_ns, self._world.now, error))
            verb = next(verbs)

    def _try_new(self, begin: Begin) -> Script[str | None]:
        program = self._new_program(f"new {self._world.now}")
        task = program.spawn(_try(program, begin))
        while not task.done:
            yield Sleep(MS)
        program.stop()
        error: str | None = task.result
        return error

    # ---- Redis

    def _send_commands(self, kind: RedisKind, key: bytes, rng: Random, note: partial[TimedCall]) -> Script[None]:
        others = [host for host in self._sim.hosts if host not in self._machine]
        hosts = [rng.choice(others)]
        if self._fault not in SILENCING and rng.random() < LOCAL_SHARE:
            hosts.insert(0, rng.choice(self._machine))
        client = _MovingClient(hosts, is_atomic=kind.is_atomic)
        returned_count = 0
        for pause, pipeline in zip(self._pauses(rng), cycle(kind.pipelines)):
            yield pause
            if len(self.periods) > returned_count:
                returned_count = len(self.periods)
                client.return_to_first()
            began_ns = self._world.now
            is_local = client.host in self._machine
            commands = [command.encode().replace(b"KEY", key).split() for command in pipeline.split(";")]
            error = yield from client.send(commands)
            while error is not None and is_local and self._world.now < began_ns + TIMEOUT_MS * MS:
                yield Sleep(RETRY_NS)
                error = yield from client.send(commands)
            self.calls.append(note(began_ns, self._world.now, error, is_local=is_local))


def _try(program: Program, begin: Begin) -> Script[str | None]:
    """Make a call, and return its error if it fails."""
    try:
        yield from program.calling(begin)
    except DynafastError as error:
        return f"{type(error).__name__} {str(error)[:80]!r}"
    return None


class _MovingClient:
    """A Redis client that moves to the next of its *hosts* only when its connection ends."""

    def __init__(self, hosts: list[Host], *, is_atomic: bool) -> None:
        self.host = hosts[0]
        self._hosts = hosts
        self._select = [b"SELECT", b"1" if is_atomic else b"0"]
        self._connection: RedisConnection | None = None

    def return_to_first(self) -> None:
        """Use the first host again."""
        if self.host is not self._hosts[0]:
            self._move_to(self._hosts[0])

    def _move_to(self, host: Host) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
        self.host = host

    def send(self, commands: list[list[bytes]]) -> Script[str | None]:
        """Send a pipeline, and return its first error."""
        if self._connection is None:
            self._connection = RedisConnection(self.host)
            commands = [self._select, *commands]
        replies = yield from self._connection.pipeline(commands)
        if replies is None:
            self._move_to(self._hosts[(self._hosts.index(self.host) + 1) % len(self._hosts)])
            return "the end of its connection"
        return next((repr(reply[:80].decode().strip()) for reply in replies if reply.startswith(b"-")), None)
