"""The command ``dynafast``, which also takes the CPU time of each piece of work that holds the event loop.

`bench.cost.pieces` runs nodes with this program. When a node stops, it writes the times beside its data directory.
"""

import json
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from dynafast.cli.main import main
from dynafast.core.background.admission import Admission
from dynafast.core.background.runner import BackgroundRunner, Component
from dynafast.core.node import Node
from dynafast.protocol import Op

FILE = "pieces.json"

Function = Callable[..., Any]


class Timer:
    """The CPU times of the outermost timed calls, in nanoseconds, by their kind."""

    def __init__(self) -> None:
        self.times: defaultdict[str, list[int]] = defaultdict(list)
        self._is_running = False

    def run(self, kind: str, function: Function, *given: object) -> Any:
        """Call a function, and take its time unless a timed call is in progress."""
        if self._is_running:
            return function(*given)
        self._is_running, begun_ns = True, time.thread_time_ns()
        try:
            return function(*given)
        finally:
            self._is_running = False
            self.times[kind].append(time.thread_time_ns() - begun_ns)


def name_of(piece: Any) -> str:
    """Return the name of the function or the conversation that a piece of work runs."""
    while isinstance(piece, partial):
        inner = [one for one in piece.args if hasattr(one, "gi_code") or isinstance(one, partial)]
        piece = inner[0] if inner else piece.func
    while hasattr(piece, "gi_code") and hasattr(inner := piece.gi_yieldfrom, "gi_code"):
        if inner.__name__ == "__iter__":  # that of an `Ask`
            break
        piece = inner
    piece = getattr(getattr(piece, "__self__", None), "_step", piece)  # of a chore
    return str(piece.__qualname__).partition(".<locals>")[0]


def install(timer: Timer) -> None:
    """Time all ways in which the event loop enters the background work of a node."""
    charge, handle = Admission._charge, Node.handle_request
    start, call, after_sync = BackgroundRunner.start, BackgroundRunner.call, BackgroundRunner.after_sync

    def timed_start(runner: BackgroundRunner, kinds: Sequence[type[Component]]) -> None:
        start(runner, kinds)
        runner._ticks = {task: partial(timer.run, tick.__qualname__, tick) for task, tick in runner._ticks.items()}

    def timed_call(
        runner: BackgroundRunner, peer: Any, request: Any, ms: int, done: Function | None = None, **options: bool
    ) -> None:
        timed = [] if done is None else [partial(timer.run, f"response to {request.op.name}", done)]
        call(runner, peer, request, ms, *timed, **options)

    replacements: list[tuple[type, str, Function]] = [
        (Admission, "_charge", lambda *given: timer.run(name_of(given[2]), charge, *given)),
        (Node, "handle_request", lambda *given: timer.run(Op(given[2]).name, handle, *given)),
        (BackgroundRunner, "start", timed_start),
        (BackgroundRunner, "call", timed_call),
        (BackgroundRunner, "after_sync", lambda one, done: after_sync(one, partial(timer.run, name_of(done), done))),
    ]
    for owner, name, replacement in replacements:
        setattr(owner, name, replacement)


if __name__ == "__main__":
    install(pieces := Timer())
    try:
        sys.exit(main())
    finally:
        Path(sys.argv[sys.argv.index("--data") + 1]).with_name(FILE).write_text(json.dumps(pieces.times))
