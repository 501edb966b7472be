"""The parameters that preceded expressions, translated into the same trees."""

from collections import Counter
from collections.abc import Sized
from typing import Any, NamedTuple

from dynafast.dynamodb.data.values import (
    ITEM_MAX,
    SCALARS,
    SETS,
    TYPES,
    Value,
    check_name,
    normal_item,
    normal_value,
    scalar,
    type_of,
)
from dynafast.dynamodb.errors import ValidationError, invalid
from dynafast.dynamodb.expressions import key_conditions, paths
from dynafast.dynamodb.expressions.syntax import PATH, VALUE, Node
from dynafast.dynamodb.expressions.updates import UpdateAction, UpdateExpression

ENTRIES_MAX = ITEM_MAX // 3  # in one parameter: more attributes than fit an item


class _Comparison(NamedTuple):
    operator: str
    values: int | None  # None: one or more
    types: frozenset[str] | tuple[str, ...] = SCALARS


_COMPARISONS = {
    "EQ": _Comparison("=", 1, TYPES),
    "NE": _Comparison("<>", 1, TYPES),
    "LT": _Comparison("<", 1),
    "LE": _Comparison("<=", 1),
    "GT": _Comparison(">", 1),
    "GE": _Comparison(">=", 1),
    "BETWEEN": _Comparison("BETWEEN", 2),
    "IN": _Comparison("IN", None),
    "NULL": _Comparison("attribute_not_exists", 0),
    "NOT_NULL": _Comparison("attribute_exists", 0),
    "BEGINS_WITH": _Comparison("begins_with", 1, ("S", "B")),
    "CONTAINS": _Comparison("contains", 1, (*SCALARS, "BOOL", "NULL")),
    "NOT_CONTAINS": _Comparison("contains", 1, (*SCALARS, "BOOL", "NULL")),
}


def _check_count(parameter: str, entries: Sized) -> None:
    if len(entries) > ENTRIES_MAX:
        raise invalid(f"{parameter} can name at most {ENTRIES_MAX} attributes")


def projection(request: dict[str, Any]) -> paths.Tree | None:
    """The paths of ``AttributesToGet``."""
    if "AttributesToGet" not in request:
        return None
    _check_count("AttributesToGet", request["AttributesToGet"])
    for name, count in Counter(request["AttributesToGet"]).items():
        check_name(name)
        if count > 1:
            raise invalid(f"Duplicate value in attribute name: {name}")
    return paths.merge((name,) for name in request["AttributesToGet"])


def condition(request: dict[str, Any], parameter: str) -> Node | None:
    """``Expected``, ``QueryFilter`` or ``ScanFilter``, joined by the request's ``ConditionalOperator``."""
    entries = request.get(parameter, {})
    _check_count(parameter, entries)
    connective = request.get("ConditionalOperator")
    if connective is not None:
        if not entries:
            raise ValidationError("ConditionalOperator cannot be used without Filter or Expected")
        if len(entries) == 1:
            raise ValidationError(
                "ConditionalOperator can only be used when Filter or Expected has two or more elements"
            )
        if connective not in ("AND", "OR"):
            raise ValidationError("Failed to satisfy constraint: Member must satisfy enum value set: [ALL, OR]")
    if not entries:
        return None
    translate = _expectation if parameter == "Expected" else _comparison
    return Node(connective or "AND", tuple(translate(name, entry) for name, entry in entries.items()))


def key_condition(entries: dict[str, Any]) -> key_conditions.KeyConditions:
    """The condition on each attribute that ``KeyConditions`` names."""
    _check_count("KeyConditions", entries)
    nodes = {name: _comparison(name, entry) for name, entry in entries.items()}
    if any(node.operator not in key_conditions.OPERATORS for node in nodes.values()):
        raise ValidationError("Attempted conditional constraint is not an indexable operation")
    return {name: (node.operator, *(value.operands[0] for value in node.operands[1:])) for name, node in nodes.items()}


def _expectation(name: str, entry: dict[str, Any]) -> Node:
    def refusal(text: str) -> ValidationError:
        return invalid(f"{text} for Attribute: {name}")

    operator, exists = entry.get("ComparisonOperator"), entry.get("Exists")
    if "Value" in entry and "AttributeValueList" in entry:
        raise refusal("Value and AttributeValueList cannot be used together")
    if operator is not None:
        if exists is not None:
            raise refusal("Exists and ComparisonOperator cannot be used together")
        if operator not in ("NULL", "NOT_NULL") and "Value" not in entry and "AttributeValueList" not in entry:
            raise refusal(f"Value or AttributeValueList must be used with ComparisonOperator: {operator}")
    elif "AttributeValueList" in entry:
        raise refusal("AttributeValueList can only be used with a ComparisonOperator")
    elif exists is False:
        if "Value" in entry:
            raise refusal("Value cannot be used when Exists is false")
        operator = "NULL"
    elif "Value" in entry:
        operator = "EQ"
    else:
        raise refusal(f"Value must be provided when Exists is {'true' if exists else 'null'}")
    values = [entry["Value"]] if "Value" in entry else entry.get("AttributeValueList", [])
    return _comparison(name, {"ComparisonOperator": operator, "AttributeValueList": values})


def _comparison(name: str, entry: dict[str, Any]) -> Node:
    check_name(name)
    operator = entry["ComparisonOperator"]
    if operator not in _COMPARISONS:
        raise invalid("Invalid comparison operator")
    values = [normal_value(value) for value in entry.get("AttributeValueList", ())]
    _check_values(operator, values)
    path = Node(PATH, (name,))
    node = Node(_COMPARISONS[operator].operator, (path, *(Node(VALUE, (value,)) for value in values)))
    if operator == "NOT_CONTAINS":  # unlike NOT contains(...), it is false of a missing attribute
        return Node("AND", (Node("attribute_exists", (path,)), Node("NOT", (node,))))
    return node


def _check_values(operator: str, values: list[Value]) -> None:
    comparison = _COMPARISONS[operator]
    if len(values) != (max(len(values), 1) if comparison.values is None else comparison.values):
        raise invalid(f"Invalid number of argument(s) for the {operator} ComparisonOperator")
    kinds = set(map(type_of, values))
    if len(kinds) > 1:
        raise invalid("AttributeValues inside AttributeValueList must be of same type")
    for kind in kinds.difference(comparison.types):
        raise invalid(f"ComparisonOperator {operator} is not valid for {kind} AttributeValue type")
    if operator == "BETWEEN" and scalar(values[0]) > scalar(values[1]):
        raise ValidationError(
            "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound"
        )


def update(entries: dict[str, Any]) -> UpdateExpression:
    """``AttributeUpdates``."""
    _check_count("AttributeUpdates", entries)
    for name in entries:
        check_name(name)
    values = normal_item({name: entry["Value"] for name, entry in entries.items() if "Value" in entry})
    actions = [((name,), _action(entry.get("Action", "PUT"), values.get(name))) for name, entry in entries.items()]
    return UpdateExpression(actions, mismatch="Type mismatch for attribute to update")


def _action(verb: str, value: Value | None) -> UpdateAction:
    if value is None:
        if verb != "DELETE":
            raise invalid("Only DELETE action is allowed when no attribute value is specified")
        return UpdateAction("REMOVE")
    kind = type_of(value)
    if verb == "DELETE" and kind not in SETS:
        raise invalid(f"DELETE action with value is not supported for the type {kind}")
    if verb == "ADD" and kind not in (*SETS, "N", "L"):
        raise invalid(f"ADD action is not supported for the type {kind}")
    return UpdateAction("SET" if verb == "PUT" else verb, Node(VALUE, (value,)))
