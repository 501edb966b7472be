"""Seeded statements. DYNAFAST_FUZZ sets their number."""

import os
import re
from random import Random

import orjson

from tests.dynamodb import generator
from tests.dynamodb.service import Service, item, wire

CASES = int(os.environ.get("DYNAFAST_FUZZ", "3000"))
KEY = "pk = 'a' AND sk = 1"
VALID = [
    "SELECT a, m.b[1], m['a'] FROM things WHERE pk IN ['a', ?] AND sk BETWEEN -1 AND 2.5e0 ORDER BY pk DESC, sk",
    'SELECT * FROM "things"."local" WHERE pk = ? AND (begins_with(lk, \'x\') OR NOT size(lk) > 1) -- done',
    "SELECT * FROM things.global WHERE gk = 'g' AND sk NOT IN (1, 2) OR a IS NOT MISSING AND contains(l, ?) = true",
    "INSERT INTO things VALUE {'pk': ?, 'sk': 1, 'l': [null, {'a': <<1, 2>>}], 'gk': 'g', 'yes': TRUE}",
    f"UPDATE things SET n = n + 1, l = list_append(l, [?]) REMOVE m.a WHERE {KEY} RETURNING MODIFIED NEW *",
    f"FROM things WHERE {KEY} SET s = set_add(s, <<'a'>>), a = if_not_exists(a, ?) RETURNING ALL OLD *",
    f"DELETE FROM things WHERE {KEY} AND attribute_type(n, 'S') /* never */ RETURNING ALL OLD *",
    f"EXISTS(SELECT * FROM things WHERE {KEY} AND attribute_exists(n))",
]
split = re.compile(r"""'[^']*'|"[^"]*"|\w+|<<|>>|\S""").findall
WORDS = sorted(
    {word for text in VALID for word in split(text)} | {"''", '""', "'", "\0", "é", "1e999", "9" * 5000, ";"}
)


def mutated(random):
    words = split(random.choice(VALID))
    for _ in range(random.choice([0, 1, 1, 1, 2, 4])):
        at, other = random.randrange(len(words) + 1), split(random.choice(VALID))
        start = random.randrange(len(other))
        replacement = random.choice([[], [random.choice(WORDS)], other[start : start + random.randint(1, 6)]])
        words[at : at + random.choice([0, 1, 1, 3])] = replacement
    return " ".join(words)


def test_any_statement_is_served_or_refused():
    """The service lets every exception through that is not an error of the API."""
    service, served = Service(), 0
    for seed in range(CASES):
        random = Random(seed)
        service.call("PutItem", Item=item(pk="a", sk=1, n=1, gk="g", lk="x") | generator.attributes(random))
        parameters = [random.choice([wire("a"), *generator.VALUES.values()]) for _ in range(3)]
        entry = {"Statement": mutated(random), "Parameters": parameters}
        operation = random.choice(["ExecuteStatement"] * 2 + ["BatchExecuteStatement", "ExecuteTransaction"])
        body = service.send(operation, entry | {"Statements": [entry], "TransactStatements": [entry]})
        assert "InternalServerError" not in str(body), entry
        served += "Items" in body
    assert served > CASES / 100


def key_condition(random, depth=3):
    if depth and random.random() < 0.7:
        left, right = key_condition(random, depth - 1), key_condition(random, depth - 1)
        return random.choice([f"{left} AND {right}"] * 3 + [f"({left} OR {right})"] * 2 + [f"NOT ({left} OR {right})"])
    low, high = sorted(random.choices([":k0", ":k1", ":k2", ":k3"], k=2))
    return random.choice(
        [
            f"pk = {random.choice([':s', ':t'])}",
            "pk IN (:t, :s)",
            f"sk {random.choice(generator.COMPARATORS)} {low}",
            f"{low} {random.choice(generator.COMPARATORS)} sk",
            f"sk BETWEEN {low} AND {high}",
            f"sk IN ({low}, {high})",
            generator.condition(random, 0).replace("#c", "c"),
        ]
    )


def test_a_select_finds_what_a_scan_with_the_same_filter_finds():
    values = generator.VALUES | {f":k{number}": wire(number) for number in range(4)}
    service, found = Service(), 0
    for number in range(12):
        key = item(pk=["ab", "abc", "b"][number % 3], sk=number // 3)
        service.call("PutItem", Item=key | generator.attributes(Random(number)))
    for seed in range(CASES // 10):
        random = Random(seed)
        text = random.choice(["pk IN (:s, :t) AND ", ""]) + key_condition(random)
        used = re.findall(r":\w+", text)
        given = {"ExpressionAttributeValues": {name: values[name] for name in used}} if used else {}
        expected = service.call("Scan", FilterExpression=text, **given)["Items"]
        request = {
            "Statement": "SELECT * FROM things WHERE " + re.sub(r":\w+", "?", text),
            "Parameters": [values[name] for name in used] or None,
            "Limit": random.choice([1, 3, 100]),
        }
        rows = (page := service.call("ExecuteStatement", **request))["Items"]
        while "NextToken" in page:
            rows += (page := service.call("ExecuteStatement", **request, NextToken=page["NextToken"]))["Items"]
        assert sorted(map(orjson.dumps, rows)) == sorted(map(orjson.dumps, expected)), text
        found += len(rows)
    assert found > CASES / 10
