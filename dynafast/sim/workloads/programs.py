"""A program in virtual time: a process that runs calls of the shipped client library, several at once if it likes."""

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any, Self

from dynafast._ext.client.core import Close, Core, Open, Send, Wake
from dynafast._ext.client.exchange import Wait, advance
from dynafast._ext.client.link import Link, Ticket
from dynafast._ext.client.messages import Request
from dynafast._ext.sim.wires import End
from dynafast.client.calls import Call, CallSteps, Run
from dynafast.client.results import lww
from dynafast.copies.jobs import Job, Scheduler
from dynafast.errors import BadCursorError, DynafastError, PeerProtocolError
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import ACTIVE, nothing
from dynafast.sim.checks import excuses
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.cluster import SimulatedCluster
from dynafast.sim.machines.network import REGIONS, Owner
from dynafast.sim.machines.world import MS, SECOND

PATIENCE_MS = 400  # a request without an answer is overdue so long after its deadline

Begin = Callable[[Call], CallSteps[Any]]
type Script[T] = Generator["Wait | Sleep | list[Task]", None, T]  # it yields what it waits for


@dataclass(frozen=True, slots=True)
class Sleep:
    """A pause in the script of a client."""

    delay_ns: int


@dataclass(slots=True, eq=False)
class Task:
    """A running script. Once it is *done*, it has a *result* or an *error*."""

    script: Script[Any]
    ended: Callable[[], None]
    done: bool = False
    result: Any = None
    error: Exception | None = None
    turn: int = 0


def waits[T](steps: CallSteps[T]) -> Script[T]:
    """Run a call of the library as a part of a script."""
    with closing(steps):
        while isinstance(step := advance(steps), (Wait, Run)):
            if isinstance(step, Run):
                step.call()
            else:
                yield step
    return step


class _Luck(Random):
    """The random source of one library, which draws write ids in bytes, and nothing else."""

    program: Program

    def randbytes(self, n: int) -> bytes:
        """See `Random`."""
        self.program.id_drawn(id := super().randbytes(n))
        return id


class _WatchedCore(Core):
    """The core of the client library. It reports each request, so that the simulator sees whether it is answered."""

    program: Program

    def hear(self, time: int, address: str) -> int:
        """See `Core`."""
        if "client-follows-far" in ACTIVE and time > self.time:
            return self.set_time(time)
        return super().hear(time, address)

    def send(self, address: str, request: Request, deadline: float, owner: Any) -> Ticket:
        """See `Core`."""
        if "unmarked-repeat" in ACTIVE:
            request.repeat = False
        self.program.sending(request, address)
        ticket = super().send(address, request, deadline, owner)
        if request.op in (Op.GET, Op.PUT):  # nodes are told the deadlines of these requests alone
            self.program.watch(ticket)
        self.program.note_request(request, ticket)
        return ticket


