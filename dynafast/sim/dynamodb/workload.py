"""The requests of simulated users, as operations that report to the history, and the audit at the end of a run."""

from collections.abc import Callable
from functools import partial
from itertools import count

from dynafast.dynamodb import catalog, envelope, janitor, locks, queries, storage, tables, transactions
from dynafast.dynamodb.errors import ConditionalCheckFailed, ServiceUnavailable, TransactionCanceled
from dynafast.dynamodb.schema import Sized, Space, Table
from dynafast.dynamodb.steps import Context, Operation, ReadRange
from dynafast.dynamodb.table_rules import Json
from dynafast.dynamodb.values import Item
from dynafast.sim.dynamodb.history import ITEMS, Event, Group, Values
from dynafast.sim.history import ViolationError

TABLE = "simulated"
SHARDS = 2
INDEX, LATE_INDEX = "first", "late"  # on the same attribute; the second one is added while users write
COLORS = range(2)

Request = Callable[[Context], Operation[object]]  # calling it again is a resend
Actions = dict[int, str]  # by item: "append"; "toggle" creates or deletes; "require" is the condition that it exists


def _after(action: str, old: str, id: str) -> str | None:
    if action == "require":
        return old or None
    return "" if action == "toggle" and old else f"{old}{id},"


def _color(value: str) -> int | None:
    """Return the index key of an item. Every second write changes it."""
    return value.count(",") // 2 % len(COLORS) if value else None


def _value(item: Sized | None) -> str:
    return "" if item is None else str(item.attributes["value"]["S"])


def _key(group: Group, item: int) -> Item:
    return {"group": {"S": group.name}, "item": {"N": str(item)}}


def _index(name: str) -> Json:
    key = [{"AttributeName": "color", "KeyType": "HASH"}]
    return {"IndexName": name, "KeySchema": key, "Projection": {"ProjectionType": "ALL"}}


def _attributes(**types: str) -> list[Json]:
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


def _table(context: Context) -> Operation[Table]:
    table = yield from catalog.find(context, TABLE)
    if table is None:
        raise ViolationError("table-exists", "the table is gone")
    return table


def create_table(context: Context) -> Operation[None]:
    """Create the table, with few shards."""
    request = {
        "TableName": TABLE,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": _attributes(group="S", item="N", color="S"),
        "KeySchema": [{"AttributeName": "group", "KeyType": "HASH"}, {"AttributeName": "item", "KeyType": "RANGE"}],
        "GlobalSecondaryIndexes": [_index(INDEX)],
    }
    yield from tables.create_table(context, request)
    yield from catalog.update(context, TABLE, lambda record: (record.table or {}).update(shards=SHARDS))


def add_index(context: Context) -> Operation[None]:
    """Add the second index, unless the table has it."""
    if LATE_INDEX not in (yield from _table(context)).indexes:
        updates = [{"Create": _index(LATE_INDEX)}]
        request = {"AttributeDefinitions": _attributes(color="S"), "GlobalSecondaryIndexUpdates": updates}
        yield from tables.update_table(context, {"TableName": TABLE, **request})


class Write:
    """A write of one item, or a transaction on several. Calling it sends it."""

    def __init__(self, workload: "Workload", group: Group, actions: Actions) -> None:
        self.resendable = len(actions) > 1 or not group.deleting
        self._workload, self._group, self._actions = workload, group, actions
        self._id = str(group.now())
        self._event: Event | None = None
        self._sent = 0
        self._old: dict[int, str] = {}  # what the response says that the items had before

    def _effect(self, values: Values) -> Values | None:
        new = [
            _after(self._actions[item], old, self._id) if item in self._actions else old
            for item, old in enumerate(values)
        ]
        if None in new or any(values[item] != old for item, old in self._old.items()):
            return None
        return tuple(map(str, new))

    def _decide(self, item: int, old: Sized | None) -> Sized | None:
        value = _after(self._actions[item], _value(old), self._id)
        if value is None:
            raise ConditionalCheckFailed
        color = {"S": f"{self._group.name}/{_color(value)}"}
        return Sized({**_key(self._group, item), "value": {"S": value}, "color": color}, len(value)) if value else None

    def __call__(self, context: Context) -> Operation[None]:
        """Send the request, and report its outcome."""
        event = self._event = self._event or self._group.begin(f"write {self._id} {self._actions}", self._effect)
        self._sent += 1
        began, context.request_id = self._group.now(), self._id
        try:
            self._old = yield from self._send(context, (yield from _table(context)))
        except TransactionCanceled as error:
            for item, reason in zip(self._actions, error.fields["CancellationReasons"], strict=True):
                if reason["Code"] == "ConditionalCheckFailed":
                    self._group.observed(began, f"{item} is absent", partial(_has, {item: ""}))
            if self._sent == 1:  # an earlier copy may still commit
                self._group.events.remove(event)
            return
        event.kind += f" after {self._old}"
        event.ended_ns = min(event.ended_ns, self._group.now())
        self._workload.acknowledged.add(self._id)

    def _send(self, context: Context, table: Table) -> Operation[dict[int, str]]:
        actions = [
            transactions.Action(table, _key(self._group, item), partial(self._decide, item)) for item in self._actions
        ]
        if len(actions) > 1:
            outcome = yield from transactions.write(context, actions, token=self._id, fingerprint=b"")
            return {item: _value(old) for item, (old, _) in zip(self._actions, outcome or (), strict=False)}
        _, key, decide = actions[0]
        response = yield from storage.change(context, table, key, lambda old: (decide(old), {"old": _value(old)}))
        return dict.fromkeys(self._actions, str(response["old"]))


