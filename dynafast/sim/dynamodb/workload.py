"""The tables and reads of simulated users, as operations that report to the history, and the audit after a run."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Any, NamedTuple
from unittest.mock import patch

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import ResourceNotFound, Throttling, ValidationError
from dynafast.dynamodb.items import locks, queries, storage, transactions
from dynafast.dynamodb.requests import pages, rules, tables
from dynafast.dynamodb.requests.table_rules import Json
from dynafast.dynamodb.steps import Context, InTurn, Operation, ReadRange, Step, Together, Write, interpret
from dynafast.dynamodb.tables import catalog, definitions
from dynafast.dynamodb.tables.schema import Sized, Space, Table
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.dynamodb.history import COLORS, DOOMED, ITEMS, WRITES_PER_COLOR, Group, Values, exists, is_gone

TABLE = "simulated"
SHARDS = 2
INDEX, LATE_INDEX = "first", "late"  # on the same attribute; the second one is added and deleted while users write
LIFETIME_S = 86_400  # of items, by their TTL attribute: longer than any run

Request = Callable[[Context], Operation[object]]  # calling it again is a resend


def few_shards() -> AbstractContextManager[object]:
    """Give the tables that are created in a ``with`` block few shards, which makes scans and sweeps short."""
    return patch.object(definitions, "SHARDS", SHARDS)


def _color(value: str) -> int | None:
    """Return the index key of an item. Every second write changes it."""
    return value.count(",") // WRITES_PER_COLOR % len(COLORS) if value else None


def value_of(item: Sized | None) -> str:
    """Return the value of an item, as the history has it."""
    return "" if item is None else str(item.attributes["value"]["S"])


def key_of(group: Group, item: int) -> Item:
    """Return the primary key of an item."""
    return {"group": {"S": group.name}, "item": {"N": str(item)}}


def _index(name: str) -> Json:
    key = [{"AttributeName": "color", "KeyType": "HASH"}]
    return {"IndexName": name, "KeySchema": key, "Projection": {"ProjectionType": "ALL"}}


def _attributes(**types: str) -> list[Json]:
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def loaded(context: Context, name: str = TABLE, find: Callable[..., Operation[Any]] = catalog.load) -> Operation[Table]:
    """Return the definition of a table that must exist."""
    table: Table | None = yield from find(context, name)
    if table is None:
        raise ViolationError("table-exists", "the table is gone")
    return table


def table_of(group: Group, context: Context, index: str | None = None) -> Operation[Table]:
    """Return the table of a group, as the first step of a request does. *index*: the one that it reads."""
    return rules.find_table(context, group.table, index)


def elsewhere(context: Context) -> Context:
    """Return the context of another gateway, which has cached nothing."""
    return replace(context, tables={}, renewals={})


def definition(name: str) -> Json:
    """Return a CreateTable request."""
    return {
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": _attributes(group="S", item="N", color="S"),
        "KeySchema": [{"AttributeName": "group", "KeyType": "HASH"}, {"AttributeName": "item", "KeyType": "RANGE"}],
        "GlobalSecondaryIndexes": [_index(INDEX)],
    }


def create_table(context: Context) -> Operation[None]:
    """Create the table of the groups that are not volatile, with TTL."""
    yield from tables.create_table(context, definition(TABLE))
    yield from catalog.update(context, TABLE, lambda record: (record.table or {}).update(shards=SHARDS, ttl="until"))


def set_index(table: Table, index: str, context: Context, *, wanted: bool) -> Operation[None]:
    """Add an index to a table, or delete it, unless that has been done."""
    if (index in table.indexes) != wanted:
        updates = [{"Create": _index(index)} if wanted else {"Delete": {"IndexName": index}}]
        request = {"AttributeDefinitions": _attributes(color="S"), "GlobalSecondaryIndexUpdates": updates}
        yield from tables.update_table(context, {"TableName": table.name, **request})


def _set_late_index(context: Context, *, wanted: bool) -> Operation[None]:
    yield from set_index((yield from loaded(context, find=catalog.find)), LATE_INDEX, context, wanted=wanted)


add_index: Request = partial(_set_late_index, wanted=True)
delete_index: Request = partial(_set_late_index, wanted=False)


def read_active_indexes(context: Context, name: str = TABLE) -> Operation[None]:
    """Scan each index that another gateway reports as ready. Nobody may delete one meanwhile."""
    described = yield from tables.describe_table(elsewhere(context), {"TableName": name})
    for index in described["Table"]["GlobalSecondaryIndexes"]:
        if index["IndexStatus"] == "ACTIVE":
            try:
                yield from pages.scan(context, {"TableName": name, "IndexName": index["IndexName"]})
            except ValidationError as error:
                raise ViolationError("active-is-readable", error.message) from error


def _read[T](
    group: Group, context: Context, read: Callable[[Table], Operation[T]], index: str | None = None
) -> Operation[T | None]:
    """Read from the table of a group. If it is not found, report that, and return None."""
    began = group.now()
    try:
        return (yield from read((yield from table_of(group, context, index))))
    except ResourceNotFound:
        group.observed(began, "no table", is_gone)
        return None


def _by_item(page: queries.ItemPage) -> dict[int, str]:
    found = {int(item.attributes["item"]["N"]): value_of(item) for item in page.items}
    if len(found) < len(page.items):
        raise ViolationError("listed-once", f"a page has an item twice: {page.items}")
    return found


def describe(group: Group, context: Context) -> Operation[None]:
    """DescribeTable."""
    began = group.now()
    try:
        yield from tables.describe_table(context, {"TableName": group.table})
    except ResourceNotFound:
        group.observed(began, "not described", is_gone)
    else:
        group.observed(began, "described", exists)


def list_tables(group: Group, context: Context) -> Operation[None]:
    """ListTables, from just before the table of a group."""
    began = group.now()
    names = (yield from tables.list_tables(context, {"ExclusiveStartTableName": group.table[:-1]}))["TableNames"]
    group.observed(began, f"listed: {group.table in names}", exists if group.table in names else is_gone)


def get(group: Group, item: int, context: Context) -> Operation[None]:
    """GetItem."""

    def read(table: Table) -> Operation[dict[int, str]]:
        return {item: value_of((yield from storage.get(context, table, key_of(group, item))))}

    began = group.now()
    if found := (yield from _read(group, context, read)):
        group.found(began, "get", found)


def get_together(group: Group, items: list[int], context: Context) -> Operation[None]:
    """TransactGetItems."""
    began, keys = group.now(), [key_of(group, item) for item in items]
    if read := (yield from _read(group, context, lambda table: transactions.read(context, [(table, k) for k in keys]))):
        found = dict(zip(items, map(value_of, read), strict=True))
        group.found(began, "get together", found)


def query(group: Group, context: Context) -> Operation[dict[int, str]]:
    """Query the table. Each item is a read of its own."""
    began = group.now()
    page = yield from _read(group, context, lambda table: queries.query(context, table, None, {"S": group.name}, None))
    if page is None:
        return {}
    found = _by_item(page)
    for item in ITEMS:
        group.found(began, "query", {item: found.get(item, "")})
    return found


def _colored(group: Group, color: int, index: str, context: Context, table: Table) -> Operation[dict[int, str]]:
    if index not in table.indexes or table.indexes[index].backfilling:
        raise ValidationError("the index is not ready")
    partition = {"S": f"{group.name}/{color}"}
    return _by_item((yield from queries.query(context, table, table.indexes[index], partition, None)))


def query_index(group: Group, color: int, context: Context, index: str = INDEX) -> Operation[None]:
    """Query an index. An item may be missing only if it has had another index key meanwhile."""

    def holds(item: int, value: str | None, values: Values) -> bool:
        return exists(values) and value == (values[item] if _color(values[item]) == color else None)

    began = group.now()
    found = yield from _read(group, context, partial(_colored, group, color, index, context), index)
    if found is not None:
        group.note_shown(found.values())
        for item in ITEMS:
            group.observed(began, f"color {color} has {item}: {found.get(item)}", partial(holds, item, found.get(item)))


def scan_index(context: Context) -> Operation[None]:
    """Scan the first index of a table that has one group."""
    table = yield from loaded(context, find=catalog.find)
    _by_item((yield from queries.scan(context, table, table.indexes[INDEX])))


def clean_within_writes(context: Context) -> Operation[None]:
    """Query an index, and then sweep. Both delete entries, so each happens while the creation of an item is stalled."""
    table = yield from loaded(context)

    def query_stalled(context: Context) -> Operation[object]:
        return queries.query(context, table, table.indexes[INDEX], {"S": "none"}, None)

    for number, cleaning in enumerate((query_stalled, janitor.sweep)):
        yield from _create_around(context, table, number, cleaning)


def _create_around(context: Context, table: Table, number: int, request: Request) -> Operation[None]:
    """Create an item. Another gateway performs a request between its index entries and the item itself."""
    item = Sized({"group": {"S": "stalled"}, "item": {"N": str(number)}, "color": {"S": "none"}}, 1)
    address = table.address(item.attributes)
    pending = [request]

    def stall(step: Step) -> Operation[Any]:
        if isinstance(step, InTurn):
            step = InTurn(step.address, interpret(step.operation, stall))
        elif isinstance(step, Together):
            step = Together([interpret(operation, stall) for operation in step.operations])
        elif isinstance(step, Write) and step.address == address and step.version and pending:
            yield from pending.pop()(elsewhere(context))
        return (yield step)

    put = partial(storage.change, context, table, item.attributes, lambda _: (item, {}))
    try:
        yield from interpret(put(), stall)
    except Throttling:  # it has no time left to try again, so the SDK resends it
        yield from put()


def stored(space: Space) -> Operation[list[bytes]]:
    """Return all values in a space."""
    values = []
    for shard in range(space.shards):
        step = ReadRange(space.key(shard), b"", None, queries.ROWS_MAX_COUNT)
        while True:
            rows, step.cursor = yield step
            values += [value for _, value, _ in rows]
            if step.cursor is None:
                break
    return values


class Made(NamedTuple):
    """A change of an item that the request *id* is known to have made: it deleted the value *deleted*, or appended."""

    group: str
    item: int
    id: str
    deleted: str | None
    began: int
    ended: int

    def matches(self, old: str, new: str) -> bool:
        """Whether it is the change between two values."""
        return f",{new}".endswith(f",{self.id},") if self.deleted is None else (old, new) == (self.deleted, "")


class Workload:
    """The groups of one run, which begins at the Unix time *now*.

    Attributes:
        unchecked: the groups whose history was too tangled for the audit.
    """

    def __init__(self, now: float) -> None:
        self.groups: list[Group] = []
        self.acknowledged: set[str] = set()
        self.made: list[Made] = []
        self.unchecked: list[str] = []
        self._until = {"N": str(int(now) + LIFETIME_S)}
        self._ticks = count()

    def now(self) -> int:
        """Return the time of the histories."""
        return next(self._ticks)

    def new_group(self, *, deleting: bool, volatile: bool = False) -> Group:
        """Begin to use other items."""
        name = f"g{len(self.groups)}"
        table = f"volatile-{name}" if volatile else TABLE
        self.groups.append(Group(name, self._ticks, table, deleting=deleting, volatile=volatile))
        return self.groups[-1]

    def item(self, group: Group, item: int, value: str) -> Sized | None:
        """Return the item that has a value."""
        attributes: Item = {"value": {"S": value}, "color": {"S": f"{group.name}/{_color(value)}"}}
        return Sized({**key_of(group, item), **attributes, "until": self._until}, len(value)) if value else None

    def audit(self, context: Context, sweep: Request = janitor.sweep) -> Operation[None]:
        """Once users have stopped: check the histories and the indexes, and that the janitor leaves nothing behind."""
        yield from janitor.rewrite(context)
        yield from janitor.purge(context)
        context.tables.clear()
        table = yield from loaded(context, find=catalog.find)
        for group in self.groups:
            found = yield from query(group, context)
            for color in COLORS:
                yield from query_index(group, color, context)
                if LATE_INDEX in table.indexes and not group.volatile:
                    self._check_backfill(found, color, (yield from _colored(group, color, LATE_INDEX, context, table)))
            group.observed(group.now(), "the end", lambda values: values[-1] != DOOMED)
            if not group.check():
                self.unchecked.append(f"group {group.name}, {len(group.events)} requests")
        yield from sweep(context)
        held = [envelope.decode(value) for value in (yield from stored(table.space))]
        registers = [locks.Register.decode(value) for value in (yield from stored(table.registers))]
        if any(isinstance(one, envelope.Lock) for one in held) or any(register.locked for register in registers):
            raise ViolationError("swept", "a lock or an unfinished transaction is left")
        items = sum(isinstance(one, envelope.State) and one.item is not None for one in held)
        for index in table.indexes.values():
            if (entries := len((yield from stored(index.space)))) != items:
                raise ViolationError("swept", f"index {index.name} has {entries} entries for {items} items")

    def _check_backfill(self, values: dict[int, str], color: int, indexed: dict[int, str]) -> None:
        """An item that only an unacknowledged request has written may be missing until the next sweep."""
        for item, value in values.items():
            if _color(value) == color and item not in indexed and self.acknowledged & set(value.split(",")):
                raise ViolationError("backfilled", f"the new index lacks the item with the value {value}")
