"""Decides which DynamoDB tables a restore writes and deletes. It needs the extra ``dynamodb``.

May not: touch a socket, a clock or a random source; wait.
"""

from collections import Counter
from collections.abc import Callable

from dynafast.copies.backups.repository import BackupError
from dynafast.copies.formats.doubts import Doubts
from dynafast.copies.formats.rows import name_list
from dynafast.copies.jobs import Job
from dynafast.copies.operations import new_context, perform
from dynafast.copies.pipeline import Meter
from dynafast.copies.results import TableOutcome
from dynafast.copies.tables import Loader
from dynafast.dynamodb.errors import ApiError
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.restore import Mode, Refused, Restore
from dynafast.dynamodb.saved import Changes, Rows, SavedTable, SavedTables
from dynafast.dynamodb.steps import Operation
from dynafast.dynamodb.tables import catalog


class Tables:
    """The tables of the backup with a *number*. Call `check` before anything is written, and `restore` later.

    *covers* says whether the restore may write or delete the table with a name.
    """

    def __init__(self, number: int, rows: Rows, covers: Callable[[str], bool]) -> None:
        self._number, self._saved, self._covers = number, SavedTables(rows), covers
        self._names: dict[str, str] = {}  # saved name -> new name
        self._surplus: list[str] = []
        self._orphans: list[str] = []  # the backup has them as absent, whatever items it has met
        self._exact = False

    def check(
        self, only: str | None, new_name: str | None, prefix: bytes, *, overwrite: bool, exact: bool
    ) -> Job[None]:
        """Raise BackupError if the backup lacks the *only* table, or if the cluster's own tables are in the way."""
        saved = sorted(self._saved.tables)
        if only is not None and only not in saved:
            others = f"Its tables are {name_list(saved)}" if saved else "It has no tables"
            raise BackupError(f"backup {self._number} has no table {only!r}. {others}")
        covered, self._exact = list(filter(self._covers, saved)), exact
        self._orphans = [name for name in covered if only is None and self._saved.tables[name].is_orphan]
        self._names = {name: new_name or name for name in covered if name not in self._orphans}
        for old, new in self._names.items():
            yield from _check_table(self._saved.tables[old], new, overwrite=overwrite)
        records = (yield from perform(catalog.records(prefix))) if exact and only is None else {}
        for name, record in records.items():
            if record.table is not None and self._covers(name) and name not in self._names:
                if record.table["description"]["DeletionProtectionEnabled"]:
                    raise BackupError(
                        f"nothing was written, since --exact would delete the table {name!r}:"
                        " switch off its deletion protection, or use --overwrite"
                    )
                self._surplus.append(name)

    def restore(self, meter: Meter, doubts: Doubts, changes: Changes) -> Job[list[TableOutcome]]:
        """Give each table its saved definition and items, and delete the surplus tables.

        An exact restore deletes all other items. Any other deletes only those that the *changes* of increments delete.
        """
        for name in self._orphans:
            doubts.mention(f"the table {name!r} is not restored, since it did not exist throughout the backup")
        context, remedy = (yield from new_context()), "Run the restore again with --overwrite"
        loader = Loader(context, meter, doubts, remedy, exact=self._exact)
        outcomes = yield from loader.load_saved(self._saved, self._names, Mode.RESET, _check_defined, changes)
        for name in self._surplus:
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
