"""One request takes bounded memory and time, whatever its shape, and the largest legal ones work."""

import resource
import sys
from contextlib import closing

import boto3
import httpx
import orjson
import pytest

from dynafast._ext.dynamodb.bodies import count_values
from dynafast.dynamodb.data.values import ITEM_MAX
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions import legacy
from dynafast.dynamodb.requests import batches, pages, transact
from dynafast.dynamodb.serving.bodies import VALUES_MAX, Body, UnparsedItem
from dynafast.testing import Cluster
from tests.dynamodb.gateway import create, headers
from tests.dynamodb.service import Service, item, placeholders

DATA_MAX = 600 * 2**20  # address space for data, part of which is never touched


def many(element, count):
    return b",".join([element] * count)


def listing(number, element, count):
    return b'{"id":{"S":"%d"},"v":{"L":[%b]}}' % (number, many(element, count))


def batch(items):
    return b'{"RequestItems":{"things":[%b]}}' % b",".join(b'{"PutRequest":{"Item":%b}}' % one for one in items)


@pytest.mark.parametrize("element", [b"{}", b"[]", b"1", b'""', b'{"a":1}', b'"\\\\"', b'"\\""', b"[[[]]]"])
@pytest.mark.parametrize("operation", ["PutItem", "BatchWriteItem"])
def test_too_many_values_are_refused_unparsed(operation, element):
    with pytest.raises(ValidationError, match="values"):
        Body.measure(operation, b'{"Key":{"a":[%b]}}' % many(element, VALUES_MAX + 1))


def test_punctuation_in_strings_does_not_count():
    texts = ['{[,"\\' * 100_000, "\\", '"', "", ",", '\\"{']
    assert count_values(orjson.dumps([{"S": text} for text in texts * 3])) == 1 + len(texts) * 3


def test_only_the_items_of_a_large_request_stay_unparsed():
    inner = item(Item={"Item": "x"}, Key='"Item":{}', v=[1] * 10_000)
    update = {"Key": inner, "ExpressionAttributeValues": inner}
    text = orjson.dumps({"TransactItems": [{"Update": update}, {"Put": {"Item": inner}}]}, option=orjson.OPT_INDENT_2)
    first, second = Body.measure("TransactWriteItems", text).parse()["TransactItems"]
    assert first == {"Update": update}
    assert isinstance(second["Put"]["Item"], UnparsedItem)
    assert second["Put"]["Item"].parse() == inner


@pytest.fixture
def service():
    """Its items take several times their size as JSON."""
    service = Service()
    for number in range(4):
        service.call("PutItem", Item=item(pk="a", sk=number, v=[""] * 10_000) | {"w": {"L": [{"NULL": True}] * 9000}})
    return service


def test_a_batch_leaves_unprocessed_what_is_too_much_json(service, monkeypatch):
    monkeypatch.setattr(batches, "RESPONSE_MAX", 250_000)
    keys = [item(pk="a", sk=number) for number in range(4)]
    body = service.call("BatchGetItem", RequestItems={"things": {"Keys": keys}})
    assert (len(body["Responses"]["things"]), body["UnprocessedKeys"]) == (2, {"things": {"Keys": keys[2:]}})


def test_a_transaction_holds_a_bounded_amount_of_json(service, monkeypatch):
    monkeypatch.setattr(transact, "HELD_MAX", 500_000)
    deletes = [{"Delete": {"TableName": "things", "Key": item(pk="a", sk=number)}} for number in range(4)]
    assert "bytes of JSON" in str(service.send("TransactWriteItems", {"TransactItems": deletes})["CancellationReasons"])
    assert service.call("TransactWriteItems", TransactItems=deletes[:2]) == {}


@pytest.mark.parametrize(
    ("operation", "parameter", "entry"),
    [
        ("UpdateItem", "AttributeUpdates", {"Action": "DELETE"}),
        ("DeleteItem", "Expected", {"Exists": False}),
        ("Scan", "ScanFilter", {"ComparisonOperator": "NULL"}),
        ("Query", "KeyConditions", {"ComparisonOperator": "NULL"}),
    ],
)
def test_a_legacy_parameter_names_a_bounded_number_of_attributes(monkeypatch, operation, parameter, entry):
    monkeypatch.setattr(legacy, "ENTRIES_MAX", 2)
    request = {"Key": item(pk="a", sk=1), parameter: dict.fromkeys("abc", entry)}
    assert "at most 2 attributes" in Service().refusal(operation, **request)


def test_a_costly_filter_shortens_its_page(service, monkeypatch):
    monkeypatch.setattr(pages, "WORK_MAX", 1000)
    page = service.call("Scan", FilterExpression="x = :long", **placeholders(long="x" * 100_000))
    assert (page["ScannedCount"], "LastEvaluatedKey" in page) == (2, True)


@pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")
def test_the_largest_requests_fit_under_a_cap_on_memory():
    with Cluster(1, partitions=8, durability="interval") as cluster:
        gateway = cluster.dynamodb()
        with closing(boto3.client("dynamodb", **gateway.boto3_options)) as client:
            create(client, "things")
        resource.prlimit(gateway.pid, resource.RLIMIT_DATA, (DATA_MAX, DATA_MAX))

        def post(operation, body):
            return httpx.post(gateway.endpoint, content=body, headers=headers(operation), timeout=120)

        huge = listing(0, b'{"L":[]}', 1_700_000)
        for operation, body in (("PutItem", b'{"Item":%b}' % huge), ("BatchWriteItem", batch([huge]))):
            assert "Item size has exceeded" in post(operation, body).text
        densest = listing(0, b'{"S":""}', ITEM_MAX - 10)
        assert post("PutItem", b'{"TableName":"things","Item":%b}' % densest).json() == {}
        for element, count in ((b'{"S":"%b"}' % (b"{" * 4000), 100), (b'{"NULL":true}', 47_000)):
            body = batch(listing(number, element, count) for number in range(25))
            assert post("BatchWriteItem", body).json() == {"UnprocessedItems": {}}
        keys = {"RequestItems": {"things": {"Keys": [{"id": {"S": str(number)}} for number in range(25)]}}}
        assert post("BatchGetItem", orjson.dumps(keys)).content.count(b"NULL") == 25 * 47_000
