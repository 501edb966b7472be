"""Seeded requests. Few names and values, so that conditions often hold and paths often exist."""

import re
from random import Random

from tests.dynamodb.service import Json, item, wire

VALUES = {
    ":s": {"S": "ab"},
    ":t": {"S": "abc"},
    ":n": {"N": "2"},
    ":x": {"N": "-1.5"},
    ":b": {"B": "YWI="},
    ":yes": {"BOOL": True},
    ":null": {"NULL": True},
    ":ss": {"SS": ["ab", "c"]},
    ":c": {"SS": ["c"]},
    ":ns": {"NS": ["2", "10"]},
    ":l": wire(["ab", 2, {"a": 2}]),
    ":m": wire({"a": "ab", "b": [2, 3]}),
    ":type": {"S": "N"},
}
PATHS = ["a", "b", "#c", "d", "m", "m.a", "m.b[1]", "m.z", "l", "l[0]", "l[1]", "l[2].a", "l[7]", "a.b"]
SCALARS = [":s", ":t", ":n", ":x"]
COMPARATORS = ["=", "<>", "<", "<=", ">", ">="]


def attributes(random: Random) -> Json:
    chosen = {name: VALUES[random.choice([*VALUES, *SCALARS, ":n"])] for name in "abc" if random.random() < 0.85}
    return chosen | {"m": VALUES[":m"], "l": VALUES[":l"]}


def condition(random: Random, depth: int = 2) -> str:
    if depth and random.random() < 0.35:
        left, right = condition(random, depth - 1), condition(random, depth - 1)
        return random.choice([f"{left} AND {right}", f"{left} or {right}", f"NOT ({left} OR {right})"])
    path, value, scalar = random.choice(PATHS), random.choice(list(VALUES)), random.choice(SCALARS)
    return random.choice(
        [
            f"{path} {random.choice(COMPARATORS)} {scalar}",
            f"{path} {random.choice(COMPARATORS[:2])} {value}",
            f"{path} BETWEEN {random.choice([':x AND :n', ':s AND :t'])}",
            f"{path} IN ({scalar}, {value})",
            f"attribute_exists({path})",
            f"attribute_not_exists({path})",
            f"attribute_type({path}, :type)",
            f"begins_with({path}, :s)",
            f"contains({path}, {scalar})",
            f"size({path}) {random.choice(COMPARATORS)} :n",
        ]
    )


def update(random: Random) -> str:
    clauses = []
    for verb in random.sample(["SET", "REMOVE", "ADD", "DELETE"], random.choice([1, 1, 2])):
        path, other, value = random.choice(PATHS), random.choice(PATHS), random.choice(list(VALUES))
        if path != other and path.startswith(other):  # dynalite dies of a value that is put into itself
            other = "b"
        operands = {
            "SET": [value, other, f"{other} + :n", f"if_not_exists({other}, :n) - :x", f"list_append({other}, :l)"],
            "REMOVE": [""],
            "ADD": [":n", ":ss", ":ns"],
            "DELETE": [":ss", ":c"],
        }
        clauses.append(f"{verb} {path} {'=' if verb == 'SET' else ''} {random.choice(operands[verb])}".strip())
    return " ".join(clauses)


def projection(random: Random) -> str:
    return ", ".join(random.sample(PATHS, random.randint(1, 3)))


def with_placeholders(request: Json) -> Json:
    """A request with the names and values that its expressions use."""
    text = " ".join(value for name, value in request.items() if name.endswith("Expression"))
    known = VALUES | {":p": {"S": "fixed"}, ":low": {"N": "3"}, ":high": {"N": "8"}}
    values = {name: known[name] for name in re.findall(r":\w+", text) if name in known}
    names = {"ExpressionAttributeNames": {"#c": "c"}} if "#c" in text else {}
    return request | names | ({"ExpressionAttributeValues": values} if values else {})


def _legacy_comparison(random: Random) -> Json:
    operator = random.choice(["EQ", "NE", "LT", "GE", "NULL", "NOT_NULL", "BEGINS_WITH", "CONTAINS", "IN"])
    values = {} if "NULL" in operator else {"AttributeValueList": [VALUES[random.choice(SCALARS)]]}
    return {random.choice("abcd"): {"ComparisonOperator": operator, **values}}


def on_item(random: Random, key: Json) -> tuple[str, Json]:
    """An operation on one item, and its request."""
    old = {"ReturnValues": random.choice(["NONE", "ALL_OLD"])}
    returned = {"ReturnValues": random.choice(["NONE", "ALL_OLD", "ALL_NEW", "UPDATED_OLD", "UPDATED_NEW"])}
    change = {"Action": random.choice(["PUT", "ADD", "DELETE"]), "Value": VALUES[random.choice([":n", ":ss"])]}
    write = random.choice([{"PutRequest": {"Item": key | attributes(random)}}, {"DeleteRequest": {"Key": key}}])
    return random.choice(
        [
            ("BatchWriteItem", {"RequestItems": {"things": [write] * random.randint(1, 2)}}),
            ("BatchGetItem", {"RequestItems": {"things": {"Keys": [key] * random.randint(1, 2)}}}),
            ("GetItem", {"Key": key, "ProjectionExpression": projection(random)}),
            ("PutItem", {"Item": key | attributes(random), "ConditionExpression": condition(random), **old}),
            ("PutItem", {"Item": key | item(z=1), "Expected": _legacy_comparison(random), **old}),
            ("DeleteItem", {"Key": key, "ConditionExpression": condition(random), **old}),
            ("UpdateItem", {"Key": key, "UpdateExpression": update(random), **returned}),
            ("UpdateItem", {"Key": key, "UpdateExpression": update(random), **returned}),
            ("UpdateItem", {"Key": key, "UpdateExpression": update(random), "ConditionExpression": condition(random)}),
            ("UpdateItem", {"Key": key, "AttributeUpdates": {random.choice("abd"): change}, **returned}),
        ]
    )


def on_partition(random: Random) -> tuple[str, Json]:
    """A query or scan of the items whose partition key is "fixed"."""
    if random.random() < 0.2:
        return "Scan", {"FilterExpression": f"pk = :p AND ({condition(random, 0)})", "Select": "COUNT"}
    on_sort = random.choice(["", " AND sk BETWEEN :low AND :high", f" AND sk {random.choice(COMPARATORS)} :low"])
    options = {
        "FilterExpression": condition(random),
        "ProjectionExpression": projection(random),
        "Limit": random.randint(1, 5),
        "ScanIndexForward": False,
        "ExclusiveStartKey": item(pk="fixed", sk=5),
    }
    chosen = {name: value for name, value in options.items() if random.random() < 0.35}
    if random.random() < 0.2:
        return "Query", {"IndexName": "global", "KeyConditionExpression": f"gk = :p{on_sort}", "Limit": 3}
    return "Query", {"KeyConditionExpression": f"pk = :p{on_sort}", **chosen}
