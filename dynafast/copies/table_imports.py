"""Imports DynamoDB tables from an export or from DynamoDB's own files. It needs the extra ``dynamodb``.

May not: touch a socket, a clock or a random source; wait.
"""

from functools import partial
from typing import NamedTuple

from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.formats.rows import name_list
from dynafast.copies.formats.s3 import TableFiles
from dynafast.copies.jobs import Job
from dynafast.copies.operations import new_context
from dynafast.copies.pipeline import Meter, OnProgress, Progress
from dynafast.copies.results import TableOutcome
from dynafast.copies.scope import Scope
from dynafast.copies.table_files import TableSource
from dynafast.copies.tables import Loader, live_definition
from dynafast.dynamodb.restore import Mode, Refused, Restore
from dynafast.dynamodb.saved import SavedTable, SavedTables
from dynafast.dynamodb.steps import Operation
from dynafast.errors import ExportFileError

__all__ = ["Choice", "load_exported", "load_files"]


class Choice(NamedTuple):
    """What the user has asked of an export's tables.

    Attributes:
        scope: which to restore, and under which names.
        as_new: whether to reset tables that exist.
        own: whether the tables come from this cluster.
        dry_run: whether only to count.
    """

    scope: Scope
    as_new: bool
    own: bool
    dry_run: bool

    @property
    def mode(self) -> Mode:
        """What to do to tables that exist."""
        if self.as_new:
            return Mode.RESET
        return Mode.COMPARE if self.own and self.scope.table is None else Mode.FILL


def load_exported(saved: SavedTables, choice: Choice, meter: Meter, doubts: Doubts) -> Job[list[TableOutcome]]:
    """Restore the chosen tables of an export."""
    scope = choice.scope
    if scope.table is not None and scope.table not in saved.tables:
        others = f"Its tables are {name_list(sorted(saved.tables))}" if saved.tables else "It has no tables"
        raise ExportFileError(f"the export has no table {scope.table!r}. {others}")
    names = {name: scope.new_table(name) for name in sorted(saved.tables) if scope.has_table(name)}
    loader = Loader((yield from new_context()), meter, doubts, dry_run=choice.dry_run)
    return (yield from loader.load_saved(saved, names, choice.mode, partial(_check, choice)))


def _check(choice: Choice, _table: SavedTable, restore: Restore) -> Operation[None]:
    if choice.scope.table is not None and not choice.as_new:
        if choice.own and (yield from restore.is_original()):
            raise Refused("it still exists. --as NEW restores it beside the live one, and --as-new resets its items")
        if restore.name != choice.scope.table and (yield from restore.is_unrelated()):
            raise Refused("it exists, and has other items. Choose another name, or add --as-new to write into it")


def load_files(
    asked: TableFiles, rate: float | None, progress: OnProgress, doubts: Doubts, *, dry_run: bool = False
) -> Job[list[TableOutcome]]:
    """Check files, and write their items to a table, which is created if it is described. A *dry_run* only counts."""
    files = TableSource(asked, (yield from live_definition(asked.name)), doubts)
    files.check(lambda count: progress(Progress("check", count, files.fraction_read())))
    meter = Meter("import", progress, rate=rate, part=files.fraction_read)
    loader = Loader((yield from new_context()), meter, doubts, dry_run=dry_run)
    load = yield from loader.begin(asked.name, files.mode, lambda restore: restore.begin(files.blueprint))
    return (yield from loader.load((load, item) for _, item in files.items()))
