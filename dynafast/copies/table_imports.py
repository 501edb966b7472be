"""Imports DynamoDB tables from an export or from DynamoDB's own files. It needs the extra ``dynamodb``.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from functools import partial
from typing import NamedTuple

from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.formats.rows import name_list
from dynafast.copies.formats.s3 import TableFiles
from dynafast.copies.jobs import Job
from dynafast.copies.operations import new_context
from dynafast.copies.pipeline import Meter, OnProgress, Progress
from dynafast.copies.results import TableOutcome
from dynafast.copies.table_files import TableSource
from dynafast.copies.tables import Loader, live_definition
from dynafast.dynamodb.restore import Mode, Refused, Restore
from dynafast.dynamodb.saved import SavedTable, SavedTables
from dynafast.dynamodb.steps import Operation
from dynafast.errors import ExportFileError

__all__ = ["Choice", "count_exported", "load_exported", "load_files"]


class Choice(NamedTuple):
    """What the user has asked of an export's tables.

    Attributes:
        table: the only table to restore; None: all.
        name: its new name.
        as_new: whether to reset tables that exist.
        own: whether the export comes from this cluster.
    """

    table: str | None
    name: str | None
    as_new: bool
    own: bool

    @property
    def mode(self) -> Mode:
        """What to do to tables that exist."""
        if self.as_new:
            return Mode.RESET
        return Mode.COMPARE if self.own and self.table is None else Mode.FILL


def load_exported(saved: SavedTables, choice: Choice, meter: Meter, doubts: Doubts) -> Job[list[TableOutcome]]:
    """Restore the chosen tables of an export."""
    names = _chosen_names(saved, choice)
    loader = Loader((yield from new_context()), meter, doubts)
    return (yield from loader.load_saved(saved, names, choice.mode, partial(_check, choice)))


def count_exported(saved: SavedTables, choice: Choice) -> list[TableOutcome]:
    """Return how many items `load_exported` would write at most, without asking the cluster."""
    names = _chosen_names(saved, choice)
    counts = Counter(item.table for item in saved.items(names))
    outcome = "left" if choice.mode is Mode.COMPARE else "written"
    return [
        TableOutcome(new, Counter({outcome: counts[old]}), failure=_problem_of(old, saved.tables[old]))
        for old, new in names.items()
    ]


def _problem_of(name: str, table: SavedTable) -> ExportFileError | None:
    return None if table.problem is None else ExportFileError(f"table {name}: {table.problem}")


def _chosen_names(saved: SavedTables, choice: Choice) -> dict[str, str]:
    """Return the name in the cluster of each chosen table, by its saved name."""
    if choice.table is not None and choice.table not in saved.tables:
        others = f"Its tables are {name_list(sorted(saved.tables))}" if saved.tables else "It has no tables"
        raise ExportFileError(f"the export has no table {choice.table!r}. {others}")
    return {name: choice.name or name for name in sorted(saved.tables) if choice.table in (None, name)}


def _check(choice: Choice, _table: SavedTable, restore: Restore) -> Operation[None]:
    if choice.table is not None and not choice.as_new:
        if choice.own and (yield from restore.is_original()):
            raise Refused("it still exists. --as NEW restores it beside the live one, and --as-new resets its items")
        if restore.name != choice.table and (yield from restore.is_unrelated()):
            raise Refused("it exists, and has other items. Choose another name, or add --as-new to write into it")


def load_files(
    asked: TableFiles, rate: float | None, progress: OnProgress, doubts: Doubts, *, dry_run: bool = False
) -> Job[list[TableOutcome]]:
    """Check files. Unless it is a *dry_run*, write their items to a table, which is created if it is described."""
    files = TableSource(asked, (yield from live_definition(asked.name)), doubts)
    total = files.check(lambda count: progress(Progress("check", count, files.fraction_read())))
    if dry_run:
        return [TableOutcome(asked.name, Counter(written=total))]
    loader = Loader((yield from new_context()), Meter("import", progress, rate=rate, part=files.fraction_read), doubts)
    load = yield from loader.begin(asked.name, files.mode, lambda restore: restore.begin(files.blueprint))
    return (yield from loader.load((load, item) for _, item in files.items()))
