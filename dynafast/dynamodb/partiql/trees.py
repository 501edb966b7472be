"""The expressions of a statement as the checked trees of conditions and updates, with values for their literals."""

from lark import Token

from dynafast.dynamodb.data import numbers
from dynafast.dynamodb.data.values import SETS, Value, normal_value, type_of
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions import conditions, updates
from dynafast.dynamodb.expressions.syntax import (
    CONNECTIVES,
    PATH,
    PREDICATES,
    UPDATE_FUNCTIONS,
    VALUE,
    Node,
    check_operator_count,
    walk,
)
from dynafast.dynamodb.partiql.syntax import BAG, LIST, MAP, malformed, unquoted

_COMPARISONS = ("=", "<>", "<", "<=", ">", ">=", "BETWEEN", "IN")
_LITERALS = (VALUE, LIST, BAG, MAP)
_CONSTANTS: dict[str, Value] = {"TRUE": {"BOOL": True}, "FALSE": {"BOOL": False}, "NULL": {"NULL": True}}
_TYPES = {
    "NULL": "NULL",
    "BOOL": "BOOL",
    "BOOLEAN": "BOOL",
    "BLOB": "B",
    "STRING": "S",
    "NUMERIC": "N",
    "STRUCT": "M",
    "TUPLE": "M",
    "LIST": "L",
}
_SET_FUNCTIONS = {"set_add": "ADD", "set_delete": "DELETE"}
_EXPONENT_MAX = 2**31 - 1


def position(node: Node) -> str:
    """Return where a call is in the statement, for the end of a message; nothing for other nodes."""
    name = node.operator
    return f" at {name.line}:{name.column}:{len(name)}" if isinstance(name, Token) else ""


def _name(node: Node) -> str:
    return {PATH: "PATH", VALUE: "LITERAL"}.get(node.operator, str(node.operator))


def _misplaced(node: Node, place: str) -> ValidationError:
    if node.is_call and node.operator not in PREDICATES and node.operator not in ("size", *UPDATE_FUNCTIONS):
        return ValidationError(f"Unrecognized function: {node.operator}{position(node)}")
    return ValidationError(f"Unsupported operator in {place} Expression. Operator: {_name(node)}")


def _number(text: str, place: str) -> Value:
    exponent = text.lower().partition("e")[2].lstrip("+-0")
    if len(exponent) > len(str(_EXPONENT_MAX)) or int(exponent or 0) > _EXPONENT_MAX:
        raise malformed()
    try:
        return {"N": numbers.canonical(text)}
    except ValidationError as error:
        raise ValidationError(f"{error} under {place}") from None


