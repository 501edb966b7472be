"""What `Run`, the interpreter of operations, needs from the program around it: client calls and timers.

The gateway provides them with asyncio, backups and imports with jobs, and the simulator in virtual time.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from dynafast._ext.dynamodb.runs import Run as Run
from dynafast._ext.dynamodb.runs import Turns
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.steps import Follow, Start
from dynafast.errors import DynafastError

BACKGROUND_MAX_COUNT = 1024

Done = Callable[[Any, BaseException | None], object]  # gets a result and None, or None and an error


@dataclass(eq=False)
class Scheduler:
    """Waits on behalf of runs.

    Each of the three functions must return before it calls back. It returns something to ``cancel()``, or None.

    Attributes:
        start_call: ``start_call(begin, done, size=0)`` makes the client call ``begin(call)``, which sends *size* bytes.
        start_following: reads the next `ChangePage` of a `Follow`.
        call_later: ``call_later(seconds, callback, *arguments)``.
        background: holds the runs of `Start` steps until they end. Its owner cancels them. None: nothing is started.
    """

    start_call: Callable[..., object]
    start_following: Callable[[Follow, Done], object]
    call_later: Callable[..., object]
    background: set[Run] | None = None
    turns: Turns = field(default_factory=Turns)

    def start_in_background(self, step: Start) -> bool:
        """Return the result of a `Start`."""
        background = self.background
        if background is None or len(background) >= BACKGROUND_MAX_COUNT:
            return False

        def done(_result: object, error: BaseException | None) -> None:
            background.discard(run)
            for address in step.items:
                self.turns.leave(address)
            if error is not None and not isinstance(error, DynafastError | ApiError):
                self.report_bug(error)

        run = Run(self, step.operation)
        background.add(run)
        for address in step.items:
            self.turns.hold(address)
        self.call_later(0, run.start, done)
        return True

    def report_bug(self, error: BaseException) -> None:
        """Handle an unexpected error of an operation that nobody waits for."""
        raise error
