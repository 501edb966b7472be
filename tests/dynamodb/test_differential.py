"""Generated requests against moto and dynalite: where those two agree, so must we. Only moto has PartiQL and Streams.

DYNAFAST_DIFFERENTIAL sets the number of cases. `make test-slow` installs both.
"""

import http.client
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import orjson
import pytest

from dynafast.dynamodb.streams.requests import OPERATIONS as STREAM_OPERATIONS
from tests.dynamodb import generator
from tests.dynamodb.service import TABLE, Json, Service, entry, item, key_schema
from tests.dynamodb.streams import Streamed, on

CASES = int(os.environ.get("DYNAFAST_DIFFERENTIAL", "300"))
DYNALITE = Path(sys.prefix) / "dynalite/node_modules/dynalite/cli.js"
HEADERS = {
    "Content-Type": "application/x-amz-json-1.0",
    "X-Amz-Date": "20260101T000000Z",
    "Authorization": "AWS4-HMAC-SHA256 Credential=unused/20260101/us-east-1/dynamodb/aws4_request, "
    "SignedHeaders=host, Signature=unused",
}
# Where we follow Amazon against both peers: the reason, and whether it applies to a case's requests, written as JSON.
EXCEPTIONS: dict[str, Callable[[str], object]] = {
    "the API reference allows only a string or binary for the legacy BEGINS_WITH": (
        re.compile(r'"BEGINS_WITH","AttributeValueList":\[{"N"').search
    ),
    "an update that only removes does not create an absent item": (
        re.compile(r'^\[\["UpdateItem"(?!.*(SET|ADD|PUT))(?=.*(REMOVE|DELETE))').search
    ),
}
FLAT = {
    "TableName": "flat",
    "BillingMode": "PAY_PER_REQUEST",
    "KeySchema": key_schema("pk"),
    "AttributeDefinitions": TABLE["AttributeDefinitions"][:1],
}
Send = Callable[[str, Json], Json]


def post(port: int, operation: str, request: Json) -> Json:
    service = "DynamoDBStreams" if operation in STREAM_OPERATIONS else "DynamoDB"
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(
            "POST", "/", orjson.dumps(request), HEADERS | {"X-Amz-Target": f"{service}_20120810.{operation}"}
        )
        response = connection.getresponse()
        body = response.read()
    return orjson.loads(body) if response.status < 500 else {"__type": "crashed"}


