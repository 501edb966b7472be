"""Decides which DynamoDB tables a restore writes and deletes. It needs the extra ``dynamodb``.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter

from dynafast.copies.backups.repository import BackupError
from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.formats.rows import name_list
from dynafast.copies.jobs import Job
from dynafast.copies.operations import new_context, perform
from dynafast.copies.pipeline import Meter
from dynafast.copies.results import TableOutcome
from dynafast.copies.scope import Scope
from dynafast.copies.tables import Loader
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.restore import Mode, Refused, Restore
from dynafast.dynamodb.saved import Changes, Rows, SavedTable, SavedTables
from dynafast.dynamodb.steps import Operation
from dynafast.dynamodb.tables import catalog


class Tables:
    """The tables of the backup with a *number*. Call `check` before anything is written, and `restore` later.

    The restore writes the tables in its *scope*, and with *exact* deletes those that are there in their place.
    """

    def __init__(self, number: int, rows: Rows, scope: Scope, *, exact: bool) -> None:
        self._number = number
        self._saved = SavedTables(rows)
        self._scope = scope
        self._exact = exact
        self._names: dict[str, str] = {}  # saved name -> new name
        self._surplus: list[str] = []
        self._orphans: list[str] = []  # the backup has them as absent, whatever items it has met

    def check(self, *, overwrite: bool) -> Job[None]:
        """Raise BackupError if the backup lacks the only table in scope, or if the cluster's own are in the way."""
        saved, only = sorted(self._saved.tables), self._scope.table
        if only is not None and only not in saved:
            others = f"Its tables are {name_list(saved)}" if saved else "It has no tables"
            raise BackupError(f"backup {self._number} has no table {only!r}. {others}")
        covered = list(filter(self._scope.has_table, saved))
        self._orphans = [name for name in covered if only is None and self._saved.tables[name].is_orphan]
        self._names = {name: self._scope.new_table(name) for name in covered if name not in self._orphans}
        for old, new in self._names.items():
            yield from _check_table(self._saved.tables[old], new, overwrite=overwrite)
        target = self._scope.in_target()
        records = (yield from perform(catalog.records(target.prefix))) if self._exact and only is None else {}
        for name, record in records.items():
            if record.table is not None and target.has_table(name) and name not in self._names.values():
                if record.table["description"]["DeletionProtectionEnabled"]:
                    raise BackupError(
                        f"nothing was written, since --exact would delete the table {name!r}:"
                        " switch off its deletion protection, or use --overwrite"
                    )
                self._surplus.append(name)

    def restore(self, meter: Meter, doubts: Doubts, changes: Changes, *, dry_run: bool) -> Job[list[TableOutcome]]:
        """Give each table its saved definition and items, and delete the surplus tables.

        An exact restore deletes all other items. Any other deletes only those that the *changes* of increments delete.
        """
        for name in self._orphans:
            doubts.mention(f"the table {name!r} is not restored, since it did not exist throughout the backup")
        context, remedy = (yield from new_context()), "Run the restore again with --overwrite"
        loader = Loader(context, meter, doubts, remedy, exact=self._exact, dry_run=dry_run)
        outcomes = yield from loader.load_saved(self._saved, self._names, Mode.RESET, _check_defined, changes)
        for name in () if dry_run else self._surplus:
            try:
                yield from perform(tables.delete_table(context, {"TableName": name}))
            except ApiError as error:
                raise BackupError(f"the table {name!r} cannot be deleted: {error}") from error
        return outcomes + [TableOutcome(name, Counter(), "deleted") for name in self._surplus]


def _check_table(saved: SavedTable, name: str, *, overwrite: bool) -> Job[None]:
    context, record = (yield from new_context()), (yield from perform(catalog.read(name)))
    if record.table is not None and not overwrite:
        raise BackupError(
            f"the table {name!r} exists, so nothing was written. --as NEW restores beside it."
            " --overwrite replaces the items that the backup has, or finishes an interrupted restore"
        )
    try:
        if saved.blueprint is not None:
            Restore(context, name, Mode.RESET).define(record, saved.blueprint)  # on a copy that is not stored
    except ApiError as error:
        raise BackupError(f"nothing was written, since the table {name!r} is in the way: {error}") from error


def _check_defined(table: SavedTable, _restore: Restore) -> Operation[None]:
    if table.blueprint is None:
        raise Refused("the backup lacks its definition, as when it is created or deleted during a backup")
    yield from ()