class Program(Owner):
    """One process with a client of the cluster *sim*. Its *name* must be unique in the run.

    It gets the addresses of one *region*; None: of any that has machines. With *probe*, it first compares the
    clusters at those addresses, as real clients do.
    """

    ERRORS: tuple[type[Exception], ...] = (DynafastError,)  # these end a task, and any other ends the run

    def __init__(
        self,
        sim: SimulatedCluster,
        name: str,
        *,
        timeout_ms: int = 10_000,
        region: int | None = None,
        probe: bool = False,
    ) -> None:
        self.alive, self.name, self.place = True, name, "clients"
        self._sim, self._world = sim, sim.world
        self._waiting: dict[Task, Wait | list[Task]] = {}
        self._ends: dict[Link, End] = {}
        self._sent: list[tuple[Ticket, excuses.Sent]] = []  # the requests that may be in flight
        zones = [None] if sim.network.distance_ns is None else [None, *REGIONS]  # not always the client's own
        regions = sorted({host.region for host in sim.hosts})
        self.region = sim.world.random(f"region/{name}").choice(regions) if region is None else region
        self.core = _WatchedCore(
            [host.address for host in sim.hosts if host.region == self.region],
            timeout_s=timeout_ms / 1000,
            clock=lambda: self._world.now / SECOND,
            random=(luck := _Luck(f"{sim.world.seed}/library/{name}")),
            probe=probe,
            zone=sim.world.random(f"zone/{name}").choice(zones),
        )
        self._distance_ns = sim.world.random(f"distance/{name}").choice([0, sim.options.client_distance_ms * MS])
        self.core.program = luck.program = self
        self.core.region = sim.facts.regions[self.region] if sim.facts.regions else None

    def id_drawn(self, id: bytes) -> None:
        """Note a write id that the library has drawn."""

    def sending(self, request: Request, address: str) -> None:
        """Note a request that it is about to send."""

    def calling(self, begin: Begin) -> Script[Any]:
        """Begin a call once the script gets here, and run it."""
        return (yield from waits(begin(Call(self.core, self, lww))))

    def spawn(self, script: Script[Any], ended: Callable[[], None] = nothing) -> Task:
        """Begin a script."""
        task = Task(script, ended)
        self._world.after(0, self._resume, task, 0)
        return task

    def call(self, begin: Begin) -> Any:
        """Run the world until a call has ended, and return its result or raise its error."""
        task = self.spawn(self.calling(begin))
        while not task.done:
            self._world.run(self._world.now + MS)
        if task.error is not None:
            raise task.error
        return task.result

    def stop(self) -> None:
        """End the process, whose tasks then never end. Requests that it has sent may still be executed."""
        self.alive = False
        self.core.close()
        self._perform_effects()

    def _resume(self, task: Task, turn: int) -> None:
        if turn != task.turn or not self.alive:
            return
        task.turn += 1
        self._waiting.pop(task, None)
        try:
            awaited = next(task.script)
        except StopIteration as stop:
            task.done, task.result = True, stop.value
        except PeerProtocolError, BadCursorError:  # no fault explains these
            raise
        except self.ERRORS as error:
            task.done, task.error = True, error
        self._perform_effects()
        if task.done:
            task.ended()
        elif isinstance(awaited, Sleep):
            self._world.after(awaited.delay_ns, self._resume, task, task.turn)
        else:
            self._waiting[task] = awaited
            if isinstance(awaited, Wait):
                left_ns = int(awaited.until * SECOND) + 1 - self._world.now
                self._world.after(max(0, left_ns), self._resume, task, task.turn)
        self._wake()

    def _wake(self) -> None:
        for task, awaited in list(self._waiting.items()):
            if awaited.settled if isinstance(awaited, Wait) else all(part.done for part in awaited):
                del self._waiting[task]
                self._world.after(0, self._resume, task, task.turn)

    # ---- the wires

    def _perform_effects(self) -> None:
        """Carry out the effects that the core asks for."""
        network = self._sim.network
        while effects := self.core.effects():
            for effect in effects:
                if isinstance(effect, Wake):
                    self._world.after(0, self._wake)
                elif isinstance(effect, Send):
                    end = self._ends.get(effect.link)
                    if end is not None and self._risks_only_copy(end):
                        network.reset(end)
                        continue
                    while end is not None and (data := self.core.output(effect.link)):
                        network.send(end, data)
                elif isinstance(effect, Close) and effect.link in self._ends:
                    network.close(self._ends.pop(effect.link))
                elif isinstance(effect, Open):
                    self._open(effect.link)

    def _open(self, link: Link) -> None:
        network = self._sim.network
        place = network.place_of(link.address)
        network.connect(self, place, partial(network.listener, link.address), partial(self._opened, link))

    def _opened(self, link: Link, end: End | None) -> None:
        if end is None:
            self.core.lost(link, "nobody listens there")
        else:
            end.tag = link
            end.extra_ns = end.far.extra_ns = self._distance_ns
            self._ends[link] = end
            self.core.connected(link)
        self._perform_effects()

    def note_request(self, request: Request, ticket: Ticket) -> None:
        """Note a request that is about to be sent."""
        overdue = self.core.clock() - PATIENCE_MS / 1000
        self._sent = [(one, sent) for one, sent in self._sent if not one.settled and one.deadline > overdue]
        self._sent.append((ticket, (request, self._world.now)))

    def _in_flight(self, end: End) -> Iterator[excuses.Sent]:
        return (sent for ticket, sent in self._sent if ticket.link is end.tag and not ticket.settled)

    def _risks_only_copy(self, end: End) -> bool:
        """Whether a removed node alone may acknowledge a write on this connection, which no guarantee covers."""
        return excuses.granted(excuses.for_withholding_write(self._sim, end.far.owner, self._in_flight(end)))

    def watch(self, ticket: Ticket) -> None:
        """Check later that a request has had its response in time."""
        left_ns = int((ticket.deadline - self.core.clock()) * SECOND)
        self._world.after(max(0, left_ns) + PATIENCE_MS * MS, self._is_answered, ticket, self._world.now)

    def _is_answered(self, ticket: Ticket, asked_ns: int) -> None:
        end = self._ends.get(ticket.link)
        if end is not None and ticket.handed and not ticket.settled:
            detail = f"{end.far.owner.place} did not answer: {self.name} asked {ticket.link.address}"
            if not excuses.granted(excuses.for_overdue_response(self._sim, end, asked_ns)):
                raise ViolationError("answered-by-deadline", detail)

    # ---- the owner of ends

    def received(self, end: End, data: bytes) -> None:
        """See `Owner`."""
        excuse = excuses.for_hiding_response(self._sim, end, self._in_flight(end))
        if excuses.granted(excuse) or self._risks_only_copy(end):
            self._sim.network.reset(end)
        elif isinstance(end.tag, Link):
            self.core.received(end.tag, data)
            self._perform_effects()

    def ended(self, end: End) -> None:
        """See `Owner`."""
        if isinstance(end.tag, Link):
            self.core.lost(end.tag, "the node closed the connection")
            self._perform_effects()


