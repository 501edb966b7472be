"""The operations on items: limits, errors, capacity, paging, batches and transactions."""

from random import Random
from typing import Any

import pytest

from tests.dynamodb import generator
from tests.dynamodb.service import TABLE, Json, Service, item, placeholders

KEY = item(pk="p", sk=1)
ONE = "1 validation error detected: "
INVALID = "One or more parameter values were invalid: "


@pytest.fixture
def service() -> Service:
    return Service()


def nested(levels: int) -> Any:
    return "leaf" if levels == 1 else [nested(levels - 1)]


@pytest.mark.parametrize(
    ("operation", "members", "message"),
    [
        ("GetItem", {"Key": item(pk="p")}, "The provided key element does not match the schema"),
        ("GetItem", {"Key": KEY, "TableName": "ab"}, f"{ONE}Value 'ab' at 'tableName' failed to satisfy constraint"),
        ("PutItem", {"Item": item(pk="p")}, f"{INVALID}Missing the key sk in the item"),
        ("PutItem", {"Item": item(pk="", sk=1)}, "One or more parameter values are not valid. The AttributeValue"),
        ("PutItem", {"Item": KEY | item(gk=1)}, f"{INVALID}Type mismatch for Index Key gk Expected: S Actual: N"),
        ("PutItem", {"Item": KEY | {"a": {"NS": ["1", "1.0"]}}}, f"{ONE}Input collection contains duplicates"),
        ("PutItem", {"Item": KEY | {"a": {}}}, "Supplied AttributeValue is empty"),
        ("PutItem", {"Item": KEY | item(a=nested(33))}, f"{ONE}Nesting Levels have exceeded supported limits"),
        ("PutItem", {"Item": KEY | item(a="x" * (409_600 - 7))}, "Item size has exceeded the maximum allowed size"),
        ("UpdateItem", {"Key": KEY, "UpdateExpression": "REMOVE sk"}, f"{INVALID}Cannot update attribute sk."),
        ("UpdateItem", {"Key": KEY, "UpdateExpression": "REMOVE a, a.b"}, f"{ONE}Invalid UpdateExpression: Two"),
        ("Query", {"KeyConditionExpression": "sk = :v", **placeholders(v=1)}, "Query condition missed key schema"),
        ("Scan", {"Limit": 0}, f"{ONE}Value at 'Limit' failed to satisfy constraint"),
        ("Scan", {"IndexName": "global", "ConsistentRead": True}, "Consistent reads are not supported"),
        ("Scan", {"FilterExpression": "a = b", **placeholders(v=1)}, "Value provided in ExpressionAttributeValues"),
        ("Scan", {"FilterExpression": "a = :v", **placeholders(v="x" * 2**22)}, "ExpressionAttributeNames and"),
        ("Scan", {"ProjectionExpression": "a", "AttributesToGet": ["a"]}, "Can not use both expression and non-"),
    ],
)
def test_refusals(service: Service, operation: str, members: Json, message: str) -> None:
    assert service.refusal(operation, **members).startswith(message)
    assert service.call("Scan")["Count"] == 0


@pytest.mark.parametrize("segments", [1, 3, 200])
def test_segments_of_a_scan_have_each_item_once(service: Service, segments: int) -> None:
    for number in range(40):
        service.call("PutItem", Item=item(pk=f"p{number % 20}", sk=number))
    found = []
    for segment in range(segments):
        members = {"Segment": segment, "TotalSegments": segments, "Limit": 3}
        while True:
            page = service.call("Scan", **members)
            found += [int(one["sk"]["N"]) for one in page["Items"]]
            if "LastEvaluatedKey" not in page:
                break
            members["ExclusiveStartKey"] = page["LastEvaluatedKey"]
    assert sorted(found) == list(range(40))


def test_items_at_the_limits_are_stored(service: Service) -> None:
    for stored in (KEY | item(a=nested(32)), KEY | item(a="x" * (409_600 - 8))):
        service.call("PutItem", Item=stored)
        assert service.call("GetItem", Key=KEY) == {"Item": stored}


@pytest.mark.parametrize(("operation", "feature"), [("CreateBackup", "backups"), ("ListExports", "exports")])
def test_missing_features_are_refused_by_name(service: Service, operation: str, feature: str) -> None:
    body = service.send(operation, {})
    assert body["__type"].endswith("#UnknownOperationException")
    assert feature in body["message"]


