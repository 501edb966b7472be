"""The output of ``dynafast demo``: progress, as a bar on a terminal and else as lines, and the tables at the end."""

import sys
from collections.abc import Mapping, Sequence
from types import TracebackType
from typing import Any, Self

import click

from dynafast.cli.output import print_table
from dynafast.demo.corpus import Corpus
from dynafast.demo.steps import Measurements, Outcome
from dynafast.system.terminal import escaped, unescaped

SHOWN_MAX = 10  # failures, and as many mismatches, that are printed one by one
QUARTERS = 4


class LineTeller:
    """Prints progress as plain lines, four for each stage: for logs and pipes."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Do nothing: plain lines need no cleaning up."""

    def say(self, text: str) -> None:
        """Print one line."""
        click.echo(f"demo: {text}")

    def start(self, label: str, total: int) -> None:
        """Begin a stage of *total* steps."""
        self._label, self._total, self._done = label, total, 0

    def advance(self) -> None:
        """Count one step, and print a line at each quarter."""
        quarter = self._done * QUARTERS // self._total
        self._done += 1
        if self._done * QUARTERS // self._total > quarter:
            self.say(f"{self._label} {self._done} of {self._total}")


class BarTeller:
    """Shows progress on a terminal, as a bar below the printed lines."""

    def __init__(self) -> None:
        from rich.console import Console  # here: a run without a terminal need not wait for the import
        from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

        self._bar = Progress(
            TextColumn("demo: {task.description}"),
            BarColumn(),
            MofNCompleteColumn(),
            console=Console(file=unescaped(sys.stdout), markup=False, highlight=False),
            transient=True,
        )

    def __enter__(self) -> Self:
        self._bar.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._bar.stop()

    def say(self, text: str) -> None:
        """Print one line above the bar."""
        self._bar.console.print(f"demo: {escaped(text)}", soft_wrap=True)

    def start(self, label: str, total: int) -> None:
        """Begin a stage of *total* steps with an empty bar."""
        for task in self._bar.task_ids:
            self._bar.remove_task(task)
        self._task = self._bar.add_task(label, total=total)

    def advance(self) -> None:
        """Move the bar by one step."""
        self._bar.advance(self._task)


def open_teller() -> LineTeller | BarTeller:
    """Return the teller that fits stdout: a bar for a terminal, else plain lines."""
    return BarTeller() if sys.stdout.isatty() else LineTeller()


def describe(corpus: Corpus) -> str:
    """Return a line that says how many files are stored, and how many were left out and why."""
    reasons = ", ".join(f"{count} {reason}" for reason, count in corpus.left_out.items())
    return (
        f"{len(corpus.items)} files, {corpus.size} bytes under {corpus.root};"
        f" left out {sum(corpus.left_out.values())}" + (f": {reasons}" if reasons else "")
    )


def show_report(
    outcome: Outcome, stages: Sequence[Measurements], members: Sequence[Mapping[str, Any]], remarks: Mapping[str, str]
) -> None:
    """Print the failures, one line each, then a table of the stages and a table of the nodes.

    Args:
        outcome: the result of the run.
        stages: the measurements.
        members: the nodes, as they describe themselves in `status`.
        remarks: name of a node -> what happened to it.
    """
    for kind, sentences in (("failed", outcome.failed), ("mismatch", outcome.mismatches)):
        for sentence in sentences[:SHOWN_MAX]:
            click.echo(f"demo: {kind}: {sentence}")
        if len(sentences) > SHOWN_MAX:
            click.echo(f"demo: {kind}: and {len(sentences) - SHOWN_MAX} more")
    rows = [
        (
            stage.name,
            len(stage.latencies),
            stage.size,
            round(len(stage.latencies) / stage.elapsed_s) if stage.elapsed_s else 0,
            *(round(1000 * stage.quantile(share), 1) for share in (0.5, 0.99, 0.999)),
        )
        for stage in stages
    ]
    click.echo("")
    print_table(("requests", "files", "bytes", "requests/s", "p50 ms", "p99 ms", "p99.9 ms"), rows)
    click.echo("")
    print_table(
        ("replicas on", "partitions", "keys", "bytes", ""),
        [
            (
                *(member[name] for name in ("name", "partitions", "keys", "bytes")),
                remarks.get(member["name"], ""),
            )
            for member in members
        ],
    )
    click.echo("")
