"""TransactGetItems and TransactWriteItems: their requests and responses."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import orjson

from dynafast._ext.dynamodb.sized import PARSED_MAX
from dynafast.dynamodb.data.values import Item, item_size, normal_item
from dynafast.dynamodb.errors import ApiError, ResourceNotFound, TransactionCanceled, ValidationError, detected
from dynafast.dynamodb.items import storage, transactions
from dynafast.dynamodb.requests import actions, batches, capacity, rules
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.steps import Context, Operation, Pause, together
from dynafast.dynamodb.tables import catalog
from dynafast.dynamodb.tables.schema import Sized, Table

TRANSACTION_MAX = 4 * 1024 * 1024
HELD_MAX = 64 * 1024 * 1024  # bytes of JSON in the items that a transaction meets or makes
_TWICE = "Transaction request cannot include multiple operations on one item"
_KINDS = {"ConditionCheck": actions.Check, "Put": actions.Put, "Update": actions.Update, "Delete": actions.Delete}


def find_tables(context: Context, names: Sequence[str]) -> Operation[list[Table]]:
    """Return the table of each action."""
    distinct = list(dict.fromkeys(names))
    tables = yield from together(rules.find_table(context, name) for name in distinct)
    return [tables[distinct.index(name)] for name in names]


def _check_all(checks: Sequence[Callable[[], None]]) -> None:
    """Run each action's check. The first key that does not match its schema cancels; other faults refuse."""
    reasons: list[ApiError | None] = [None] * len(checks)
    for number, check in enumerate(checks):
        try:
            check()
        except rules.SchemaMismatch as error:
            if not any(reasons):
                reasons[number] = error
    if any(reasons):
        raise TransactionCanceled(reasons)


def _check_size(size: int) -> None:
    if size > TRANSACTION_MAX:
        raise ValidationError("Transaction request cannot be larger than 4 MB")


def add_size(size: int, write: actions.Check) -> int:
    """Return the size of a transaction with one more action, unless that is too large."""
    _check_size(size := size + write.size + item_size(write.key))
    return size


def transact_get_items(context: Context, request: Json) -> Operation[Json]:
    """Read items as they all were at one moment."""
    parts = [entry["Get"] for entry in request["TransactItems"]]
    trees = [actions.selection(part) for part in parts]
    given = [normal_item(part["Key"]) for part in parts]
    tables = yield from find_tables(context, [part["TableName"] for part in parts])
    selections = [partial(actions.selected, tree=tree) for tree in trees]
    return (yield from read(context, request, list(zip(tables, given, strict=True)), selections))


def read(
    context: Context, request: Json, keys: Sequence[tuple[Table, Item]], selections: Sequence[Callable[[Sized], Sized]]
) -> Operation[Json]:
    """Return the response to a transaction that reads. Each of *selections* returns what is shown of its item."""
    _check_all([partial(rules.check_key, table, key) for table, key in keys])
    batches.check_distinct(keys, _TWICE)
    items = yield from transactions.read(context, keys)
    _check_size(sum(map(capacity.size_of, items)))
    meter, responses = capacity.Meter(request, transaction=True), []
    for (table, _), select, item in zip(keys, selections, items, strict=True):
        meter.read(table, capacity.size_of(item), consistent=True)
        shown = select(item) if item else None
        responses.append({"Item": shown.shown} if shown and shown.size else {})
    return {"Responses": responses, **meter.report_all()}


def _kind_of(entry: Json) -> str:
    kinds = [kind for kind in _KINDS if kind in entry]
    if not kinds:
        raise detected(
            "Value '' at 'transactItems' failed to satisfy constraint: "
            "TransactWriteRequest should contain Delete or Put or Update or ConditionCheck"
        )
    if len(kinds) > 1:
        raise ValidationError("TransactItems can only contain one of Check, Put, Update or Delete")
    return kinds[0]


def _bounded(writes: Sequence[tuple[Table, actions.Check]]) -> list[transactions.Action]:
    """Return the actions of a transaction. They cancel it if its items exceed `HELD_MAX`."""
    held = [0] * len(writes)

    def hold(number: int, *items: Sized | None) -> None:
        held[number] = max(len(item.json) if item and item.size > PARSED_MAX else 0 for item in items)
        if sum(held) > HELD_MAX:
            raise ValidationError(f"The items of a transaction cannot be larger than {HELD_MAX} bytes of JSON")

    def decide(number: int, old: Sized | None) -> Sized | None:
        table, write = writes[number]
        hold(number, old)
        hold(number, old, new := write.decide(table, old))
        return new

    return [
        transactions.Action(table, write.key, partial(decide, number)) for number, (table, write) in enumerate(writes)
    ]


def transact_write_items(context: Context, request: Json) -> Operation[Json]:
    """Apply all writes or none. A repeated ``ClientRequestToken`` changes nothing, and is charged as a read."""
    entries = request["TransactItems"]
    kinds = [_kind_of(entry) for entry in entries]
    parts = [entry[kind] for entry, kind in zip(entries, kinds, strict=True)]
    parsed, size = [], 0
    for kind, part in zip(kinds, parts, strict=True):
        parsed.append(write := _KINDS[kind](part))
        size = add_size(size, write)
        if write.is_large:
            yield Pause(0)
    names = [part["TableName"] for part in parts]
    try:
        tables = yield from find_tables(context, names)
        return (yield from apply(context, request, list(zip(tables, parsed, strict=True)), entries))
    except ResourceNotFound:
        if not (yield from has_committed(context, names, lambda number, _: parsed[number])):
            raise
    return capacity.Meter(request, transaction=True).report_all()


def has_committed(
    context: Context, names: Sequence[str], write_of: Callable[[int, Table], actions.Check]
) -> Operation[bool]:
    """Whether a transaction that lacks a table is the resend of one that has committed in the tables that remain.

    *names* has the table of each action, and *write_of* returns the action with a number.
    """
    if context.request_id is None or len(set(names)) == 1:
        return False
    remaining = []
    for number, name in enumerate(names):
        table = yield from catalog.find(context, name)
        if table is None:
            continue

        # No copy has committed an action that does not suit its table.
        with suppress(ValidationError):
            write = write_of(number, table)
            write.check(table)
            remaining.append(table.address(write.key))
    return bool(remaining) and (yield from transactions.has_committed(context, remaining))


def apply(
    context: Context, request: Json, writes: Sequence[tuple[Table, actions.Check]], entries: object
) -> Operation[Json]:
    """Return the response to a transaction that writes. Requests with one token must have equal *entries*."""
    _check_all([partial(write.check, table) for table, write in writes])
    keys = [(table, write.key) for table, write in writes]
    batches.check_distinct(keys, _TWICE)
    outcome = yield from transactions.write(
        context,
        _bounded(writes),
        token=request.get("ClientRequestToken"),
        fingerprint=orjson.dumps(entries, option=orjson.OPT_SORT_KEYS),
    )
    meter = capacity.Meter(request, transaction=True)
    if outcome is not None:
        for (table, key), (old, new) in zip(keys, outcome, strict=True):
            meter.write(table, key, old, new)
    elif capacity.is_wanted(request):
        items = yield from together(storage.get(context, table, key) for table, key in keys)
        for (table, _), item in zip(keys, items, strict=True):
            meter.read(table, capacity.size_of(item), consistent=True)
    return meter.report_all()
