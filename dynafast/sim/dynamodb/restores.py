"""A simulated operator, who exports tables while users write, loses or changes them, and restores them."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from dynafast.dynamodb.background import janitor, passes
from dynafast.dynamodb.background.passes import Rows
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import ResourceInUse, ResourceNotFound
from dynafast.dynamodb.items import queries, storage
from dynafast.dynamodb.requests import tables
from dynafast.dynamodb.restore import Mode, Restore
from dynafast.dynamodb.saved import SavedTables
from dynafast.dynamodb.steps import Address, Context, Operation, Pause, Read, together
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Space, Table
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb import workload
from dynafast.sim.dynamodb.history import ITEMS, Group
from dynafast.sim.dynamodb.workload import Request, Workload
from dynafast.sim.run import Simulation

COPY = "restored"
EXTRA: Item = {"group": {"S": "extra"}, "item": {"N": "0"}, "color": {"S": "none"}}  # in no export
GROUPS_COUNT = 2  # that an export includes, so that a restore has a chance between two faults


def _rows(context: Context, space: Space) -> Operation[list[tuple[Address, bytes]]]:
    found: list[tuple[Address, bytes]] = []

    def keep(rows: Rows) -> Operation[None]:
        found.extend((address, value) for address, value, _ in rows)
        yield from ()

    yield from passes.run(context, space, keep)
    return found


class Backup:
    """An export of one table. Its methods are requests, which may be repeated until they succeed.

    Attributes:
        rows: what is stored for the table, but for its index entries.
        items: what a restore must bring back, by name.
    """

    def __init__(self, table: str) -> None:
        self.rows: list[tuple[Address, bytes]] = []
        self.items: dict[bytes, Sized] = {}
        self._table = table

    def export(self, groups: list[Group], context: Context) -> Operation[None]:
        """Read the table in no particular order. With *groups*, keep only their items, and report each as a read."""
        began = [group.now() for group in groups]
        record, _ = yield Read(address := Address(catalog.KEY, self._table.encode()))
        table, rows = Table(catalog.decode(record).table or {}), [(address, record)]
        for space in context.random.sample([table.space, table.registers], 2):
            rows += yield from _rows(context, space)
        names = {table.key.name_of(workload.key_of(group, item)) for group in groups for item in ITEMS}
        self.rows = [row for row in rows if not groups or row[0].name in names or b"/items/" not in row[0].key]
        self._saved = saved = SavedTables(lambda: self.rows)
        self.items = {one.name: item for one in saved.items([self._table]) if (item := saved.item(one, table))}
        self._indexes = set(table.indexes)
        for group, time in zip(groups, began, strict=True):
            for number in ITEMS:
                value = workload.value_of(self.items.get(table.key.name_of(workload.key_of(group, number))))
                group.found(time, "export", {number: value})

    def restore(self, mode: Mode, context: Context) -> Operation[None]:
        """Restore the table as `COPY`, in two batches."""
        saved, items = self._saved.tables[self._table], list(self.items.values())
        restore = Restore(context, COPY, mode, saved.prefix)
        yield from restore.begin(saved.blueprint)
        yield from restore.add(items[::2])
        yield from restore.add(items[1::2])
        yield from restore.finish()

    def check(self, context: Context, *, reset: bool = True) -> Operation[None]:
        """Check that `COPY` has the items and no lock, that its indexes equal it, and with *reset* that it has all."""
        table = yield from catalog.load(context, COPY)
        if table is None:
            raise ViolationError("restored", "the table is missing")
        found = yield from _scan(context, table, None)
        if lacking := [item for name, item in self.items.items() if found.get(name) != item.attributes]:
            raise ViolationError("restored", f"the table lacks {[item.attributes for item in lacking]}")
        if any(value.startswith(envelope.LOCK) for _, value in (yield from _rows(context, table.space))):
            raise ViolationError("restored", "a lock is left")
        if reset and set(table.indexes) != self._indexes:
            raise ViolationError("restored", f"the table has the indexes {list(table.indexes)}")
        for name, index in table.indexes.items():
            if index.backfilling or (yield from _scan(context, table, name)) != found:
                raise ViolationError("restored", f"index {name} differs from its table, or is not ready")


def _scan(context: Context, table: Table, index: str | None) -> Operation[dict[bytes, Item]]:
    page = yield from queries.scan(context, table, table.indexes.get(index or ""))
    return {table.key.name_of(item.attributes): item.attributes for item in page.items}


def drop(context: Context) -> Operation[None]:
    """Delete `COPY`, if it exists."""
    with suppress(ResourceNotFound):
        yield from tables.delete_table(context, {"TableName": COPY})


def create(context: Context) -> Operation[None]:
    """Create `COPY` as an application would, unless it exists."""
    with suppress(ResourceInUse):
        yield from tables.create_table(context, workload.definition(COPY))


def put_extra(context: Context) -> Operation[None]:
    """Write an item into `COPY` that no restore writes."""
    yield from storage.change(
        context, (yield from workload.loaded(context, COPY)), EXTRA, lambda _: (Sized(EXTRA, 1), {})
    )


def set_index(name: str, context: Context, *, wanted: bool) -> Operation[None]:
    """Add an index to `COPY`, or delete it, unless that has been done."""
    yield from workload.set_index((yield from workload.loaded(context, COPY)), name, context, wanted=wanted)


def await_backfill(context: Context) -> Operation[None]:
    """Keep using `COPY` while another gateway fills its new index, and then read that index at once."""
    is_filling = True

    def fill() -> Operation[None]:
        nonlocal is_filling
        try:
            yield from janitor.rewrite(workload.elsewhere(context))
        finally:
            is_filling = False
        yield from workload.read_active_indexes(context, COPY)

    def use() -> Operation[None]:
        while is_filling:
            yield from catalog.find(context, COPY)
            yield Pause(catalog.LEASE_S / 2)

    yield from together([fill(), use()])


add_late_index = partial(set_index, workload.LATE_INDEX, wanted=True)
delete_first_index = partial(set_index, workload.INDEX, wanted=False)
MISHAPS: list[list[Request]] = [
    [drop],
    [drop, janitor.purge],
    [drop, create, put_extra],
    [delete_first_index, put_extra],
    [add_late_index, put_extra, await_backfill],
]


def rounds(sim: Simulation, load: Workload) -> Iterator[Request]:
    """Yield the operator's requests: rounds of export, mishap and restore, for as long as the users work."""
    random = sim.world.random("operator")
    while sim.may_continue():
        first, second = Backup(workload.TABLE), Backup(COPY)
        yield drop
        groups = [group for group in load.groups if not group.volatile][-GROUPS_COUNT:]
        yield from (partial(first.export, groups), partial(first.restore, Mode.FILL), first.check)
        yield partial(second.export, [])
        yield from random.choice(MISHAPS)
        yield from (partial(second.restore, Mode.RESET), second.check, janitor.purge, second.check)
