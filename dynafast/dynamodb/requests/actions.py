"""Reads and writes of one item, whether they come alone, in a batch or in a transaction.

Each is validated in two stages: by itself when it is made, then against its table.
"""

from typing import Any

from dynafast.dynamodb.data.values import ITEM_MAX, Item, item_size, normal_item
from dynafast.dynamodb.errors import ConditionalCheckFailed, ValidationError, invalid
from dynafast.dynamodb.expressions import legacy, paths, updates
from dynafast.dynamodb.expressions.conditions import compile_condition, holds
from dynafast.dynamodb.expressions.scope import Scope
from dynafast.dynamodb.expressions.syntax import VALUE, Node
from dynafast.dynamodb.expressions.updates import TooLarge, compile_update
from dynafast.dynamodb.requests import rules
from dynafast.dynamodb.requests.rules import Json
from dynafast.dynamodb.serving.bodies import UnparsedItem
from dynafast.dynamodb.tables.schema import Sized, Table

_LEGACY = ("AttributeUpdates", "Expected", "ConditionalOperator")
_PLAIN = frozenset(("TableName", "Key", "Keys", "Item", "ConsistentRead", "ReturnValues", "ReturnConsumedCapacity"))
_NO_EXPRESSIONS = Scope({}, (), ())  # for the many requests that have only such members


def selection(request: Json) -> paths.Tree | None:
    """The paths that a read by key asks for. None: the whole item."""
    if _PLAIN.issuperset(request):
        return None
    scope = Scope(request, ("ProjectionExpression",), ("AttributesToGet",))
    tree = scope.projection() or legacy.projection(request)
    scope.close()
    return tree


def selected(item: Sized, tree: paths.Tree | None) -> Sized:
    """The part of an item that a read asks for."""
    if tree is None:
        return item
    part = paths.project(item.attributes, tree)
    return Sized(part, item_size(part))


class Check:
    """A condition on an item, which stays as it is. The base of all writes.

    Args:
        request: a request, or its entry for this item.
        alone: whether it is a whole request.
        condition: that of a PartiQL statement, instead of one in *request*.

    Attributes:
        key: the primary key, once `check` has passed.
        size: what the write adds to the size of a transaction.
        is_large: whether parsing may have taken long, so that other requests should get a turn.
    """

    is_large = False
    expressions: tuple[str, ...] = ("ConditionExpression",)

    def __init__(self, request: Json, *, alone: bool = False, condition: Node | None = None) -> None:
        is_plain = _PLAIN.issuperset(request)
        scope = _NO_EXPRESSIONS if is_plain else Scope(request, self.expressions, _LEGACY, blame_placeholder=not alone)
        self.key: Item = normal_item(request["Key"]) if "Key" in request else {}
        self.size = 0
        self._parse(request, scope)
        if is_plain:
            self._condition, self._show_failure = condition, False
            return
        self._condition = (
            condition or compile_condition(scope, "ConditionExpression") or legacy.condition(request, "Expected")
        )
        self._show_failure = request.get("ReturnValuesOnConditionCheckFailure") == "ALL_OLD"
        scope.close()

    def _parse(self, request: Json, scope: Scope) -> None:
        """Take what only this kind of write has."""

    def check(self, table: Table) -> None:
        """Refuse a write that does not suit the table."""
        rules.check_key(table, self.key)

    def decide(self, table: Table, old: Sized | None) -> Sized | None:
        """What becomes of the item, if the condition holds."""
        if self._condition is not None and not holds(self._condition, old.attributes if old else {}):
            raise ConditionalCheckFailed(old.shown if old and self._show_failure else None)
        return self._result(table, old)

    def _result(self, _table: Table, old: Sized | None, /) -> Sized | None:
        return old


class Delete(Check):
    """Removes an item."""

    def _result(self, _table: Table, _old: Sized | None, /) -> None:
        return None


class Put(Check):
    """Creates or replaces an item."""

    def _parse(self, request: Json, _scope: Scope) -> None:
        given = request["Item"]
        self.is_large = isinstance(given, UnparsedItem)
        attributes = normal_item(given.parse() if self.is_large else given)
        self.size = item_size(attributes)
        if self.is_large:  # before the next one is parsed
            self._check_size()
        self._item = Sized(attributes, self.size)

    def _check_size(self) -> None:
        if self.size > ITEM_MAX:
            raise ValidationError("Item size has exceeded the maximum allowed size")

    def check(self, table: Table) -> None:
        """Refuse an item that does not suit the table."""
        self._check_size()
        attributes = self._item.attributes
        self.key = rules.key_of(table, attributes)
        rules.check_index_keys(table, attributes)

    def _result(self, _table: Table, _old: Sized | None, /) -> Sized:
        return self._item


class Update(Check):
    """Changes attributes of an item. It creates an absent item, unless it only removes."""

    expressions = ("UpdateExpression", "ConditionExpression")

    def __init__(self, request: Json, *, update: updates.UpdateExpression | None = None, **options: Any) -> None:
        self._given = update  # that of a PartiQL statement
        super().__init__(request, **options)

    def _parse(self, request: Json, scope: Scope) -> None:
        self.update = self._given or compile_update(scope) or legacy.update(request.get("AttributeUpdates", {}))
        self._constants = {
            path[0]: operand.operands[0]
            for path, (verb, operand) in self.update.actions.items()
            if verb == "SET" and len(path) == 1 and operand is not None and operand.operator == VALUE
        }
        for name, value in self._constants.items():
            if self.size <= ITEM_MAX:  # beyond that the update fails anyway
                self.size += item_size({name: value})

    def check(self, table: Table) -> None:
        """Refuse an update that does not suit the table, whatever the item is."""
        super().check(table)
        for name in table.key.names:
            if name in self.update.tree:
                raise invalid(f"Cannot update attribute {name}. This attribute is part of the key")
        rules.check_index_keys(table, self._constants, updating=self._constants)

    def _result(self, table: Table, old: Sized | None, /) -> Sized | None:
        if old is None and self.update.only_removes():
            return None
        item = self.update.apply(old.attributes if old else self.key)
        rules.check_index_keys(table, item, updating=self.update.tree)
        size = item_size(item)
        if size > ITEM_MAX:
            raise TooLarge
        return Sized(item, size)
