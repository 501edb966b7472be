"""Long computations of the core. A shell runs them in a thread, so that requests do not wait for them."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from dynafast.errors import RefusedError

WAITING_MAX = 16  # each may take seconds


@dataclass(frozen=True, slots=True)
class Computation:
    """One computation.

    Attributes:
        run: called in another thread, so it may touch nothing that can change.
        done: called with the result of *run*, in the thread that owns the core, like any event.
    """

    run: Callable[[], Any]
    done: Callable[[Any], None]


class Computations:
    """The computations of one node that wait for a thread, in order."""

    def __init__(self) -> None:
        self._waiting: deque[Computation] = deque()

    @property
    def waiting(self) -> int:
        """How many computations wait."""
        return len(self._waiting)

    def add[R](self, run: Callable[[], R], done: Callable[[R], None]) -> None:
        """Queue *run* for a thread; *done* gets its result (see `Computation`).

        Raises:
            RefusedError: too many computations wait already.
        """
        if len(self._waiting) >= WAITING_MAX:
            raise RefusedError("this node is busy with other long computations: try again later", code="overloaded")
        self._waiting.append(Computation(run, done))

    def add_first[R](self, run: Callable[[], R], done: Callable[[R], None]) -> None:
        """Do as `add`, but ahead of all that wait, and however many do. The caller may have only one at a time."""
        self._waiting.appendleft(Computation(run, done))

    def take(self) -> Computation | None:
        """Remove and return the next computation; None if none waits."""
        return self._waiting.popleft() if self._waiting else None
