"""Global indexes whose keys have several attributes."""

from itertools import product
from operator import eq, ge, gt, le, lt
from random import Random

import pytest

from dynafast.dynamodb.background import janitor
from dynafast.dynamodb.steps import Address
from dynafast.dynamodb.tables import catalog
from tests.dynamodb.compound_keys import TYPES, creation
from tests.dynamodb.service import Service, item, placeholders

TEXTS = ["a", "a\0", "a\0\x01b", "ab"]
ROWS = [dict(zip(TYPES, row, strict=True)) for row in product(["a", "ab"], ["bc", "c"], TEXTS, [-1, 2, 10], "xy")]


@pytest.fixture(scope="module")
def service():
    """Half of the items are older than the index."""
    service = Service()
    service.call("PutItem", Item=item(pk="sparse", sk=0, h1="a", h2="bc", r1="a", r2=2))
    for number, row in enumerate(Random(1).sample(ROWS, len(ROWS))):
        if number == len(ROWS) // 2:
            service.call("UpdateTable", **creation("HHRRR"))
        service.call("PutItem", Item=item(pk="p", sk=number, **row))
    service.memory.run(janitor.rewrite(service.memory.context()))
    return service


def query(service, condition, values, **more):
    rows, request = [], {"IndexName": "compound", "KeyConditionExpression": condition, **placeholders(**values), **more}
    while True:
        page = service.call("Query", Limit=5, **request)
        rows += [{name: row[name] for name in TYPES} for row in page["Items"]]
        if "LastEvaluatedKey" not in page:
            return rows
        request["ExclusiveStartKey"] = page["LastEvaluatedKey"]


@pytest.mark.parametrize("count", [2, 3, 4, 5])
@pytest.mark.parametrize(("operator", "test"), [("=", eq), ("<", lt), ("<=", le), (">", gt), (">=", ge)])
def test_a_query_selects_by_leading_attributes_in_their_order(service, count, operator, test):
    values = dict(list({"h1": "a", "h2": "bc", "r1": "a\0", "r2": 2, "r3": "x"}.items())[:count])
    *equal, last = values
    if count == 2:
        operator, test = "=", eq
    condition = " AND ".join([f"{last} {operator} :{last}", *(f"{name} = :{name}" for name in equal)])
    expected = [
        item(**row)
        for row in ROWS
        if all(row[name] == values[name] for name in equal) and test(row[last], values[last])
    ]
    assert query(service, condition, values) == expected
    assert query(service, condition, values, ScanIndexForward=False) == expected[::-1]


def test_a_scan_has_the_items_with_all_attributes(service):
    assert service.call("Scan", IndexName="compound", Select="COUNT")["Count"] == len(ROWS)


@pytest.mark.parametrize(
    ("condition", "message"),
    [
        ("h1 = :v", "missed key schema element: h2"),
        ("h1 = :v AND h2 > :v", "not supported"),
        ("h1 = :v AND h2 = :v AND r3 = :v", "attributes r1, r2 must have equality conditions"),
        ("h1 = :v AND h2 = :v AND r1 > :v AND r2 = :v", "attributes r1 must have equality conditions"),
        ("h1 = :v AND h2 = :v AND pk = :v", "missed key schema element: r1"),
    ],
)
def test_a_key_condition_may_leave_no_gap(service, condition, message):
    request = {"IndexName": "compound", "KeyConditionExpression": condition, **placeholders(v="a")}
    assert message in service.refusal("Query", **request)


def test_the_attributes_of_a_key_share_its_size_limit():
    service, key = Service(), item(pk="p", sk=1)
    service.call("UpdateTable", **creation("HHRRR"))
    service.call("PutItem", Item=key | item(r1="x" * 1000))
    update = {"Key": key, "UpdateExpression": "SET r3 = :v"}
    assert "Size limit exceeded" in service.refusal("UpdateItem", **update, **placeholders(v="x" * 25))
    assert "Type mismatch" in service.refusal("UpdateItem", **update, **placeholders(v=1))
    service.call("UpdateItem", **update, **placeholders(v="x" * 24))


@pytest.mark.parametrize(("kinds", "names"), [("HHHHH", "abcde"), ("HRRRRR", "abcdef"), ("HRH", "abc"), ("HHR", "aba")])
def test_a_key_has_up_to_four_distinct_attributes_of_each_kind(kinds, names):
    assert "KeySchema" in Service().refusal("UpdateTable", **creation(kinds, names))


def test_older_gateways_cannot_read_the_table_while_it_has_such_an_index():
    service = Service()

    def stored():
        return service.memory.contents()[Address(catalog.KEY, b"things")][:3]

    service.call("UpdateTable", **creation("HHHHRRRR", "abcdefgh"))
    assert (stored(), service.call("ListTables")["TableNames"]) == (b"DT2", ["things"])
    service.call("UpdateTable", GlobalSecondaryIndexUpdates=[{"Delete": {"IndexName": "compound"}}])
    assert stored() == b"DT1"