class Trees:
    """Translates the expressions of one statement. *parameters* has their values, by their position in its text."""

    def __init__(self, parameters: dict[int, Value]) -> None:
        self._parameters = parameters

    def value(self, node: Node) -> Value:
        """Return the normal form of a literal or parameter."""
        value = self._literal(node, "root")
        return value if node.operator == VALUE else normal_value(value)

    def item(self, node: Node) -> dict[str, Value]:
        """Return the attributes in a map literal, which still need `normal_item`."""
        if node.operator != MAP:
            kind = type_of(self.value(node))
            raise ValidationError(f"Unsupported operation: only a tuple can be inserted, not a value of type {kind}")
        return self._members(node, None)

    def _members(self, node: Node, place: str | None) -> dict[str, Value]:
        members: dict[str, Value] = {}
        for key, member in zip(node.operands[::2], node.operands[1::2], strict=True):
            found = self._literal(key, place or "root")
            if (name := found.get("S")) is None:
                raise ValidationError(
                    f"Tuple keys must be of type String. Actual type: {type_of(found)} under {place or 'root'}"
                )
            if name in members:
                raise ValidationError(f"Duplicate keys in tuple. Key: {name} under {place or 'root'}")
            members[name] = self._literal(member, "root" if place is None else f"{place}.{name[:255]}")
        return members

    def _literal(self, node: Node, place: str) -> Value:
        if node.operator == MAP:
            return {"M": self._members(node, place)}
        if node.operator == LIST:
            return {"L": [self._literal(element, f"{place}[{at}]") for at, element in enumerate(node.operands)]}
        if node.operator == BAG:
            return self._set([self._literal(member, place) for member in node.operands])
        if node.operator != VALUE or node.operands[0].type == "MISSING":
            name = "MISSING" if node.operator == VALUE else _name(node)
            raise ValidationError(f"Unsupported data type: {name} under key {place}{position(node)}")
        token: Token = node.operands[0]
        match token.type:
            case "PARAMETER":
                return self._parameters[token.start_pos or 0]
            case "NUMBER":
                return _number(str(token), place)
            case "STRING":
                return {"S": unquoted(token)}
        return _CONSTANTS[token.type]

    @staticmethod
    def _set(members: list[Value]) -> Value:
        if not members:
            raise ValidationError("Empty bags are not supported")
        kind = type_of(members[0])
        if f"{kind}S" not in SETS or not all(kind in member for member in members):
            raise ValidationError(
                "Unsupported data type in Bag. DynamoDB only supports either numbers or strings in bags"
            )
        return {f"{kind}S": [member[kind] for member in members]}

    def where(self, node: Node) -> Node:
        """Return the tree of a WHERE clause."""
        tree = self._condition(node)
        check_operator_count(list(walk(tree)))
        return tree

    def _condition(self, node: Node) -> Node:
        name, operands = str(node.operator), node.operands
        if name in CONNECTIVES:
            return Node(name, tuple([self._condition(operand) for operand in operands]))
        if name == "IS":
            return self._type_test(*operands)
        if name in ("=", "<>") and operands[0].operator in PREDICATES and operands[1].operator == VALUE:
            call, truth = self._condition(operands[0]), self.value(operands[1]).get("BOOL")
            if truth is not None:
                return call if truth == (name == "=") else Node("NOT", (call,))
        if name not in _COMPARISONS and name not in PREDICATES:
            raise _misplaced(node, "Condition")
        if name == "IN" and len(operands) == 1:
            raise ValidationError("The IN operator needs at least one value")
        return self._checked(node)

    def _checked(self, node: Node, clause: str = "Condition") -> Node:
        tree = Node(str(node.operator), tuple([self._operand(one, clause) for one in node.operands]), node.is_call)
        (updates if clause == "Update" else conditions).check(tree)
        return tree

    def _operand(self, node: Node, clause: str = "Condition") -> Node:
        if node.operator == PATH:
            return node
        if node.operator in _LITERALS:
            return Node(VALUE, (self.value(node),))
        if node.operator not in (("+", "-", *UPDATE_FUNCTIONS) if clause == "Update" else ("size",)):
            raise _misplaced(node, clause)
        return self._checked(node, clause)

    @staticmethod
    def _type_test(operand: Node, kind: Node) -> Node:
        (name,) = kind.operands
        if operand.operator != PATH:
            raise ValidationError("Operator or function requires a document path; operator or function: IS")
        if name == "MISSING":
            return Node("attribute_not_exists", (operand,), is_call=True)
        if name not in _TYPES:
            raise ValidationError(
                f"Unsupported data type for IS operator: {name}. "
                f"Supported data types are [MISSING, {', '.join(_TYPES)}]"
            )
        return Node("attribute_type", (operand, Node(VALUE, ({"S": _TYPES[name]},))), is_call=True)

    def update(self, changes: tuple[Node, ...]) -> updates.UpdateExpression:
        """Return the update that SET and REMOVE clauses make."""
        return updates.UpdateExpression(
            [(change.operands[0].operands, self._action(*change.operands)) for change in changes]
        )

    def _action(self, path: Node, operand: Node | None = None) -> updates.UpdateAction:
        if operand is None:
            return updates.UpdateAction("REMOVE")
        if operand.operator not in _SET_FUNCTIONS:
            return updates.UpdateAction("SET", self._operand(operand, "Update"))
        name, at = operand.operator.upper(), position(operand)
        if len(operand.operands) != 2:
            raise ValidationError(f"{name} must have exactly two arguments{at}")
        target, members = operand.operands
        if target != path:
            raise ValidationError(f"The first argument to {name} must equal the assignment value{at}")
        if members.operator not in _LITERALS or type_of(value := self.value(members)) not in SETS:
            raise ValidationError(f"The second argument to {name} must be a value with type SET{at}")
        return updates.UpdateAction(_SET_FUNCTIONS[str(operand.operator)], Node(VALUE, (value,)))
