"""What another program has stored in a table cannot change the structure of a response."""

import orjson
import pytest

from dynafast._ext.dynamodb.sized import PARSED_MAX, Sized, checked_json
from dynafast.dynamodb.data import envelope
from dynafast.dynamodb.steps import Write
from dynafast.dynamodb.streams import records
from tests.dynamodb.service import Service, item, placeholders
from tests.dynamodb.streams import Streamed

KEY = item(pk="a", sk=1)
TEXT = orjson.dumps(KEY)
ONE = {"TableName": "things", "Key": KEY}
SELECT = {"Statement": "SELECT * FROM things WHERE pk = 'a' AND sk = 1"}
REFUSED = {**ONE, "ConditionExpression": "attribute_exists(b)", "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
READS = {
    "GetItem": ONE,
    "BatchGetItem": {"RequestItems": {"things": {"Keys": [KEY]}}},
    "TransactGetItems": {"TransactItems": [{"Get": ONE}]},
    "Query": {"TableName": "things", "KeyConditionExpression": "pk = :a", **placeholders(a="a")},
    "Scan": {"TableName": "things"},
    "ExecuteStatement": SELECT,
    "BatchExecuteStatement": {"Statements": [SELECT]},
    "ExecuteTransaction": {"TransactStatements": [SELECT]},
    "DeleteItem": REFUSED,
}


def storing(text, size):
    service = Service()
    service.call("PutItem", Item=KEY)
    [address] = [address for address in service.memory.contents() if b"/items/" in address.key]
    service.memory.perform(Write(address, envelope.encode(envelope.State(Sized(text, size))), None))
    return service


@pytest.mark.parametrize("size", [10, PARSED_MAX + 1])
@pytest.mark.parametrize("text", [TEXT[:-1], TEXT + b',"Count":7', TEXT + b"," + TEXT, b'{"a":{"S":"\xff"}}'])
def test_no_operation_returns_a_corrupt_item_and_a_put_replaces_it(text, size):
    service = storing(text, size)
    for operation, request in READS.items():
        with pytest.raises(ValueError, match=r"char|byte"):  # which the server reports with status 500
            service.send(operation, request)
    service.call("PutItem", Item=KEY)
    assert service.call("GetItem", Key=KEY) == {"Item": KEY}


def test_an_item_with_other_spacing_is_returned():
    assert storing(b" %b\n" % TEXT, 10).call("GetItem", Key=KEY) == {"Item": KEY}


def test_members_can_be_added_to_checked_json():
    assert checked_json(TEXT + b" ") == TEXT
    for text in (b"{}", b"[1]", b'"}"'):
        with pytest.raises(ValueError, match="not a JSON object"):
            checked_json(text)


def test_a_corrupt_stream_record_is_not_returned(monkeypatch):
    monkeypatch.setattr(records, "compressed", lambda body: body + b',"eventName":"REMOVE","other":{"a":"b"}')
    service = Streamed()
    service.put(1)
    with pytest.raises(orjson.JSONDecodeError):
        service.records()