def _has(found: dict[int, str], values: Values) -> bool:
    return all(values[item] == value for item, value in found.items())


def _by_item(page: queries.Page) -> dict[int, str]:
    found = {int(item.attributes["item"]["N"]): _value(item) for item in page.items}
    if len(found) < len(page.items):
        raise ViolationError("listed-once", f"a page has an item twice: {page.items}")
    return found


def get(group: Group, item: int, context: Context) -> Operation[None]:
    """GetItem."""
    began = group.now()
    found = {item: _value((yield from storage.get(context, (yield from _table(context)), _key(group, item))))}
    group.observed(began, f"get {found}", partial(_has, found))


def get_together(group: Group, items: list[int], context: Context) -> Operation[None]:
    """TransactGetItems."""
    began, table = group.now(), (yield from _table(context))
    read = yield from transactions.read(context, [(table, _key(group, item)) for item in items])
    found = dict(zip(items, map(_value, read), strict=True))
    group.observed(began, f"get together {found}", partial(_has, found))


def query(group: Group, context: Context) -> Operation[dict[int, str]]:
    """Query the table. Each item is a read of its own."""
    began, table = group.now(), (yield from _table(context))
    found = _by_item((yield from queries.query(context, table, None, {"S": group.name}, None)))
    for item in ITEMS:
        group.observed(began, f"query {item}: {found.get(item)}", partial(_has, {item: found.get(item, "")}))
    return found


def _colored(group: Group, color: int, index: str, context: Context) -> Operation[dict[int, str]]:
    table = yield from _table(context)
    if table.indexes[index].backfilling:
        raise ServiceUnavailable("the index is not ready")
    partition = {"S": f"{group.name}/{color}"}
    return _by_item((yield from queries.query(context, table, table.indexes[index], partition, None)))


def query_index(group: Group, color: int, context: Context) -> Operation[None]:
    """Query the first index. An item may be missing only if it has had another index key meanwhile."""

    def holds(item: int, values: Values) -> bool:
        return found.get(item) == (values[item] if _color(values[item]) == color else None)

    began = group.now()
    found = yield from _colored(group, color, INDEX, context)
    for item in ITEMS:
        group.observed(began, f"color {color} has {item}: {found.get(item)}", partial(holds, item))


def _stored(space: Space) -> Operation[list[bytes]]:
    values = []
    for shard in range(space.shards):
        step = ReadRange(space.key(shard), b"", None, queries.ROWS_MAX_COUNT)
        while True:
            rows, step.cursor = yield step
            values += [value for _, value, _ in rows]
            if step.cursor is None:
                break
    return values


class Workload:
    """The groups of one run."""

    def __init__(self) -> None:
        self.groups: list[Group] = []
        self.acknowledged: set[str] = set()
        self._ticks = count()

    def new_group(self, *, deleting: bool) -> Group:
        """Begin to use other items."""
        self.groups.append(Group(f"g{len(self.groups)}", self._ticks, deleting=deleting))
        return self.groups[-1]

    def audit(self, context: Context) -> Operation[None]:
        """Once users have stopped: check the histories and the indexes, and that the janitor leaves nothing behind."""
        yield from janitor.rewrite(context)
        context.tables.clear()
        table = yield from _table(context)
        for group in self.groups:
            found = yield from query(group, context)
            for color in COLORS:
                yield from query_index(group, color, context)
                if LATE_INDEX in table.indexes:
                    self._check_backfill(found, color, (yield from _colored(group, color, LATE_INDEX, context)))
            group.check()
        yield from janitor.sweep(context)
        held = [envelope.decode(value) for value in (yield from _stored(table.space))]
        registers = [locks.Register.decode(value) for value in (yield from _stored(table.registers))]
        if any(isinstance(one, envelope.Lock) for one in held) or any(register.locked for register in registers):
            raise ViolationError("swept", "a lock or an unfinished transaction is left")
        items = sum(isinstance(one, envelope.State) and one.item is not None for one in held)
        for index in table.indexes.values():
            if (entries := len((yield from _stored(index.space)))) != items:
                raise ViolationError("swept", f"index {index.name} has {entries} entries for {items} items")

    def _check_backfill(self, values: dict[int, str], color: int, indexed: dict[int, str]) -> None:
        """An item that only an unacknowledged request has written may be missing until the next sweep."""
        for item, value in values.items():
            if _color(value) == color and item not in indexed and self.acknowledged & set(value.split(",")):
                raise ViolationError("backfilled", f"the new index lacks the item with the value {value}")