def call_once(site: SimulatedCluster, begin: Begin) -> Any:
    """Run one call of a new program, and return its result or raise its error."""
    user = Program(site, f"user.{site.world.events}")
    try:
        return user.call(begin)
    finally:
        user.stop()


class JobProcess:
    """A command that runs a job of `dynafast.copies`, which reads the cluster *source* and writes *target*.

    It has the addresses of one *region* of the source; None: of any.

    Attributes:
        is_over: whether it has ended or was killed.
        result, error: how it has ended.
    """

    def __init__(
        self,
        job: Job[Any],
        source: SimulatedCluster,
        target: SimulatedCluster,
        ended: Callable[[], object] = lambda: None,
        region: int | None = None,
    ) -> None:
        self.is_over = False
        self.result: Any = None
        self.error: Exception | None = None
        self._world = world = source.world
        self._source = Program(source, f"job.{world.events}.source", region=region)
        self._target = Program(target, f"job.{world.events}.target")
        self._scheduler, self._ended = Scheduler(job, lambda: world.now / SECOND), ended
        self._due = -1.0  # for which a timer is set
        world.after(0, self._advance)

    def wait(self, invariant: str) -> Self:
        """Run the world until the process is over. Raises ViolationError with *invariant* if that takes too long."""
        self._source._sim.wait(lambda: None if self.is_over else "the command runs", invariant=invariant)
        return self

    def kill(self) -> None:
        """End at once."""
        self.is_over = True
        self._source.stop()
        self._target.stop()
        self._scheduler.main.cancel()

    def _calling(self, task: Any, side: Program, begin: Begin) -> Script[Any]:
        try:
            self._scheduler.settle(task, (yield from side.calling(begin)))
        except DynafastError as error:
            self._scheduler.settle(task, error=error)

    def _advance(self) -> None:
        scheduler = self._scheduler
        if self.is_over:
            return
        for task, leg in scheduler.advance():
            side = self._source if leg.of_source else self._target
            side.spawn(self._calling(task, side, leg.begin), self._advance)
        if scheduler.main.done:
            try:
                self.result = scheduler.main.result()
            except PeerProtocolError:
                raise
            except (DynafastError, OSError) as error:
                self._world.trace(f"command failed: {error}")
                self.error = error
            self.kill()
            self._ended()
        elif (due := scheduler.due) is not None and due != self._due:
            self._due = due
            self._world.after(max(0, int(self._due * SECOND) + 1 - self._world.now), self._advance)
