"""The pipeline between a source and a sink: parallelism, backpressure, retries, progress and rate limit.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from dynafast.client.calls import batches
from dynafast.client.calls.apply import State
from dynafast.client.calls.base import BATCH_COUNT
from dynafast.client.feed.consumer import obstacle_of
from dynafast.copies.jobs import Job, Task, first_of, now, sleep, spawn
from dynafast.errors import DynafastError, NotReachedError, OverloadedError, RequestTimeoutError, UnavailableError
from dynafast.protocol.backoff import Backoff

ATTEMPTS_COUNT = 3  # at one obstacle
RETRY = Backoff(1.0, 4.0)
WRITING_SIZE = 6 * 1024 * 1024  # bytes; no further write starts while so many are in flight
TRANSIENT = (NotReachedError, OverloadedError, RequestTimeoutError, UnavailableError)


@dataclass(slots=True)
class Page[C]:
    """What moves from a source to a sink in one piece.

    Attributes:
        content: usually a list of `State`; or states that are still encoded as a node has sent them.
        keys: how many states it has.
        size: about how many bytes it has.
        cursor: where its source continues behind it.
    """

    content: C
    keys: int
    size: int
    cursor: Any = None


class Source[C](Protocol):
    """Yields pages."""

    def read(self) -> Job[Page[C] | None]:
        """Return the next page; None at the end. After a transient error it is called again, and must skip nothing."""


class Sink[C](Protocol):
    """Takes pages."""

    def write(self, page: Page[C]) -> Job[None]:
        """Store a page. After a transient error it is called again with the same one."""


class Progress(NamedTuple):
    """How far a long operation is.

    Attributes:
        step: what it does now, such as "backup" or "verify".
        keys: how many keys this step has handled.
        part: the estimated part of the step that is done, from 0 to 1; None: unknown.
    """

    step: str
    keys: int
    part: float | None


OnProgress = Callable[[Progress], object]


@dataclass(slots=True)
class Meter:
    """Counts the keys of one step, reports its progress, and limits its rate.

    Attributes:
        total: about how many keys there will be; None: unknown.
        rate: keys per second at most; None: no limit.
        part: without a *total*, returns the part of the work that is done.
    """

    step: str = ""
    progress: OnProgress | None = None
    total: int | None = None
    rate: float | None = None
    part: Callable[[], float | None] | None = None
    keys: int = 0
    _due: float | None = None

    def add(self, keys: int) -> None:
        """Count keys that are done."""
        self.keys += keys
        if self.progress is not None:
            part = min(0.99, self.keys / self.total) if self.total else self.part() if self.part else None
            self.progress(Progress(self.step, self.keys, part))

    def pace(self, keys: int) -> Job[None]:
        """Wait until the rate allows some more keys."""
        if self.rate is not None:
            time = yield from now()
            self._due = max(time, (time if self._due is None else self._due) + keys / self.rate)
            yield from sleep(self._due - time)


class Pages[C]:
    """The source for pages that need no cluster, such as those of a file."""

    def __init__(self, pages: Iterable[Page[C]]) -> None:
        self._pages = iter(pages)
        self._error: Exception | None = None

    def read(self) -> Job[Page[C] | None]:
        """See `Source.read`. An iterator that has failed would seem to be at its end, so its error is permanent."""
        yield from ()
        if self._error is None:
            try:
                return next(self._pages, None)
            except TRANSIENT as error:
                self._error = error
        raise self._error


def paged(states: Iterable[State], count: int = BATCH_COUNT) -> Iterator[Page[Sequence[State]]]:
    """Divide states into pages of bounded size, with at most *count* in each."""
    for batch, size in batches(states, lambda state: [version.value for version in state.versions], count):
        yield Page(batch, len(batch), size)


class Retries:
    """Counts the failures of one copy. It gives up once it has failed `ATTEMPTS_COUNT` times at the same obstacle.

    Each call is an obstacle of its own. So is the place where the feed is stuck, which outlasts the call. There, a page
    does not show that a retry has helped, since a new consumer delivers duplicates, and new writes keep arriving.
    """

    def __init__(self) -> None:
        self._failures: Counter[Hashable] = Counter()

    def gives_up(self, obstacle: Hashable) -> bool:
        """Count a failure at *obstacle*, unless that is None. Return whether it was the last attempt."""
        if obstacle is not None:
            self._failures[obstacle] += 1
        return self._failures[obstacle] >= ATTEMPTS_COUNT

    def run[T](self, attempt: Callable[[], Job[T]]) -> Job[T]:
        """Run a job, and again after each transient error until the copy gives up."""
        call = object()

        def is_last(error: DynafastError, _elapsed_s: float) -> bool:
            return not isinstance(error, TRANSIENT) or self.gives_up(call) or self.gives_up(obstacle_of(error))

        return persist(attempt, is_last)


def persist[T](
    attempt: Callable[[], Job[T]], is_last: Callable[[DynafastError, float], bool], backoff: Backoff[float] = RETRY
) -> Job[T]:
    """Run a job, and again after each error. *is_last* is given that and the seconds so far, and may end this."""
    began_at = yield from now()
    pauses = iter(backoff)
    while True:
        try:
            return (yield from attempt())
        except DynafastError as error:
            if is_last(error, (yield from now()) - began_at):
                raise
        yield from sleep(next(pauses))


def retried[T](attempt: Callable[[], Job[T]]) -> Job[T]:
    """Run a job that is no part of a `copy`, and again after a transient error, a few times at most."""
    return Retries().run(attempt)


def awaited[T](attempt: Callable[[], Job[T]], timeout_s: float) -> Job[T]:
    """Run a job again after each transient error, until it has failed for *timeout_s*. The feed waits like that too."""
    return persist(attempt, lambda error, elapsed_s: not isinstance(error, TRANSIENT) or elapsed_s >= timeout_s)


def copy[C](
    source: Source[C],
    sink: Sink[C],
    meter: Meter,
    *,
    writers: int = 1,
    retry: Callable[[Callable[[], Job[Any]]], Job[Any]] | None = None,
) -> Job[None]:
    """Move all pages of a source to a sink. The source reads one page ahead. The first error ends the copy.

    Args:
        source: where the pages come from.
        sink: where they go. Writes start in the order of the source.
        meter: counts the keys that are written, and limits their rate.
        writers: how many pages are written at once. They may overtake each other, so their keys must differ.
            With one, an error of the source is raised only once no write is in flight.
        retry: runs each read and each write; None: with the `Retries` of this copy.
    """
    retry = retry or Retries().run
    read: Task[Page[C] | None] | None = yield from spawn(retry(source.read))
    writes: dict[Task[None], Page[C]] = {}

    def may_write() -> bool:
        return len(writes) < writers and sum(page.size for page in writes.values()) < WRITING_SIZE

    try:
        while read or writes:
            yield from first_of([read, *writes] if read and may_write() else [*writes])
            for write in [write for write in writes if write.done]:
                write.result()
                meter.add(writes.pop(write).keys)
            if read and read.done:
                if (page := read.result()) is None:
                    read = None
                elif may_write():
                    yield from meter.pace(page.keys)
                    writes[(yield from spawn(retry(partial(sink.write, page))))] = page
                    read = yield from spawn(retry(source.read))
    finally:
        for task in filter(None, [read, *writes]):
            task.cancel()
