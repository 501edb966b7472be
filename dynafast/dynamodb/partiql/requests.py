"""ExecuteStatement, BatchExecuteStatement and ExecuteTransaction."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from dynafast.dynamodb.data.values import Item
from dynafast.dynamodb.errors import AccessDenied, ApiError, ResourceNotFound, Throttling, ValidationError
from dynafast.dynamodb.items import storage
from dynafast.dynamodb.partiql import reads, syntax, writes
from dynafast.dynamodb.partiql.statements import Statement, check_key_type
from dynafast.dynamodb.requests import actions, batches, capacity, items, rules, transact
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.steps import Context, Operation, Pause, together
from dynafast.dynamodb.tables.schema import Table
from dynafast.errors import AccessDeniedError, LimitError

_LONG = 1024  # characters of a statement after whose parsing other requests get a turn

_Prepared = tuple[Statement, Table, Item, actions.Check | None]  # the last is None for a read


def has_writes(request: Any) -> bool:
    """Whether a request, which may be invalid, has a statement that writes."""
    if not isinstance(request, dict):
        return False
    lists = (request.get("Statements"), request.get("TransactStatements"), [request])
    entries = (entry for listed in lists if isinstance(listed, list) for entry in listed if isinstance(entry, dict))
    return any(isinstance(text := entry.get("Statement"), str) and syntax.is_write(text) for entry in entries)


def _parse(entry: Json) -> Operation[Statement]:
    statement = Statement(entry)
    if len(entry["Statement"]) > _LONG:
        yield Pause(0)
    return statement


def _refuse_exists(statement: Statement) -> None:
    if statement.verb == "EXISTS":
        raise ValidationError("EXISTS can only be used in ExecuteTransaction write requests.")


def _key_to_read(statement: Statement, table: Table, operation: str) -> Item:
    """Return the key of a SELECT in a batch or a transaction."""
    index, key = reads.index_of(statement, table), statement.key_in(table)
    if index is not None or key is None or len(statement.conjuncts()) > len(key):
        raise ValidationError(f"Select statements within {operation} must specify the primary key in the where clause.")
    return key


def execute_statement(context: Context, request: Json) -> Operation[Json]:
    """Read a page of items, or write one item."""
    statement = Statement(request)
    _refuse_exists(statement)
    table = yield from rules.find_table(context, statement.table, statement.index)
    if statement.verb == "SELECT":
        return (yield from reads.Select(statement, table).page(context))
    write = writes.action(statement, table)
    write.check(table)
    response = dict((yield from items.apply(context, table, write, request, statement.returned)))
    return {"Items": [response.pop("Attributes")] if "Attributes" in response else [], **response}


def _outcome(operation: Operation[Json]) -> Operation[Json]:
    """Return the response to a statement of a batch, with its refusal. Other errors make the SDK resend the batch."""
    try:
        return (yield from operation)
    except AccessDeniedError as error:
        if error.code == "unauthenticated":
            raise
        return {"Error": AccessDenied(str(error)).reason()}
    except LimitError as error:
        return {"Error": {"Code": "ThrottlingError", "Message": str(error)}}
    except ApiError as error:
        if isinstance(error, Throttling) or error.status != ApiError.status:
            raise
        return {"Error": error.reason()}


def batch_execute_statement(context: Context, request: Json) -> Operation[Json]:
    """Read or write one item with each statement. They succeed or fail independently."""
    entries = request["Statements"]
    prepared: dict[int, _Prepared] = {}
    meter = capacity.Meter(request)

    def prepare(number: int) -> Operation[Json]:
        statement = yield from _parse(entries[number])
        _refuse_exists(statement)
        table = yield from rules.find_table(context, statement.table)
        if statement.verb == "SELECT":
            key = _key_to_read(statement, table, "BatchExecuteStatement")
            for name, value in key.items():
                check_key_type(table, name, value)
            rules.check_key(table, key)
            prepared[number] = statement, table, key, None
        else:
            write = writes.action(statement, table)
            write.check(table)
            prepared[number] = statement, table, write.key, write
        return {"TableName": table.name}

    def run(statement: Statement, table: Table, key: Item, write: actions.Check | None) -> Operation[Json]:
        if write is not None:
            response = yield from batches.apply(context, table, write, meter, statement.returned)
            return {"Item": response["Attributes"]} if "Attributes" in response else {}
        item = yield from storage.get(context, table, key)
        meter.read(table, capacity.size_of(item), consistent=statement.request.get("ConsistentRead", False))
        return {} if item is None else {"Item": statement.selected(item).shown}

    responses = yield from together(_outcome(prepare(number)) for number in range(len(entries)))
    if len({write is None for *_, write in prepared.values()}) > 1:
        raise ValidationError("Read and write requests together in the same batch is not supported.")
    batches.check_distinct((table, key) for _, table, key, _ in prepared.values())
    numbers = sorted(prepared)
    outcomes = yield from together(_outcome(run(*prepared[number])) for number in numbers)
    for number, outcome in zip(numbers, outcomes, strict=True):
        responses[number] |= outcome
    return {"Responses": responses, **meter.report_all()}


@contextmanager
def _blaming(number: int) -> Iterator[None]:
    try:
        yield
    except ValidationError as error:
        raise ValidationError(f"Validation failed in TransactStatements[{number}]: {error}") from None


def execute_transaction(context: Context, request: Json) -> Operation[Json]:
    """Read items as they all were at one moment, or apply all writes or none."""
    entries, statements = request["TransactStatements"], []
    for number, entry in enumerate(entries):
        with _blaming(number):
            statements.append(statement := (yield from _parse(entry)))
            if statement.returned != "NONE":
                raise ValidationError("RETURNING clause is not supported in ExecuteTransaction.")
            if statement.index is not None:
                raise ValidationError("Reads on indices are not supported within transactions.")
    if len({statement.verb == "SELECT" for statement in statements}) > 1:
        raise ValidationError(
            "ExecuteTransaction API does not support both read and write operations in the same request."
        )
    names = [statement.table for statement in statements]
    if statements[0].verb == "SELECT":
        tables = yield from transact.find_tables(context, names)
        return (yield from _read_together(context, request, statements, tables))
    try:
        tables = yield from transact.find_tables(context, names)
        return {"Responses": [], **(yield from _write_together(context, request, statements, tables))}
    except ResourceNotFound:
        committed = transact.has_committed(context, names, lambda at, table: writes.action(statements[at], table))
        if not (yield from committed):
            raise
    return {"Responses": [], **capacity.Meter(request, transaction=True).report_all()}


def _read_together(
    context: Context, request: Json, statements: list[Statement], tables: list[Table]
) -> Operation[Json]:
    keys = []
    for number, (statement, table) in enumerate(zip(statements, tables, strict=True)):
        with _blaming(number):
            keys.append((table, _key_to_read(statement, table, "ExecuteTransaction")))
    return transact.read(context, request, keys, [statement.selected for statement in statements])


def _write_together(
    context: Context, request: Json, statements: list[Statement], tables: list[Table]
) -> Operation[Json]:
    changes = []
    size = 0
    for number, (statement, table) in enumerate(zip(statements, tables, strict=True)):
        with _blaming(number):
            write = writes.action(statement, table)
            size = transact.add_size(size, write)
        changes.append((table, write))
    sent = [[statement.request["Statement"], statement.parameters] for statement in statements]
    return transact.apply(context, request, changes, sent)
