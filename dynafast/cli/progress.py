"""The progress of long commands, on stderr."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import timedelta

import click

from dynafast.copies.pipeline import OnProgress, Progress
from dynafast.system.terminal import unescaped
from dynafast.text.wording import count_text

LINE_S = 10.0  # between two lines of progress, where there is no terminal

Draw = Callable[[str, float | None], None]


@contextmanager
def reporting() -> Iterator[OnProgress]:
    """Yield the function that shows progress on stderr: on a terminal as a bar, else in a line every 10 seconds.

    A step begins at the last report of the one before. A part of 1 ends it.
    """
    step: str | None = None
    draw: Draw | None = None
    began = reported = shown = time.monotonic()

    def report(done: Progress) -> None:
        nonlocal step, began, reported, shown, draw
        now = time.monotonic()
        if done.step != step or done.part == 1:
            bar.close()
            step, began, draw = None if done.part == 1 else done.step, reported, None
        reported = now
        if step is None:
            return
        text = f"{count_text(done.keys, 'key')}, {done.keys / max(now - began, 1e-9):,.0f}/s"
        if done.part:
            text += f", {timedelta(seconds=round(min(1e9, (now - began) * (1 - done.part) / done.part)))} left"
        if sys.stderr.isatty():
            draw = draw or bar.enter_context(progress_bar(step))
            draw(text, done.part)
        elif now - shown >= LINE_S:
            shown = now
            click.echo(f"{step}: {text}", err=True)

    with ExitStack() as bar:
        yield report


@contextmanager
def progress_bar(step: str) -> Iterator[Draw]:
    """Show a bar on stderr. Yield the function that sets its text, and its part from 0 to 1."""
    from rich import console, progress  # here: few commands run long enough, and on a terminal

    columns = progress.TextColumn(step), progress.BarColumn(), progress.TextColumn("{task.description}")
    terminal = console.Console(file=unescaped(sys.stderr))
    # If rich took over the standard streams, it would pass their control characters on.
    with progress.Progress(
        *columns, console=terminal, transient=True, redirect_stdout=False, redirect_stderr=False
    ) as bars:
        task = bars.add_task("", total=None)
        yield lambda text, part: bars.update(task, description=text, completed=part, total=None if part is None else 1)
