"""What ``dynafast import`` has done with the keys and tables of a file, and how it says so."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

import click

from dynafast import DynafastError
from dynafast.cli.output import JSON, count_text, print_json, print_text, warn


class TableOutcome(NamedTuple):
    """What became of one table: its items, counted as keys are, a line for people, and why it is incomplete."""

    name: str
    counts: dict[str, int]
    summary: str
    failure: DynafastError | None


@dataclass(slots=True)
class Report:
    """The outcome of an import.

    Attributes:
        counts: the keys and items, those of tables too.
        failure: the first error.
        protected: whether keys of the cluster took precedence over the file.
    """

    counts: dict[str, int] = field(default_factory=lambda: dict.fromkeys(("written", "left", "deleted", "failed"), 0))
    failure: DynafastError | None = None
    protected: bool = False
    tables: list[TableOutcome] = field(default_factory=list)

    def fail(self, error: DynafastError) -> None:
        """Note an error, unless there was one before."""
        self.failure = self.failure or error

    def count(self, outcome: str | DynafastError) -> None:
        """Count one key."""
        if isinstance(outcome, DynafastError):
            self.fail(outcome)
            outcome = "failed"
        self.counts[outcome] += 1

    def add_tables(self, tables: Iterable[TableOutcome]) -> None:
        """Count the items of tables. Each failure is printed: the first error in the end, and others at once."""
        for table in tables:
            self.tables.append(table)
            self.counts = {outcome: count + table.counts[outcome] for outcome, count in self.counts.items()}
            if table.failure is not None and self.failure is not None:
                warn(str(table.failure))
            self.failure = self.failure or table.failure

    def finish(self, *, as_json: bool, only_tables: bool) -> None:
        """Print the outcome. Raises the first error."""
        if as_json:
            tables = {one.name: {**one.counts, "error": one.failure and str(one.failure)} for one in self.tables}
            error = None if self.failure is None else str(self.failure)
            print_json({**self.counts, **({"tables": tables} if tables else {}), "error": error})
            click.get_current_context().meta[JSON] = False  # the error has been printed: there is one object
        else:
            lines = [table.summary for table in self.tables]
            for line in lines if only_tables and lines else [self._summary(), *lines]:
                print_text(line)
        if self.failure is not None:
            raise self.failure

    def _summary(self) -> str:
        counts = self.counts
        text = f"{count_text(counts['written'], 'key')} written"
        if counts["left"]:
            text += f", {counts['left']:,} left alone: they have expired"
            text += ", exist in the cluster, or were deleted there" if self.protected else ""
        if counts["deleted"]:
            text += f", {counts['deleted']:,} not brought back: they were deleted since the export"
        if counts["failed"]:
            text += f", {counts['failed']:,} failed"
        if self.protected and (counts["left"] or counts["deleted"]):
            text += ". --as-new brings back the exported state"
        return text
