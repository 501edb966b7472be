"""A gateway process in virtual time: it performs steps with the real client, and may stall or die before any."""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from typing import Any

from dynafast._ext.client.exchange import Wait, advance
from dynafast.client import changes
from dynafast.client.calls import Call, CallSteps
from dynafast.client.calls.items import Items
from dynafast.client.results import lww
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.steps import Context, InTurn, Operation, Pause, Read, ReadRange, Step, Together, Write, interpret
from dynafast.errors import DynafastError, RefusedError, WriteUncertainError
from dynafast.sim.clients import Library, Sleep
from dynafast.sim.run import Simulation
from dynafast.sim.world import EPOCH_MS, SECOND

DEATHS, STALLS, LOST_RESPONSES = 0.01, 0.01, 0.02  # shares of all steps, while faults strike
STALL_MAX_S = 4.0
SKEW_MAX_S = 5.0


@dataclass(slots=True, eq=False)
class Task:
    """A running operation. Once it is *done*, it has a *result* or an *error*."""

    script: "Script"
    ended: Callable[[], None]
    done: bool = False
    result: Any = None
    error: Exception | None = None
    turn: int = 0


Script = Generator[Wait | Sleep | list[Task], None, Any]


class Gateway:
    """One process. *died* is called if it dies; its tasks then never end."""

    def __init__(self, sim: Simulation, name: str, died: Callable[[], None]) -> None:
        self.alive = True
        self._sim, self._world, self._died = sim, sim.world, died
        self._random = sim.world.random(f"gateway/{name}")
        self._skew_s = EPOCH_MS / 1000 + self._random.uniform(-SKEW_MAX_S, SKEW_MAX_S)
        self._tables: dict[str, Any] = {}
        self._waiting: dict[Task, Wait | list[Task]] = {}
        timeout_ms = sim.options.habits.timeout_ms
        self._library = Library(sim, name, timeout_ms=timeout_ms, made=lambda _id: None, wake=self._wake)
        self._library.core.sending = lambda: None

    def context(self) -> Context:
        """Return the context of a new request."""
        return Context(lambda: self._now() + self._skew_s, self._now, self._random, self._tables)

    def _now(self) -> float:
        return self._world.now / SECOND

    def start(self, operation: Operation[Any], ended: Callable[[], None] = lambda: None) -> Task:
        """Begin an operation."""
        task = Task(interpret(operation, self._perform), ended)
        self._world.after(0, self._resume, task, 0)
        return task

    def stop(self) -> None:
        """End the process. Requests that it has sent may still be executed."""
        self.alive = False
        self._library.core.close()
        self._library.perform()

    def _resume(self, task: Task, turn: int) -> None:
        if turn != task.turn or not self.alive:
            return
        task.turn += 1
        self._waiting.pop(task, None)
        try:
            awaited = next(task.script)
        except StopIteration as stop:
            task.done, task.result = True, stop.value
        except (DynafastError, ApiError) as error:
            task.done, task.error = True, error
        else:
            if isinstance(awaited, Sleep):
                self._world.after(awaited.delay_ns, self._resume, task, task.turn)
            else:
                self._waiting[task] = awaited
            if isinstance(awaited, Wait):
                self._world.after(
                    max(0, int(awaited.until * SECOND) + 1 - self._world.now), self._resume, task, task.turn
                )
        self._library.perform()
        if task.done:
            task.ended()
        self._wake()

    def _wake(self) -> None:
        for task, awaited in list(self._waiting.items()):
            if awaited.settled if isinstance(awaited, Wait) else all(part.done for part in awaited):
                del self._waiting[task]
                self._world.after(0, self._resume, task, task.turn)

    def _strikes(self, fault: str, share: float) -> bool:
        if not self._sim.faulty or self._random.random() >= share:
            return False
        self._sim.faults[fault] = self._sim.faults.get(fault, 0) + 1
        self._world.trace(f"fault {fault}")
        return True

    def _perform(self, step: Step) -> Script:
        if self._strikes("gateway_dies", DEATHS):
            self.stop()
            self._died()
            yield []
        if self._strikes("gateway_stalls", STALLS):
            yield Sleep(int(self._random.uniform(0, STALL_MAX_S) * SECOND))
        match step:
            case Pause(seconds):
                return (yield Sleep(int(seconds * SECOND) + 1))
            case InTurn(_, operation):  # without a queue, which must not matter
                return (yield from interpret(operation, self._perform))
            case Together(operations):
                yield (tasks := [self.start(operation) for operation in operations])
                for task in tasks:
                    if task.error is not None:
                        raise task.error
                return [task.result for task in tasks]
        result = yield from self._request(step)
        if isinstance(step, Write) and self._strikes("response_lost", LOST_RESPONSES):
            raise WriteUncertainError("the response was lost")
        return result

    def _request(self, step: Read | Write | ReadRange) -> Script:
        call = Call(self._library.core, self, lww)
        if isinstance(step, ReadRange):
            bounds: dict[str, Any] = {"start": step.start, "stop": step.stop, "reverse": step.reverse}
            page = call.range_page(Items(step.key, atomic=True), step.cursor, limit=step.limit, **bounds)
            rows, cursor = yield from _waits(page)
            return [(name, found.value, found.version) for name, found in rows], cursor
        key = Items(step.address.key, atomic=True).wire_key(step.address.name)
        if isinstance(step, Read):
            return (yield from _waits(changes.read(call, key, None)))[:2]
        action = "delete" if step.value is None else "set"
        try:
            result = yield from _waits(
                changes.change(call, key, action, step.value, version=step.version, ttl=step.ttl)
            )
        except RefusedError as error:
            if error.code != "conflict":
                raise
            return None
        return 0 if step.value is None else result


def _waits(steps: CallSteps[Any]) -> Script:
    while isinstance(step := advance(steps), Wait):
        yield step
    return step
