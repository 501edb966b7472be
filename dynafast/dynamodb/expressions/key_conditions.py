"""Key conditions: the few conditions that select a partition and a range of its sort keys."""

from typing import Any

from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions.syntax import PATH, VALUE, Node

# Attribute -> an operator, followed by its values.
type KeyConditions = dict[str, tuple[Any, ...]]

_MIRRORED = {"=": "=", "<": ">", "<=": ">=", ">": "<", ">=": "<="}
OPERATORS = frozenset((*_MIRRORED, "BETWEEN", "begins_with"))


def split(condition: Node) -> KeyConditions:
    """The condition on each attribute that a ``KeyConditionExpression`` names."""
    found: KeyConditions = {}
    pending = [condition]
    while pending:
        node = pending.pop()
        if node.operator == "AND":
            pending.extend(reversed(node.operands))
            continue
        name, demanded = comparison(node)
        if name in found:
            raise ValidationError("KeyConditionExpressions must only contain one condition per key")
        found[name] = demanded
    return found


def comparison(node: Node) -> tuple[str, tuple[Any, ...]]:
    """The attribute that a condition is about, and its operator and values."""
    operator = node.operator
    if operator not in OPERATORS:
        raise ValidationError(f"Invalid operator used in KeyConditionExpression: {operator}")
    paths = [operand.operands for operand in node.operands if operand.operator == PATH]
    values = [operand.operands[0] for operand in node.operands if operand.operator == VALUE]
    if len(paths) + len(values) < len(node.operands):
        raise ValidationError("KeyConditionExpressions cannot contain nested operations")
    if node.operands[0].operator != PATH:
        if operator not in _MIRRORED:
            raise _bad_condition(f"{operator} operator must have the key attribute as its first operand")
        operator = _MIRRORED[operator]
    if len(paths) != 1:
        raise _bad_condition(
            "Multiple attribute names used in one condition" if paths else "No key attribute specified"
        )
    if len(paths[0]) > 1:
        raise ValidationError(
            "Invalid KeyConditionExpression: KeyConditionExpressions cannot have conditions on nested attributes"
        )
    return paths[0][0], (operator, *values)


def _bad_condition(text: str) -> ValidationError:
    return ValidationError(f"Invalid condition in KeyConditionExpression: {text}")
