"""A gateway process in virtual time. It runs the real interpreter and client, and may stall or die before any step."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from typing import Any

from dynafast._ext.clock import to_seconds
from dynafast._ext.keys import item_key
from dynafast.copies.operations import next_page
from dynafast.dynamodb import steps
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.items import times
from dynafast.dynamodb.layout import CATALOG_KEY
from dynafast.dynamodb.restore import Refused
from dynafast.dynamodb.scheduler import Done, Run, Scheduler
from dynafast.dynamodb.steps import Context, Follow, Operation, Pause, Read, Start, Step, Write, interpret
from dynafast.errors import DynafastError, PeerProtocolError, WriteUncertainError
from dynafast.sim.bugs.patches import Function, nothing
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb.workload import Request
from dynafast.sim.machines.cluster import LIVENESS_NS
from dynafast.sim.machines.world import EPOCH_MS, MS, SECOND
from dynafast.sim.run import Simulation
from dynafast.sim.workloads.programs import Begin, Program

DEATHS, STALLS, LOST_RESPONSES, CLOCK_STEPS = 0.01, 0.02, 0.02, 0.02  # shares of all steps, while faults strike
STALL_MAX_S = 4.0
FEED_S = 3  # without progress, after which `Follow` fails
CLOCK_ERRORS_S = (0, 5, 600, 7200, 2 * 86_400)  # in either direction


@dataclass(slots=True, eq=False)
class Outcome:
    """How an operation has ended. Once it is *done*, it has a *result* or an *error*."""

    done: bool = False
    result: Any = None
    error: BaseException | None = None


class Gateway(Program):
    """One process.

    Args:
        sim: the cluster.
        name: unique in the run.
        died: called if it dies; its operations then never end.
        stalled: called with the seconds for which an operation begins to stall.
    """

    ERRORS = (DynafastError, ApiError)

    def __init__(self, sim: Simulation, name: str, died: Function = nothing, stalled: Function = nothing) -> None:
        super().__init__(sim, name, timeout_ms=sim.options.habits.timeout_ms)
        self._died, self._stalled = died, stalled
        self._random = sim.world.random(f"gateway/{name}")
        self._clock_error_s = 0
        self._tables: dict[str, Any] = {}
        self._renewals: dict[str, Any] = {}
        self._scheduler = Scheduler(self._start_call, self._start_following, self._call_later, background=set())

    def context(self) -> Context:
        """Return the context of a new request."""
        return Context(self._time, self._now, self._random, self._tables, renewals=self._renewals)

    def _time(self) -> float:
        return times.present(to_seconds(self.core.time) or None, lambda: self._unix() + self._clock_error_s)

    def _unix(self) -> float:
        return EPOCH_MS / 1000 + self._now()

    def _now(self) -> float:
        return self._world.now / SECOND

    def start(self, operation: Operation[Any], ended: Function = nothing) -> Outcome:
        """Begin an operation."""
        outcome = Outcome()

        def done(result: object, error: BaseException | None) -> None:
            outcome.done, outcome.result, outcome.error = True, result, error
            ended()

        self._call_later(0, Run(self._scheduler, self._watched(operation, background=False)).start, done)
        return outcome

    # ---- the scheduler

    def _start_call(self, begin: Begin, done: Done, _size: int = 0) -> None:
        def ended() -> None:
            done(task.result, task.error)

        task = self.spawn(self.calling(begin), ended)

    def _start_following(self, step: Follow, done: Done) -> None:
        self._start_call(partial(next_page, step, timeout_s=FEED_S), done)

    def _call_later(self, seconds: float, callback: Function, *arguments: object) -> None:
        def fire() -> None:
            if self.alive:
                callback(*arguments)

        self._world.after(int(seconds * SECOND) + 1, fire)

    # ---- faults

    def _watched(self, operation: Operation[Any], *, background: bool) -> Operation[Any]:
        """Return *operation* with faults. No user waits for one in the *background*, so none resends when it stalls.

        An unexpected error ends the simulation at once, since a `Together` could hide it behind an expected one.
        """
        if not self.alive:
            yield Pause(0)  # the timers of a dead process never fire
        try:
            return (yield from interpret(operation, partial(self._with_faults, background=background)))
        except Exception as error:
            if isinstance(error, PeerProtocolError) or not isinstance(error, self.ERRORS):
                self._world.after(0, self._scheduler.report_bug, error)
            raise

    def _strikes(self, fault: str, share: float) -> bool:
        if not self._sim.faulty or self._random.random() >= share:
            return False
        self._sim.faults[fault] += 1
        self._world.trace(f"fault {fault}")
        return True

    def _with_faults(self, step: Step, *, background: bool) -> Operation[Any]:
        # These steps store nothing, and renewals have so many that no gateway would live to see its next request.
        idle = isinstance(step, Pause | Start) or (isinstance(step, Read) and step.address.key == CATALOG_KEY)
        if not (background and idle) and self._strikes("gateway_dies", DEATHS):
            self.stop()
            self._died()
            yield Pause(0)
        if self._strikes("gateway_stalls", STALLS):
            seconds = self._random.uniform(0, STALL_MAX_S)
            if not background:
                self._stalled(seconds)
            yield Pause(seconds)
        if self._strikes("gateway_clock_steps", CLOCK_STEPS):
            self._clock_error_s = self._random.choice(CLOCK_ERRORS_S) * self._random.choice((-1, 1))
        match step:
            case steps.InTurn(address, operation):
                step = steps.InTurn(address, interpret(operation, partial(self._with_faults, background=background)))
            case Start(operation, items):
                step = Start(self._watched(operation, background=True), items)
            case steps.Together(operations):
                step = steps.Together([self._watched(operation, background=background) for operation in operations])
            case Write(address):
                self._sim.guarded[item_key(*address)] = None
        sent = self._unix()
        try:
            result = yield step
        except WriteUncertainError:
            self._check_expiry(step, sent)
            raise
        if result is not None:
            self._check_expiry(step, sent)
        if isinstance(step, Write) and self._strikes("response_lost", LOST_RESPONSES):
            raise WriteUncertainError("the response was lost")
        return result

    def _check_expiry(self, step: Step, sent: float) -> None:
        """Check a step that may have stored an item, given the true time at which it was sent."""
        if isinstance(step, Write) and step.ttl is not None and step.value and step.value.startswith(envelope.STATE):
            state = envelope.decode(step.value)
            assert isinstance(state, envelope.State)
            if state.expires is not None and sent + step.ttl < state.expires:
                raise ViolationError("expires-on-time", f"an item that lives until {state.expires} gets {step.ttl} s")


def complete(sim: Simulation, name: str, request: Request) -> Any:
    """Run a request on a healthy cluster, and return its result. Raises ViolationError unless it succeeds."""
    gateway = Gateway(sim, name)
    task = gateway.start(request(gateway.context()))
    sim.wait(lambda: None if task.done else f"the {name} has not ended", 5 * LIVENESS_NS)
    gateway.stop()
    if task.error is not None:
        raise ViolationError("healthy-serves", f"the {name} has failed: {task.error!r}")
    return task.result


class Persistent:
    """Sends *requests* in turn while the users work. It repeats each until it succeeds, at a new gateway if need be.

    Attributes:
        request: the one in progress; None once all have succeeded.
    """

    def __init__(self, sim: Simulation, name: str, requests: Iterator[Request], *, pause_ms: int) -> None:
        self.done = False
        self.request: Request | None = next(requests)
        self._sim, self._name, self._requests, self._pause_ns = sim, name, requests, pause_ms * MS
        self._random = sim.world.random(f"pauses/{name}")
        self._gateway = Gateway(sim, name, self._ended)
        self._send()

    def _send(self) -> None:
        if not self._sim.may_continue() or self.request is None:
            self.done = True
            self._gateway.stop()
            return
        if not self._gateway.alive:
            self._gateway = Gateway(self._sim, f"{self._name}.{self._sim.world.events}", self._ended)
        self._task = self._gateway.start(self.request(self._gateway.context()), self._ended)

    def _ended(self) -> None:
        if isinstance(self._task.error, Refused):
            raise ViolationError("restored", f"a restore has failed without a cause: {self._task.error}")
        if self._task.done and self._task.error is None:
            self.request = next(self._requests, None)
        self._sim.world.after(self._random.randrange(MS, self._pause_ns), self._send)

    def finish(self, context: Context) -> Operation[None]:
        """Once it is `done`: complete the remaining requests."""
        while self.request is not None:
            yield from self.request(context)
            self.request = next(self._requests, None)
