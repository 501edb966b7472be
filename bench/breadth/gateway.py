"""Operations through DynamoDB's API. Where dynalite lacks one, it gets the nearest that it has."""

import json
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

from bench.breadth.measuring import Job, Operations, expect, text
from bench.breadth.stores import Store
from bench.breadth.web import connections, exchange
from bench.dynamodb.load import CONNECTIONS, RESPONSE_S, Connection, definition, request
from bench.load import LoadError

BATCH_MAX = 25
RECORDS = 100
STREAM_OPERATIONS = ("DescribeStream", "GetShardIterator", "GetRecords")

Json = dict[str, Any]
# Returns the body of a request, given the table and a partition key that is the connection's own.
Body = Callable[[str, str], Json]

_NUMBERS = count(1)
_VALUES = {":a": {"S": "a"}}
_QUERY = {"KeyConditionExpression": "pk = :a", "ExpressionAttributeValues": _VALUES}


def _key(partition: str, number: int = 0) -> Json:
    return {"pk": {"S": partition}, "sk": {"N": str(number)}}


def _item(partition: str, number: int = 0) -> Json:
    """Return an item of about 300 bytes."""
    return _key(partition, number) | {
        "note": {"S": text(200).decode()},
        "total": {"N": str(number)},
        "tags": {"SS": ["new", "paid"]},
        "owner": {"S": partition},
    }


def _ask(link: Connection, operation: str, **body: Any) -> Json:
    asked = request(operation, body, "{")
    if operation in STREAM_OPERATIONS:
        asked = asked._replace(data=asked.data.replace(b"DynamoDB_", b"DynamoDBStreams_", 1))
    return json.loads(exchange([link], [asked])[0])


