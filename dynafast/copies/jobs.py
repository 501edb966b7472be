"""Jobs: generators that say which client calls to make, and leave the I/O to whoever drives them.

A job yields a `Leg` for each call, and is resumed with the result, or has the error thrown into it. Jobs run side by
side as tasks of one `Scheduler`, which switches only where a job yields, so they need no locks.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any, NamedTuple

from dynafast._ext.client.core import Core
from dynafast.client.calls import Call, CallSteps

type Begin[T] = Callable[[Call], CallSteps[T]]


class Leg(NamedTuple):
    """One call, of the client of the cluster that is read or of the one that is written."""

    of_source: bool
    begin: Begin[Any]


class _Spawn(NamedTuple):
    task: Task[Any]


class _Sleep(NamedTuple):
    """Resumes a job with the time: after some seconds, or when one of some tasks is done."""

    seconds: float | None
    tasks: Sequence[Task[Any]] = ()


type Job[T] = Generator[Leg | _Spawn | _Sleep, Any, T]


class Task[T]:
    """A job that runs beside others. Whoever has spawned it must wait for it, or cancel it."""

    _result: T

    def __init__(self, job: Job[T]) -> None:
        self.done = False
        self._job = job
        self._error: Exception | None = None

    def result(self) -> T:
        """Return what the finished job has returned, or raise what it has raised."""
        if self._error is not None:
            raise self._error
        return self._result

    def cancel(self) -> None:
        """End the job. A call that it has in flight may still take effect."""
        self.done = True
        self._job.close()


def of_source[T](begin: Begin[T]) -> Job[T]:
    """Make a call of the cluster that is read."""
    result: T = yield Leg(of_source=True, begin=begin)
    return result


def of_target[T](begin: Begin[T]) -> Job[T]:
    """Make a call of the cluster that is written."""
    result: T = yield Leg(of_source=False, begin=begin)
    return result


def target_core() -> Job[Core]:
    """Return the state of the target's client, with the cluster's time and id, the token and the random source."""

    def begin(call: Call) -> CallSteps[Core]:
        # The client learns the cluster's time and id from its first response.
        if not call._core.time:
            yield from call.status()
        return call._core

    return of_target(begin)


def now() -> Job[float]:
    """Return monotonic seconds."""
    return sleep(0.0)


def sleep(seconds: float) -> Job[float]:
    """Pause, and return `now`."""
    time: float = yield _Sleep(seconds)
    return time


def spawn[T](job: Job[T]) -> Job[Task[T]]:
    """Start a job beside this one."""
    task = Task(job)
    yield _Spawn(task)
    return task


def first_of(tasks: Sequence[Task[Any]]) -> Job[None]:
    """Wait until one of some tasks is done."""
    yield _Sleep(None, tasks)


class Scheduler[T]:
    """Runs a job and those that it spawns.

    A driver calls `advance`, and starts the calls that it yields. It calls `settle` when one has ended, and `advance`
    again then, or at `due`. It stops when `main` is done, and cancels `main` if it gives up earlier.
    """

    def __init__(self, job: Job[T], clock: Callable[[], float]) -> None:
        self.main = Task(job)
        self._clock = clock
        self._ready: deque[tuple[Task[Any], object, Exception | None]] = deque([(self.main, None, None)])
        self._sleeping: dict[Task[Any], tuple[float | None, Sequence[Task[Any]]]] = {}

    @property
    def due(self) -> float | None:
        """When the next pause ends; None: no job pauses."""
        return min((until for until, _ in self._sleeping.values() if until is not None), default=None)

    def settle(self, task: Task[Any], result: object = None, error: Exception | None = None) -> None:
        """Take in the outcome of a task's call."""
        self._ready.append((task, result, error))

    def advance(self) -> Iterator[tuple[Task[Any], Leg]]:
        """Run each job as far as it gets without a response, and yield the calls to start."""
        while self._ready or self._wake():
            task, result, error = self._ready.popleft()
            if task.done:
                continue
            try:
                effect = task._job.send(result) if error is None else task._job.throw(error)
            except StopIteration as end:
                task.done, task._result = True, end.value
            except Exception as failure:  # noqa: BLE001 - `Task.result` raises it
                task.done, task._error = True, failure
            else:
                if isinstance(effect, _Spawn):
                    self._ready += (effect.task, None, None), (task, None, None)
                elif isinstance(effect, _Sleep):
                    until = None if effect.seconds is None else self._clock() + effect.seconds
                    self._sleeping[task] = until, effect.tasks
                else:
                    yield task, effect

    def _wake(self) -> bool:
        time = self._clock()
        for task, (until, others) in list(self._sleeping.items()):
            if task.done or (until is not None and until <= time) or any(other.done for other in others):
                del self._sleeping[task]
                self._ready.append((task, time, None))
        return bool(self._ready)
