"""Updates: the rules for their actions, and the item that they make of an item."""

from typing import NamedTuple

from dynafast.dynamodb.data import numbers
from dynafast.dynamodb.data.values import (
    DEPTH_MAX,
    ITEM_MAX,
    SETS,
    Item,
    NestedTooDeeply,
    Value,
    depth_of,
    make_set,
    type_of,
    value_size,
)
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions import paths
from dynafast.dynamodb.expressions.scope import Scope
from dynafast.dynamodb.expressions.syntax import PATH, VALUE, ExpressionError, Node, check_operands, wrong_operand_type

_Operands = dict[paths.Path, Value]

WRONG_TYPE = "An operand in the update expression has an incorrect data type"
_OPERAND_TYPES = {"+": "N", "-": "N", "list_append": "L"}
_TYPE_NAMES = {"S": "STRING", "N": "NUMBER", "B": "BINARY", "BOOL": "BOOLEAN", "NULL": "NULL", "L": "LIST", "M": "MAP"}


class TooLarge(ValidationError):
    """The updated item would exceed `ITEM_MAX`."""

    default_message = "Item size to update has exceeded the maximum allowed size"


class UpdateAction(NamedTuple):
    """What happens at a path: SET, REMOVE, ADD or DELETE. All but REMOVE have an operand."""

    verb: str
    operand: Node | None = None


class UpdateExpression:
    """Actions at paths that do not overlap. Operands and list indexes refer to the item as it was before any of them.

    Args:
        actions: each action, after its path.
        mismatch: the message if ADD or DELETE meets a value of another type.
    """

    def __init__(self, actions: list[tuple[paths.Path, UpdateAction]], mismatch: str = WRONG_TYPE) -> None:
        self.tree = paths.merge(path for path, _ in actions)
        self.actions = dict(actions)
        self._mismatch = mismatch

    def only_removes(self) -> bool:
        """Whether there are actions, and none of them writes a value."""
        return bool(self.actions) and all(action.verb in ("REMOVE", "DELETE") for action in self.actions.values())

    def apply(self, item: Item) -> Item:
        """The updated item, which shares the unchanged values of ``item``."""
        operands, room = {}, ITEM_MAX
        for path, (verb, operand) in self.actions.items():
            if operand is not None:
                operands[path] = _evaluate(operand, item, room)
                room -= 0 if verb == "DELETE" else value_size(operands[path])
                if room < 0:  # early, since a short expression can copy a large value hundreds of times
                    raise TooLarge
        return self._update_map(item, self.tree, operands)

    def _update_map(self, members: Item, tree: paths.Tree, operands: _Operands) -> Item:
        updated = dict(members)
        for name, branch in tree.items():
            value = self._update(members.get(name), branch, operands)
            if value is None:
                updated.pop(name, None)
            else:
                updated[name] = value
        return updated

    def _update_list(self, elements: list[Value], tree: paths.Tree, operands: _Operands) -> list[Value]:
        updated: list[Value | None] = list(elements)
        for index in sorted(tree):
            if index < len(elements):
                updated[index] = self._update(elements[index], tree[index], operands)
            else:
                updated.append(self._update(None, tree[index], operands))
        return [element for element in updated if element is not None]

    def _update(self, old: Value | None, branch: paths.Tree | paths.Path, operands: _Operands) -> Value | None:
        if not isinstance(branch, dict):
            return self._act(branch, old, operands)
        kind = "M" if isinstance(next(iter(branch)), str) else "L"
        if old is None or kind not in old:
            raise ValidationError("The document path provided in the update expression is invalid for update")
        if kind == "M":
            return {"M": self._update_map(old["M"], branch, operands)}
        return {"L": self._update_list(old["L"], branch, operands)}

    def _act(self, path: paths.Path, old: Value | None, operands: _Operands) -> Value | None:
        verb, value = self.actions[path].verb, operands.get(path)
        if value is None:
            return None
        if verb == "SET":
            if len(path) > 1 and len(path) - 1 + depth_of(value) > DEPTH_MAX:
                raise NestedTooDeeply
            return value
        if old is None:
            return value if verb == "ADD" else None
        kind = type_of(value)
        if kind not in old:
            raise ValidationError(self._mismatch)
        if kind == "N":
            return {"N": numbers.add(old["N"], value["N"])}
        if kind == "L":
            return {"L": old["L"] + value["L"]}
        members = {*old[kind], *value[kind]} if verb == "ADD" else set(old[kind]).difference(value[kind])
        return make_set(kind, members) if members else None


def _evaluate(node: Node, item: Item, room: int) -> Value:
    """The value of an operand. It builds no list with more elements than the item has ``room`` for."""
    name, operands = node.operator, node.operands
    if name == VALUE:
        value: Value = operands[0]
        return value
    if name == PATH:
        found = paths.find(item, operands)
        if found is None:
            raise ValidationError("The provided expression refers to an attribute that does not exist in the item")
        return found
    if name == "if_not_exists":
        return paths.find(item, operands[0].operands) or _evaluate(operands[1], item, room)
    kind = _OPERAND_TYPES[name]
    left = _evaluate(operands[0], item, room)
    right = _evaluate(operands[1], item, room - len(left.get("L", ())))
    if kind not in left or kind not in right:
        raise ValidationError(WRONG_TYPE)
    if kind == "L":
        if len(left["L"]) + len(right["L"]) > room:
            raise TooLarge
        return {"L": left["L"] + right["L"]}
    return {"N": (numbers.add if name == "+" else numbers.subtract)(left["N"], right["N"])}


def compile_update(scope: Scope) -> UpdateExpression | None:
    """The request's ``UpdateExpression``, if it has one."""
    return scope.compile("UpdateExpression", "update", _build)


def _build(tree: Node, scope: Scope) -> UpdateExpression:
    operators: list[Node] = []  # their faults are reported after those of the paths
    actions = [
        (
            scope.path(path),
            UpdateAction(clause.operator, *[scope.bind(operand, operators.append) for operand in operands]),
        )
        for clause in tree.operands
        for path, *operands in (action.operands for action in clause.operands)
    ]
    update = UpdateExpression(actions)
    for _, (verb, operand) in actions:
        if operand is not None and verb != "SET":
            _check_change(verb, type_of(operand.operands[0]))
    for node in operators:
        check(node)
    return update


def _check_change(verb: str, kind: str) -> None:
    if kind not in SETS and (verb, kind) != ("ADD", "N"):
        raise ExpressionError(
            f"Incorrect operand type for operator or function; operator: {verb}, operand type: {_TYPE_NAMES[kind]}, "
            "typeSet: ALLOWED_FOR_ADD_OPERAND"  # Amazon names this set for DELETE too
        )


def check(node: Node) -> None:
    """Refuse an operator whose operands, with their values in place, do not suit it."""
    if node.is_call:
        check_operands(node)
    expected = _OPERAND_TYPES.get(node.operator)
    for operand in node.operands:
        if node.operator == operand.operator == "list_append":
            raise ExpressionError(
                "The function is not allowed to be used this way in an expression; function: list_append"
            )
        if expected and operand.operator == VALUE and expected not in operand.operands[0]:
            raise wrong_operand_type(node.operator, type_of(operand.operands[0]))
