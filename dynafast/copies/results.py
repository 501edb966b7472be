"""What restores and imports report."""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from dynafast.errors import DynafastError


class TableOutcome(NamedTuple):
    """What became of one DynamoDB table.

    Attributes:
        name: its name in the cluster.
        counts: items by outcome: "written", "expired", "failed", "deleted" (the table has deleted them since its own
            export), "kept" (it has other values), and "removed" (the backup lacks them).
        change: "created" or "deleted", if that was done to the table itself.
        failure: why it is incomplete.
    """

    name: str
    counts: Counter[str]
    change: str | None = None
    failure: DynafastError | None = None


class RestoreResult(NamedTuple):
    """What a restore has done.

    Attributes:
        number: that of the backup.
        time: the backup has every write that was acknowledged before this time, in seconds of Unix time.
        written: how many keys and items got a value, not counting those of tables.
        deleted: how many were deleted.
        expired: how many were skipped, since their saved values have expired.
        tables: what became of each DynamoDB table.
    """

    number: int
    time: float
    written: int
    deleted: int
    expired: int
    tables: list[TableOutcome]


@dataclass(slots=True)
class ImportReport:
    """What an import of a file has done.

    Attributes:
        counts: keys by outcome, as `ClusterSink.counts` has them, and "skipped" for those without the prefix. The
            items of tables are not among them.
        failure: the first error that is not a table's.
        protected: whether keys of the cluster took precedence over an export.
        is_dry_run: whether nothing was written, so that the counts say what would be.
    """

    counts: Counter[str] = field(default_factory=Counter)
    failure: DynafastError | None = None
    protected: bool = False
    tables: list[TableOutcome] = field(default_factory=list)
    is_dry_run: bool = False

    def fail(self, error: DynafastError | None) -> None:
        """Note an error, if it is one and there was none before."""
        self.failure = self.failure or error
