"""Expressions and numbers: their meaning, Amazon's messages, and a seeded fuzz test of the parser."""

import re
from collections import Counter
from random import Random

import pytest

from dynafast.dynamodb.data import numbers
from dynafast.dynamodb.data.values import value_size
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions.updates import UpdateExpression
from tests.dynamodb import generator
from tests.dynamodb.service import Json, Service, item, placeholders

KEY = item(pk="p", sk=1)


@pytest.mark.parametrize(
    ("text", "canonical", "size"),
    [
        ("-0.0", "0", 1),
        ("+1.50", "1.5", 3),
        ("1e2", "100", 2),
        ("-.5E-2", "-0.005", 3),
        ("0012.", "12", 2),
        ("9" * 38, "9" * 38, 20),
        ("1E125", "1" + "0" * 125, 2),
        ("1E-130", "0." + "0" * 129 + "1", 2),
    ],
)
def test_numbers_have_one_form(text: str, canonical: str, size: int) -> None:
    assert numbers.canonical(text) == canonical
    assert value_size({"N": canonical}) == size


@pytest.mark.parametrize("text", ["", " 1", "1e", ".", "NaN", "1_0", "1E126", "1E-131", "1" * 39, "1e" + "9" * 5000])
def test_bad_numbers_are_refused(text: str) -> None:
    with pytest.raises(ValidationError):
        numbers.canonical(text)


def test_arithmetic_is_exact_or_refused() -> None:
    assert numbers.add("9" * 37 + "8", "1") == "9" * 38
    assert numbers.subtract("0.3", "0.1") == "0.2"
    with pytest.raises(ValidationError, match="38 significant digits"):
        numbers.add("1" + "0" * 30, "0.0000000001")


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("", "The expression can not be empty;"),
        ("a = = :n", 'Syntax error; token: "=", near: "= = :n"'),
        ("a = :n AND", 'Syntax error; token: "<EOF>", near: "AND"'),
        ("!!!", 'Syntax error; token: "!", near: "!!"'),
        ("((a = :n))", "The expression has redundant parentheses;"),
        ("(" * 2000 + "a = :n" + ")" * 2000, "The expression has redundant parentheses;"),
        ("Status = :n", "Attribute name is a reserved keyword; reserved keyword: Status"),
        ("foo(a)", "Invalid function name; function: foo"),
        ("size(a)", "The function is not allowed to be used this way in an expression; function: size"),
        ("a = :nope", "An expression attribute value used in expression is not defined; attribute value: :nope"),
        ("NOT " * 1000 + "a = :n", "The expression contains too many operators; operator count: 1001"),
        ("a" + ".a" * 32 + " = :n", "The document path has too many nesting levels; nesting levels: 33"),
        ("a" * 4092 + " = :n", "Expression size has exceeded the maximum allowed size;"),
    ],
    ids=lambda text: text[:20],
)
def test_a_bad_filter_gets_amazons_message(expression: str, message: str) -> None:
    request = generator.with_placeholders({"FilterExpression": expression})
    assert Service().refusal("Scan", **request) == f"Invalid FilterExpression: {message}"


@pytest.mark.parametrize(
    ("expression", "count"),
    [
        ("a = :n OR a = :x AND a = :x", 1),
        ("(a = :n OR a = :x) AND a = :x", 0),
        ("NOT a = :x AND (attribute_exists(a))", 1),
        ("(size(s)) > (:n)", 1),  # in UTF-16
        ("absent <> :n", 1),
        ("absent < :n", 0),
        ("NOT " * 298 + "a = :n", 1),
    ],
    ids=lambda text: str(text)[:30],
)
def test_conditions(expression: str, count: int) -> None:
    service = Service()
    service.call("PutItem", Item=KEY | item(s="é𝄞") | {"a": {"N": "2.0"}})
    assert service.call("Scan", **generator.with_placeholders({"FilterExpression": expression}))["Count"] == count


@pytest.mark.parametrize(
    ("expression", "values", "changed"),
    [
        ("SET a = b, b = a", {}, {"a": 2, "b": 1}),
        ("SET a = (a - :v), z = if_not_exists(z, :v) + :v", {"v": 3}, {"a": -2, "z": 6}),
        ("REMOVE l[0], l[2] SET l[1] = :v, l[9] = b, l[8] = a", {"v": "x"}, {"l": ["x", 1, 2]}),
        ("ADD s :v", {"v": {"y", "w"}}, {"s": {"w", "x", "y"}}),
        ("DELETE s :v", {"v": {"x", "y"}}, {"s": None}),
    ],
)
def test_updates_read_the_item_as_it_was(expression: str, values: Json, changed: Json) -> None:
    service, before = Service(), {"a": 1, "b": 2, "l": [7, 8, 9], "s": {"x", "y"}}
    service.call("PutItem", Item=KEY | item(**before))
    response = service.call(
        "UpdateItem", Key=KEY, UpdateExpression=expression, ReturnValues="ALL_NEW", **placeholders(**values)
    )
    assert response["Attributes"] == KEY | item(**{name: value for name, value in (before | changed).items() if value})


@pytest.mark.parametrize(
    "expression",
    [
        "SET " + ",".join(f"a{number}=l" for number in range(550)),
        "SET a=" + "list_append(l,if_not_exists(z," * 120 + "l" + "))" * 120,
    ],
    ids=["copies", "concatenations"],
)
def test_an_update_that_multiplies_a_value_is_refused_before_it_is_built(expression: str) -> None:
    service = Service()
    service.call("PutItem", Item=KEY | item(l=["x"] * 50_000))
    with pytest.MonkeyPatch.context() as patch:
        patch.delattr(UpdateExpression, "_update_map")
        assert service.refusal("UpdateItem", Key=KEY, UpdateExpression=expression).startswith("Item size to update")


@pytest.mark.slow
def test_mutated_expressions_are_served_or_refused() -> None:
    """Any exception but an error of the API fails the test."""
    random, service, outcomes = Random(1), Service(), Counter[str]()
    noise = [*"()[].,=<>+-#:é\0 '", "AND", "NOT", "IN", "SET", "ADD", "size", "size(", "0", "9" * 30, *generator.VALUES]
    kinds = [
        ("Scan", "FilterExpression", generator.condition),
        ("Query", "KeyConditionExpression", lambda _: "pk = :p AND sk BETWEEN :low AND :high"),
        ("DeleteItem", "ConditionExpression", generator.condition),
        ("GetItem", "ProjectionExpression", generator.projection),
        ("UpdateItem", "UpdateExpression", generator.update),
    ]
    for _ in range(3000):
        operation, parameter, make = random.choice(kinds)
        tokens = re.findall(r"[#:]?\w+|<>|<=|>=|\S", make(random))
        for _ in range(random.randrange(3)):
            at = random.randrange(len(tokens) + 1)
            tokens[at : at + random.randrange(2)] = random.choices(noise + tokens, k=random.randrange(3))
        service.call("PutItem", Item=KEY | generator.attributes(random))
        request = generator.with_placeholders({"TableName": "things", "Key": KEY, parameter: " ".join(tokens)})
        body = service.send(operation, request)
        outcomes["syntax" if "Syntax" in body.get("message", "") else body.get("__type", "served")] += 1
    assert len(outcomes) == 4, outcomes
    assert min(outcomes.values()) > 50, outcomes