@contextmanager
def serving(*command: str | Path) -> Iterator[Send]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    arguments = [*command, "--host", "127.0.0.1", "--port", str(port)]
    with subprocess.Popen(arguments, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            deadline = time.monotonic() + 60
            while True:
                try:
                    assert "TableDescription" in post(port, "CreateTable", TABLE)
                    break
                except ConnectionRefusedError:
                    assert server.poll() is None and time.monotonic() < deadline, f"{command} did not start"  # noqa: PT018
                    time.sleep(0.1)
            yield partial(post, port)
        finally:
            server.kill()


@pytest.fixture(scope="module")
def peers() -> Iterator[list[Send]]:
    with (
        serving("node", DYNALITE, "--createTableMs", "0") as dynalite,
        serving(sys.executable, "-m", "moto.server") as moto,
    ):
        yield [dynalite, moto]


def comparable(body: Any) -> Any:
    """A response without the order of its sets, or an error's type. Both peers have outdated messages."""
    if isinstance(body, list):
        return [comparable(element) for element in body]
    if not isinstance(body, dict):
        return body
    if "__type" in body:
        return body["__type"].rpartition("#")[2]
    return {
        name: sorted(value) if name in ("SS", "NS", "BS") else comparable(value)
        for name, value in body.items()
        if name not in ("ConsumedCapacity", "ItemCollectionMetrics") and (name, value) != ("Attributes", {})
    }


def case(seed: int) -> list[tuple[str, Json]]:
    """A query or scan; or an operation on an item, which usually exists, and a removal that shows the result."""
    random = Random(seed)
    if seed % 4 == 0:
        return [generator.on_partition(random)]
    key = item(pk="changing", sk=seed)
    creation = [("PutItem", {"Item": key | generator.attributes(random)})] if random.random() < 0.85 else []
    return [*creation, generator.on_item(random, key), ("DeleteItem", {"Key": key, "ReturnValues": "ALL_OLD"})]


def statements(random: Random) -> Iterator[tuple[str, Json]]:
    """Requests in the part of PartiQL that moto gets right: string keys, simple conditions, and writes that succeed."""
    live: set[str] = set()
    for _ in range(CASES // 3):
        pk, text, number = f"k{random.randrange(8)}", random.choice("xyz"), random.randrange(1, 4)
        write = random.choice(
            [
                entry(f"DELETE FROM flat WHERE pk = '{pk}'"),
                entry(f"UPDATE flat SET text = '{text}' WHERE pk = '{pk}'"),
                entry("UPDATE flat SET amount = ? WHERE pk = ?", number, pk),
                entry("UPDATE flat SET extra = ? WHERE pk = ?", text, pk),
            ]
        )
        if pk not in live:
            write = entry(f"INSERT INTO flat VALUE {{'pk': '{pk}', 'text': '{text}', 'amount': {number}}}")
        (live.discard if write["Statement"].startswith("DELETE") else live.add)(pk)
        yield random.choice(
            [
                ("ExecuteStatement", write),
                ("BatchExecuteStatement", {"Statements": [write]}),
                ("ExecuteTransaction", {"TransactStatements": [write]}),
            ]
        )
        columns = random.choice(["*", "pk, text", "amount"])
        where = random.sample([f"pk = '{pk}'", f"text = '{text}'", f"amount {random.choice('<>')} {number}"], 2)
        yield (
            "ExecuteStatement",
            entry(f"SELECT {columns} FROM flat WHERE {random.choice([' AND ', ' OR ']).join(where)}"),
        )
        one = entry("SELECT * FROM flat WHERE pk = ?", pk)
        yield "BatchExecuteStatement", {"Statements": [one]}
        if pk in live:
            yield "ExecuteTransaction", {"TransactStatements": [one]}


def test_statements_agree_with_moto(peers: list[Send]) -> None:
    service, rows = Service(), 0
    assert all("TableDescription" in send("CreateTable", FLAT) for send in (service.send, peers[1]))
    for operation, request in statements(Random(1)):
        ours, theirs = (comparable(send(operation, request)) for send in (service.send, peers[1]))
        assert isinstance(ours, dict), (request, ours)
        for body in (ours, theirs):
            if "Items" in body:
                body["Items"].sort(key=partial(orjson.dumps, option=orjson.OPT_SORT_KEYS))
        assert ours == theirs, request
        rows += len(ours.get("Items", ()))
    assert rows > CASES / 6


def changes(random: Random, table: str) -> Iterator[tuple[str, Json]]:
    """Writes that moto gets right. It records one that changes nothing, and an update that creates twice."""
    live: set[str] = set()
    for number in range(CASES // 10):
        pk = f"k{random.randrange(4)}"
        key, named = item(pk=pk), {"TableName": table}
        put, delete = {"Item": key | item(n=number, tags={"b", pk})}, {"Key": key}
        update = {"Key": key, "UpdateExpression": "SET n = :n", "ExpressionAttributeValues": {":n": {"N": str(number)}}}
        writes = [("Put", put), *[("Update", update), ("Delete", delete)] * (pk in live)]
        verb, write = random.choice(writes)
        (live.discard if verb == "Delete" else live.add)(pk)
        forms = [(f"{verb}Item", named | write), ("TransactWriteItems", {"TransactItems": [{verb: named | write}]})]
        if verb != "Update":
            forms.append(("BatchWriteItem", {"RequestItems": {table: [{f"{verb}Request": write}]}}))
        yield random.choice(forms)


def stream_of(send: Send, table: str) -> tuple[Json, list[Json]]:
    """What a table's stream says of itself, and its records by item, without ids, times and sizes."""
    (listed,) = send("ListStreams", {"TableName": table})["Streams"]
    arn = {"StreamArn": listed["StreamArn"]}
    described, records = send("DescribeStream", arn)["StreamDescription"], []
    for shard in described["Shards"]:
        start = send("GetShardIterator", {**arn, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"})
        for record in send("GetRecords", start)["Records"]:
            change = record["dynamodb"]
            images = {
                name: change[name] for name in ("Keys", "OldImage", "NewImage", "StreamViewType") if change.get(name)
            }
            records.append(images | {name: record[name] for name in ("eventName", "eventSource", "awsRegion")})
    about = {name: described[name] for name in ("StreamStatus", "StreamViewType", "TableName", "KeySchema")}
    return about, comparable(sorted(records, key=lambda record: record["Keys"]["pk"]["S"]))


@pytest.mark.parametrize("view", ["KEYS_ONLY", "NEW_IMAGE", "OLD_IMAGE", "NEW_AND_OLD_IMAGES"])
def test_streams_agree_with_moto(peers: list[Send], view: str) -> None:
    service, table = Streamed(), f"streamed-{view}"
    requests = [("CreateTable", FLAT | {"TableName": table} | on(view)), *changes(Random(view), table)]
    for operation, request in requests:
        assert all("__type" not in send(operation, request) for send in (service.send, peers[1])), request
    service.publish(table)
    ours = stream_of(service.send, table)
    assert ours == stream_of(peers[1], table)
    assert len(ours[1]) == len(requests) - 1


def test_we_agree_where_moto_and_dynalite_do(peers: list[Send]) -> None:
    systems = [Service().send, *peers]

    def outcomes(requests: list[tuple[str, Json]]) -> list[Any]:
        complete = [
            (name, generator.with_placeholders({"TableName": "things", **request})) for name, request in requests
        ]
        return [[comparable(send(*request)) for request in complete] for send in systems]

    fixed = [item(pk="fixed", sk=number, gk="fixed") | generator.attributes(Random(number)) for number in range(12)]
    assert outcomes([("PutItem", {"Item": one}) for one in fixed]) == [[{}] * len(fixed)] * 3
    agreed, wrong = 0, []
    for seed in range(CASES):
        ours, dynalite, moto = outcomes(case(seed))
        agreed += dynalite == moto
        if dynalite == moto != ours and not any(
            applies(orjson.dumps(case(seed)).decode()) for applies in EXCEPTIONS.values()
        ):
            wrong.append(f"seed {seed}: {case(seed)}\n  ours:   {ours}\n  theirs: {moto}")
    print(f"the peers agree on {agreed} of {CASES} cases")
    assert not wrong, f"{len(wrong)} differences:\n" + "\n".join(wrong[:5])
    assert agreed > CASES / 2
