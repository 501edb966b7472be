"""Corners of the API in which Amazon's responses are not the obvious ones."""

import pytest

from tests.dynamodb.service import TABLE, Service, item, key_schema, placeholders

KEY = item(pk="a", sk=1)
INDEX = {"IndexName": "added", "KeySchema": key_schema("gk"), "Projection": {"ProjectionType": "ALL"}}


@pytest.fixture
def service():
    return Service()


@pytest.mark.parametrize("path", ["profile.nickname", "scores[0]"])
def test_removing_below_an_absent_item_does_nothing(service, path):
    service.call("UpdateItem", Key=KEY, UpdateExpression=f"REMOVE {path}")
    assert service.call("GetItem", Key=KEY) == {}
    service.call("PutItem", Item=KEY)
    assert "document path" in service.refusal("UpdateItem", Key=KEY, UpdateExpression=f"REMOVE {path}")


def test_the_element_that_takes_a_removed_ones_place_is_an_updated_one(service):
    service.call("PutItem", Item=KEY | item(scores=[10, 20, 30], gone=1))
    update = {"Key": KEY, "UpdateExpression": "REMOVE scores[0], gone", "ReturnValues": "UPDATED_NEW"}
    assert service.call("UpdateItem", **update) == {"Attributes": item(scores=[20])}


@pytest.mark.parametrize("operands", ["list_append(:l, :l), :l", ":l, list_append(:l, :l)"])
def test_appends_do_not_nest(service, operands):
    update = {"Key": KEY, "UpdateExpression": f"SET a = list_append({operands})", **placeholders(l=[1])}
    assert "not allowed to be used this way" in service.refusal("UpdateItem", **update)


@pytest.mark.parametrize(
    ("operation", "members"),
    [
        ("GetItem", {"Key": KEY, "AttributesToGet": [""]}),
        ("UpdateItem", {"Key": KEY, "AttributeUpdates": {"": {"Action": "DELETE"}}}),
        ("DeleteItem", {"Key": KEY, "Expected": {"": {"Exists": False}}}),
        ("Scan", {"ScanFilter": {"": {"ComparisonOperator": "NULL"}}}),
    ],
)
def test_no_parameter_takes_an_empty_attribute_name(service, operation, members):
    assert "Empty attribute name" in service.refusal(operation, **members)


def test_a_query_of_a_table_without_sort_key_has_one_page(service):
    table = {"TableName": "flat"}
    attributes = TABLE["AttributeDefinitions"][:1]
    service.call(
        "CreateTable",
        **table,
        KeySchema=key_schema("pk"),
        AttributeDefinitions=attributes,
        BillingMode="PAY_PER_REQUEST",
    )
    query = {**table, "KeyConditionExpression": "pk = :a", "Limit": 1, **placeholders(a="a")}
    assert "ExclusiveStartKey" in service.refusal("Query", **query, ExclusiveStartKey=item(pk="a"))
    service.call("PutItem", **table, Item=item(pk="a"))
    assert service.call("Query", **query) == {"Count": 1, "ScannedCount": 1, "Items": [item(pk="a")]}
    assert service.call("Query", **query, ExclusiveStartKey=item(pk="a"))["Items"] == []  # from an older gateway


def test_tables_refuse_repeated_projections_odd_tags_and_double_updates(service):
    twice = INDEX | {"Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["a", "a"]}}
    update = {"AttributeDefinitions": TABLE["AttributeDefinitions"]}
    assert "Duplicate" in service.refusal("UpdateTable", **update, GlobalSecondaryIndexUpdates=[{"Create": twice}])
    both = {"Create": INDEX, "Delete": {"IndexName": "global"}}
    assert "Only one" in service.refusal("UpdateTable", **update, GlobalSecondaryIndexUpdates=[both])
    arn = service.call("DescribeTable")["Table"]["TableArn"]
    service.call("TagResource", ResourceArn=arn, Tags=[{"Key": "größe +-=._:/@", "Value": ""}])
    for tag in ({"Key": "share", "Value": "50%"}, {"Key": "<a>", "Value": "b"}):
        assert "invalid" in service.refusal("TagResource", ResourceArn=arn, Tags=[tag])


def test_a_transaction_reports_its_first_bad_key(service):
    puts = [{"Put": {"TableName": "things", "Item": item(pk=number, sk=1)}} for number in (1, 2)]
    reasons = service.send("TransactWriteItems", {"TransactItems": puts})["CancellationReasons"]
    assert [reason["Code"] for reason in reasons] == ["ValidationError", "None"]


def test_a_deleted_table_is_described_without_its_schema(service):
    described = service.call("DeleteTable")["TableDescription"]
    assert {"TableArn", "TableId", "ItemCount"} <= described.keys()
    assert described.keys().isdisjoint(
        {"KeySchema", "AttributeDefinitions", "CreationDateTime", "LocalSecondaryIndexes"}
    )