def _wait(is_ready: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + RESPONSE_S
    while not is_ready():
        if time.monotonic() > deadline:
            raise LoadError(f"{what} was not ready within {RESPONSE_S:.0f} s")
        time.sleep(0.02)


def _puts(table: str, items: Sequence[Json]) -> Json:
    return {"RequestItems": {table: [{"PutRequest": {"Item": item}} for item in items]}}


def _create_table(link: Connection, items: Sequence[Json], *, index: bool = False, stream: bool = False) -> str:
    """Create a table with these items, and return its name."""
    name = f"table{next(_NUMBERS)}"
    table = definition(name)
    if index:
        table["AttributeDefinitions"].append({"AttributeName": "owner", "AttributeType": "S"})
        schema = [{"AttributeName": "owner", "KeyType": "HASH"}, table["KeySchema"][1]]
        table["GlobalSecondaryIndexes"] = [
            {"IndexName": "owners", "KeySchema": schema, "Projection": {"ProjectionType": "ALL"}}
        ]
    if stream:
        table["StreamSpecification"] = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
    _ask(link, "CreateTable", **table)
    _wait(lambda: _ask(link, "DescribeTable", TableName=name)["Table"]["TableStatus"] == "ACTIVE", "a table")
    for first in range(0, len(items), BATCH_MAX):
        response = _ask(link, "BatchWriteItem", **_puts(name, items[first : first + BATCH_MAX]))
        expect(len(response["UnprocessedItems"]), 0, "tables with unprocessed items")
    return name


@dataclass(frozen=True, slots=True)
class Requests:
    """An operation that all connections send at once, to a table of its own.

    Attributes:
        operation, body: the request.
        items: what the table has.
        found: how many items a response has.
        index, stream: whether the table has one.
        instead: the operation and the body that dynalite gets.
    """

    operation: str
    body: Body
    items: Sequence[Json] = ()
    found: int = 0
    index: bool = False
    stream: bool = False
    instead: tuple[str, Body] | None = None

    def __call__(self, store: Store, stack: ExitStack) -> Job:
        links = connections(store, stack, 4 if len(self.items) >= 1000 else CONNECTIONS)
        table = _create_table(links[0], self.items, index=self.index, stream=self.stream)
        operation, body = self.instead if self.instead and not store.cluster else (self.operation, self.body)

        def run() -> None:
            asked = [request(operation, body(table, f"p{number}"), "{") for number in range(len(links))]
            for response in exchange(links, asked):
                expect(response.count(b'"total"'), self.found, "items")

        return Job(run, len(links))


def _put(more: Json, table: str, partition: str) -> Json:
    return {"TableName": table, "Item": _item(partition) | more}


def _put_new(table: str, partition: str) -> Json:
    return {"TableName": table, "Item": _item(partition, next(_NUMBERS))}


def _by_key(more: Json, table: str, partition: str) -> Json:
    return {"TableName": table, "Key": _key(partition)} | more


def _in_table(more: Json, table: str, _partition: str) -> Json:
    return {"TableName": table} | more


def _batch_get(size: int, table: str, _partition: str) -> Json:
    return {"RequestItems": {table: {"Keys": [_key(f"p{number}") for number in range(size)]}}}


def _batch_write(size: int, table: str, partition: str) -> Json:
    return _puts(table, [_item(f"{partition}-{number}") for number in range(size)])


def _transact_get(size: int, table: str, _partition: str) -> Json:
    return {"TransactItems": [{"Get": _by_key({}, table, f"p{number}")} for number in range(size)]}


def _transact_write(size: int, table: str, partition: str) -> Json:
    return {"TransactItems": [{"Put": _put({}, table, f"{partition}-{number}")} for number in range(size)]}


def _single_items(label: str, more: Json) -> Operations:
    items = [_item(f"p{number}") | more for number in range(CONNECTIONS)]
    add = {"UpdateExpression": "ADD visits :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
    return {
        f"GetItem, {label}": Requests("GetItem", partial(_by_key, {}), items, found=1),
        f"PutItem, {label}": Requests("PutItem", partial(_put, more), items),
        f"UpdateItem, {label}": Requests("UpdateItem", partial(_by_key, add), items),
    }


def _reads(size: int) -> Operations:
    together = [_item("a", number) for number in range(size)]
    apart = [_item(f"p{number}", number) for number in range(size)]
    owned = [item | {"owner": _VALUES[":a"]} for item in apart]
    total = {"ExpressionAttributeNames": {"#t": "total"}}
    five = {":n": {"N": "5"}}
    few = total | {"FilterExpression": "#t < :n", "ExpressionAttributeValues": five}
    by_owner = {"IndexName": "owners", "KeyConditionExpression": "#o = :a", "ExpressionAttributeNames": {"#o": "owner"}}
    rows = [
        ("Query", _QUERY, together, size),
        ("Query with a filter", _QUERY | few | {"ExpressionAttributeValues": _VALUES | five}, together, 5),
        ("Query with a projection", _QUERY | total | {"ProjectionExpression": "sk, #t"}, together, size),
        ("Query of an index", _QUERY | by_owner, owned, size),
        ("Scan", {}, apart, size),
        ("Scan with a filter", few, apart, 5),
    ]
    return {
        f"{name}, {size:,} items": Requests(
            name.split()[0], partial(_in_table, body), items, found=found, index="IndexName" in body
        )
        for name, body, items, found in rows
    }


def _batches() -> Operations:
    items = [_item(f"p{number}") for number in range(100)]
    operations: Operations = {
        "BatchGetItem, 100": Requests("BatchGetItem", partial(_batch_get, 100), items, found=100),
        f"BatchWriteItem, {BATCH_MAX}": Requests("BatchWriteItem", partial(_batch_write, BATCH_MAX)),
    }
    for size in (2, BATCH_MAX):
        get = "BatchGetItem", partial(_batch_get, size)
        write = "BatchWriteItem", partial(_batch_write, size)
        operations[f"TransactGetItems, {size}"] = Requests(
            "TransactGetItems", partial(_transact_get, size), items, found=size, instead=get
        )
        operations[f"TransactWriteItems, {size}"] = Requests(
            "TransactWriteItems", partial(_transact_write, size), instead=write
        )
    return operations


def _stream_records(store: Store, stack: ExitStack) -> Job:
    [link] = connections(store, stack, 1)
    table = _create_table(link, [_item("a", number) for number in range(RECORDS)], stream=True)
    if not store.cluster:
        return Job(lambda: expect(_ask(link, "Query", TableName=table, **_QUERY)["Count"], RECORDS, "items"))
    stream = {"StreamArn": _ask(link, "DescribeTable", TableName=table)["Table"]["LatestStreamArn"]}
    iterators = [
        _ask(link, "GetShardIterator", **stream, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON")
        for shard in _ask(link, "DescribeStream", **stream)["StreamDescription"]["Shards"]
    ]

    def read() -> int:
        return sum(len(_ask(link, "GetRecords", **iterator)["Records"]) for iterator in iterators)

    _wait(lambda: read() >= RECORDS, "a stream")
    return Job(lambda: expect(read(), RECORDS, "records"))


def requests() -> Operations:
    lines = [{"M": {"product": {"S": text(70).decode()}, "quantity": {"N": str(number)}}} for number in range(1000)]
    return {
        **_single_items("300 B", {}),
        **_single_items("100 kB of text", {"body": {"S": text(100_000).decode()}}),
        **_single_items("100 kB of maps", {"body": {"L": lines}}),
        "PutItem of a new item, with an index": Requests("PutItem", _put_new, index=True),
        **_reads(10),
        **_reads(1000),
        **_batches(),
        "PutItem with a stream": Requests("PutItem", partial(_put, {}), stream=True),
        f"GetRecords, {RECORDS}": _stream_records,
    }
