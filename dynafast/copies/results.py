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
            export), "kept" (it has other values), and "removed" (the backup lacks them). A dry run also tells how many
            of the written ones would be "added" and "changed".
        change: "created" or "deleted", if that was done to the table itself.
        failure: why it is incomplete.
    """

    name: str
    counts: Counter[str]
    change: str | None = None
    failure: DynafastError | None = None


class PrefixChanges(NamedTuple):
    """What a restore would do to the keys and items with one prefix.

    Attributes:
        prefix: their names up to the next ``/`` or ``:`` after the restore's prefix, or a whole name that has neither.
            None stands for all others, once there are 100 such prefixes or 20 such names.
        added: how many have no value, and would get one.
        changed: how many would get other values, or another expiry.
        deleted: how many would lose their values.
    """

    prefix: bytes | None
    added: int
    changed: int
    deleted: int


class RestoreResult(NamedTuple):
    """What a restore has done, or what a dry run would do.

    Attributes:
        number: that of the backup.
        time: the backup has every write that was acknowledged before this time, in seconds of Unix time.
        written: how many keys and items got a value, not counting those of tables.
        deleted: how many were deleted.
        expired: how many were skipped, since their saved values have expired.
        tables: what became of each DynamoDB table.
        changes: of a dry run, the keys and items that would differ afterwards, not counting those of tables.
    """

    number: int
    time: float
    written: int
    deleted: int
    expired: int
    tables: list[TableOutcome]
    changes: tuple[PrefixChanges, ...] = ()


@dataclass(slots=True)
class ImportReport:
    """What an import of a file has done.

    Attributes:
        counts: keys by outcome, as `ClusterSink.counts` has them, and "skipped" for those that are not chosen. The
            items of tables are not among them.
        failure: the first error that is not a table's.
        is_dry_run: whether nothing was written, so that the counts say what would be.
        changes: see `RestoreResult`.
    """

    counts: Counter[str] = field(default_factory=Counter)
    failure: DynafastError | None = None
    tables: list[TableOutcome] = field(default_factory=list)
    is_dry_run: bool = False
    changes: tuple[PrefixChanges, ...] = ()

    def fail(self, error: DynafastError | None) -> None:
        """Note an error, if it is one and there was none before."""
        self.failure = self.failure or error
