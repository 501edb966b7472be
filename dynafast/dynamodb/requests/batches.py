"""BatchGetItem and BatchWriteItem. A batch is validated whole before any of it runs, and is not atomic."""

from collections.abc import Iterable
from itertools import starmap

import orjson

from dynafast._ext.dynamodb.sized import PARSED_MAX
from dynafast.dynamodb.data.values import AmbiguousValue, Item, item_size, normal_item
from dynafast.dynamodb.errors import ValidationError, detected
from dynafast.dynamodb.items import storage
from dynafast.dynamodb.requests import actions, capacity, items, rules, shapes
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.steps import Context, Operation, Pause, together
from dynafast.dynamodb.tables.schema import Sized, Table
from dynafast.errors import LimitError

GETS_MAX = 100
WRITES_MAX = 25
RESPONSE_MAX = 16 * 1024 * 1024  # by Amazon's rules for the size of items
JSON_FACTOR = 2  # and so many times that as JSON
_TWICE = "Provided list of item keys contains duplicates"


def _broken_map(batch: Json, constraint: str) -> ValidationError:
    shown = ", ".join(f"{name}=[{'...' if entry else ''}]" for name, entry in batch.items())
    return detected(f"Value '{{{shown}}}' at 'requestItems' failed to satisfy constraint: {constraint}")


def _find_tables(context: Context, batch: Json) -> Operation[dict[str, Table]]:
    if any(map(shapes.table_name_faults, batch)):
        raise _broken_map(
            batch,
            "Map keys must satisfy constraint: [Member must have length less than or equal to 255, Member must have "
            "length greater than or equal to 3, Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+]",
        )
    tables = yield from together(rules.find_table(context, name) for name in batch)
    return dict(zip(batch, tables, strict=True))


def check_distinct(keys: Iterable[tuple[Table, Item]], message: str = _TWICE) -> None:
    """Refuse a batch or a transaction that names an item twice."""
    listed = [(table.space, orjson.dumps(key, option=orjson.OPT_SORT_KEYS)) for table, key in keys]  # in normal form
    if len(set(listed)) < len(listed):
        raise ValidationError(message)


def batch_get_item(context: Context, request: Json) -> Operation[Json]:
    """Read items of several tables. The keys of those that exceed a limit are returned unprocessed."""
    batch = request["RequestItems"]
    if sum(len(part["Keys"]) for part in batch.values()) > GETS_MAX:
        raise ValidationError("Too many items requested for the BatchGetItem call")
    trees = {name: actions.selection(part) for name, part in batch.items()}
    members = {member: value for part in batch.values() for member, value in part.items()}
    if "AttributesToGet" in members and "ProjectionExpression" in members:
        actions.selection(members)  # refuses the mixture, even across tables
    wanted = [(name, normal_item(key)) for name, part in batch.items() for key in part["Keys"]]
    tables = yield from _find_tables(context, batch)
    for name, key in wanted:
        rules.check_key(tables[name], key)
    check_distinct((tables[name], key) for name, key in wanted)
    meter, room = capacity.Meter(request), RESPONSE_MAX
    refusals: list[LimitError] = []

    def get(name: str, key: Item) -> Operation[Sized | bool]:
        """Return what is shown of an item, or whether it was processed. One that does not fit is dropped at once."""
        nonlocal room
        try:
            item = yield from storage.get(context, tables[name], key)
        except LimitError as error:
            refusals.append(error)
            return False
        shown = item and actions.selected(item, trees[name])
        if shown is not None:
            room -= max(shown.size, len(shown.json) // JSON_FACTOR) if shown.size > PARSED_MAX else shown.size
            if room < 0:
                return False
        if meter.has_report:
            meter.read(tables[name], capacity.size_of(item), consistent=batch[name].get("ConsistentRead", False))
        return shown or True

    responses: Json = {name: [] for name in batch}
    unprocessed: dict[str, Json] = {}
    for (name, key), found in zip(wanted, (yield from together(starmap(get, wanted))), strict=True):
        if isinstance(found, Sized):
            responses[name].append(found.shown)
        elif not found:
            unprocessed.setdefault(name, batch[name] | {"Keys": []})["Keys"].append(key)
    if refusals and len(refusals) == len(wanted):
        raise refusals[0]
    return {"Responses": responses, "UnprocessedKeys": unprocessed, **meter.report_all()}


def _parse_write(entry: Json) -> actions.Check:
    if ("PutRequest" in entry) == ("DeleteRequest" in entry):
        raise AmbiguousValue(empty=False)
    if "PutRequest" in entry:
        return actions.Put({"Item": entry["PutRequest"]["Item"]})
    return actions.Delete({"Key": entry["DeleteRequest"]["Key"]})


def batch_write_item(context: Context, request: Json) -> Operation[Json]:
    """Put and delete items of several tables. Those that a limit refuses are returned unprocessed, unless all are."""
    batch = request["RequestItems"]
    if not batch:
        raise ValidationError("The requestItems parameter is required for BatchWriteItem")
    if not all(0 < len(entries) <= WRITES_MAX for entries in batch.values()):
        raise _broken_map(
            batch,
            f"Map value must satisfy constraint: [Member must have length less than or equal to {WRITES_MAX}, "
            "Member must have length greater than or equal to 1]",
        )
    if sum(map(len, batch.values())) > WRITES_MAX:
        raise ValidationError("Too many items requested for the BatchWriteItem call")
    parsed = []
    for name, entries in batch.items():
        for write in map(_parse_write, entries):
            parsed.append((name, write))
            if write.is_large:
                yield Pause(0)
    tables = yield from _find_tables(context, batch)
    writes = [(tables[name], write) for name, write in parsed]
    for table, write in writes:
        try:
            write.check(table)
        except rules.SchemaMismatch:
            if write.key:  # the primary key has passed
                raise
            raise rules.SchemaMismatch from None
    check_distinct((table, write.key) for table, write in writes)
    meter = capacity.Meter(request)

    def try_apply(table: Table, write: actions.Check) -> Operation[LimitError | None]:
        try:
            yield from apply(context, table, write, meter)
        except LimitError as error:
            return error
        return None

    refusals = yield from together(starmap(try_apply, writes))
    if refusals[0] is not None and None not in refusals:
        raise refusals[0]
    unprocessed: dict[str, list[Json]] = {}
    given = ((name, entry) for name, entries in batch.items() for entry in entries)
    for (name, entry), refusal in zip(given, refusals, strict=True):
        if refusal is not None:
            unprocessed.setdefault(name, []).append(entry)
    return {"UnprocessedItems": unprocessed, **meter.report_all()}


def apply(
    context: Context, table: Table, write: actions.Check, meter: capacity.Meter, wanted: str = "NONE"
) -> Operation[Json]:
    """Perform a checked write of a batch, and return its ``Attributes``, as `items.apply` does."""
    change: tuple[Sized | None, Sized | None] = None, None  # stays so for a resend

    def decide(old: Sized | None) -> tuple[Sized | None, Json]:
        nonlocal change
        change = old, write.decide(table, old)
        attributes = wanted != "NONE" and items.returned(write, wanted, *change)
        return change[1], {"Attributes": Sized(attributes, item_size(attributes)).shown} if attributes else {}

    response = yield from storage.change(context, table, write.key, decide)
    if meter.has_report:
        meter.write(table, write.key, *change)
    return response