def test_members_of_any_json_type_are_served_or_refused(service: Service) -> None:
    random = Random(2)

    def spoil(value: Any) -> Any:
        if not isinstance(value, dict | list) or not value or random.random() < 0.2:
            return random.choice([None, 1, -1.5, True, "", "x", [], [None], {}, {"x": None}])
        spoilt = value.copy()
        at = random.choice(list(value)) if isinstance(value, dict) else random.randrange(len(value))
        spoilt[at] = spoil(value[at])
        return spoilt

    put = {"TableName": "things", "Item": KEY | generator.attributes(random)}
    others = [
        ("CreateTable", TABLE),
        ("BatchGetItem", {"RequestItems": {"things": {"Keys": [KEY], "AttributesToGet": ["a"]}}}),
        ("TransactWriteItems", {"TransactItems": [{"Put": put}]}),
        ("TransactGetItems", {"TransactItems": [{"Get": {"TableName": "things", "Key": KEY}}]}),
    ]
    kinds = set()
    for _ in range(3000):
        operation, request = random.choice(
            [generator.on_item(random, KEY), generator.on_partition(random), random.choice(others)]
        )
        body = service.send(operation, spoil(generator.with_placeholders({"TableName": "things", **request})))
        kinds.add(body.get("__type", "").rpartition("#")[2])
    assert {"", "SerializationException", "ValidationException"} <= kinds


def test_an_update_that_only_removes_creates_no_item(service: Service) -> None:
    service.call("UpdateItem", Key=KEY, UpdateExpression="REMOVE a")
    assert service.call("GetItem", Key=KEY) == {}
    service.call("UpdateItem", Key=KEY)
    assert service.call("GetItem", Key=KEY) == {"Item": KEY}


def test_capacity_follows_what_changes_in_each_index(service: Service) -> None:
    def put(**attributes: Any) -> Json:
        return service.call("PutItem", Item=KEY | item(**attributes), ReturnConsumedCapacity="INDEXES")[
            "ConsumedCapacity"
        ]

    assert put(gk="a", lk="a", pad="x" * 2000)["CapacityUnits"] == 4
    assert put(gk="b", lk="a") == {
        "TableName": "things",
        "CapacityUnits": 4,
        "Table": {"CapacityUnits": 2},
        "GlobalSecondaryIndexes": {"global": {"CapacityUnits": 2}},
    }
    assert service.call("GetItem", Key=KEY, ReturnConsumedCapacity="TOTAL")["ConsumedCapacity"]["CapacityUnits"] == 0.5


def test_the_limit_applies_before_the_filter_and_a_local_index_fetches(service: Service) -> None:
    for number in range(3):
        service.call("PutItem", Item=item(pk="p", sk=number, lk=str(number), a=number))
    request = {"KeyConditionExpression": "pk = :p", "FilterExpression": "a > :a", **placeholders(p="p", a=1)}
    first = service.call("Query", IndexName="local", Limit=2, **request)
    assert first == {"Items": [], "Count": 0, "ScannedCount": 2, "LastEvaluatedKey": item(pk="p", sk=1, lk="1")}
    rest = service.call("Query", IndexName="local", ExclusiveStartKey=first["LastEvaluatedKey"], **request)
    assert rest == {"Items": [item(pk="p", sk=2, lk="2")], "Count": 1, "ScannedCount": 1}


def test_a_batch_is_validated_whole_and_its_response_is_bounded(service: Service) -> None:
    keys = [item(pk=str(number), sk=1) for number in range(50)]
    puts = [{"PutRequest": {"Item": key | item(pad="x" * 400_000)}} for key in keys]
    assert "duplicates" in service.refusal("BatchWriteItem", RequestItems={"things": [*puts[:2], puts[0]]})
    assert service.call("Scan")["Count"] == 0
    for some in (puts[:25], puts[25:]):
        assert service.call("BatchWriteItem", RequestItems={"things": some}) == {"UnprocessedItems": {}}
    response = service.call("BatchGetItem", RequestItems={"things": {"Keys": keys}})
    assert len(response["Responses"]["things"]) == 41
    assert response["UnprocessedKeys"] == {"things": {"Keys": keys[41:]}}


def test_a_cancelled_transaction_has_a_reason_per_action(service: Service) -> None:
    service.call("PutItem", Item=KEY)
    on, other = {"TableName": "things"}, item(pk="q", sk=1)
    add = {"Update": on | {"Key": other, "UpdateExpression": "ADD a :v", **placeholders(v=1)}}
    check = {"Key": KEY, "ConditionExpression": "attribute_exists(a)", "ReturnValuesOnConditionCheckFailure": "ALL_OLD"}
    body = service.send("TransactWriteItems", {"TransactItems": [add, {"ConditionCheck": on | check}]})
    assert body["CancellationReasons"] == [
        {"Code": "None"},
        {"Code": "ConditionalCheckFailed", "Message": "The conditional request failed", "Item": KEY},
    ]
    for kind in ("WriteCapacityUnits", "ReadCapacityUnits"):
        body = service.call(
            "TransactWriteItems", TransactItems=[add], ClientRequestToken="t", ReturnConsumedCapacity="TOTAL"
        )
        assert body == {"ConsumedCapacity": [{"TableName": "things", "CapacityUnits": 2, kind: 2}]}
    gets = [{"Get": on | {"Key": key, "ProjectionExpression": "a"}} for key in (other, KEY)]
    assert service.call("TransactGetItems", TransactItems=gets) == {"Responses": [{"Item": item(a=1)}, {}]}
