"""The expressions of one request, and the placeholders that they share."""

import re
from collections.abc import Callable, Sequence
from typing import Any

from dynafast.dynamodb.data.values import NestedTooDeeply, Value, normal_value, value_size
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions import paths
from dynafast.dynamodb.expressions.syntax import PATH, VALUE, ExpressionError, Node, parse

PLACEHOLDER_MAX = 255
SUBSTITUTIONS_MAX = 2 * 1024 * 1024  # bytes of all names and values that placeholders stand for
_NAMES = "ExpressionAttributeNames"
_VALUES = "ExpressionAttributeValues"
_IS_PLACEHOLDER = {_NAMES: re.compile(r"#\w+", re.ASCII).fullmatch, _VALUES: re.compile(r":\w+", re.ASCII).fullmatch}


class Scope:
    """Compiles the expressions of a request; then `close` refuses the placeholders that none of them used.

    Args:
        request: a request, or the part of a batch or transaction that has the expressions.
        expressions: the parameters of the operation that are expressions.
        legacy: the parameters of the operation that may not be mixed with them.
        blame_placeholder: whether the error about an invalid value names its placeholder.
    """

    __slots__ = ("_names", "_request", "_used", "_values")

    def __init__(
        self,
        request: dict[str, Any],
        expressions: Sequence[str],
        legacy: Sequence[str] = (),
        *,
        blame_placeholder: bool = True,
    ) -> None:
        self._request = request
        self._used: set[str] = set()
        self._names: dict[str, str] = {}
        self._values: dict[str, Value] = {}
        given = [parameter for parameter in expressions if parameter in request]
        if given and not request.keys().isdisjoint(legacy):
            raise ValidationError(
                "Can not use both expression and non-expression parameters in the same request: "
                f"Non-expression parameters: {{{', '.join(name for name in legacy if name in request)}}} "
                f"Expression parameters: {{{', '.join(given)}}}"
            )
        if _NAMES in request:
            self._names = _placeholders(request, _NAMES, usable=bool(given))
            for alias, name in self._names.items():
                if not name:
                    raise ValidationError(f"{_NAMES} contains invalid value: Empty attribute name for key {alias}")
        if _VALUES in request:
            usable = given not in ([], ["ProjectionExpression"])
            for placeholder, value in _placeholders(request, _VALUES, usable=usable).items():
                try:
                    self._values[placeholder] = normal_value(value)
                except ValidationError as error:
                    if not blame_placeholder or isinstance(error, NestedTooDeeply):
                        raise
                    raise ValidationError(f"{_VALUES} contains invalid value: {error} for key {placeholder}") from None
        if self._names or self._values:
            self._check_size()

    def _check_size(self) -> None:
        size = sum(len(name.encode()) for name in self._names.values()) + sum(map(value_size, self._values.values()))
        if size > SUBSTITUTIONS_MAX:
            raise ValidationError(f"{_NAMES} and {_VALUES} exceed the maximum combined size of 2 MB; size: {size}")

    def compile[T](self, parameter: str, rule: str, build: Callable[[Node, Scope], T]) -> T | None:
        """Parse a parameter by a rule of the grammar, and pass its tree to ``build``. None if it is not given."""
        text = self._request.get(parameter)
        if text is None:
            return None
        try:
            return build(parse(text, rule), self)
        except ExpressionError as error:
            raise ValidationError(f"Invalid {parameter}: {error}") from None

    def projection(self) -> paths.Tree | None:
        """The paths of ``ProjectionExpression``."""
        return self.compile("ProjectionExpression", "projection", _projection)

    def path(self, node: Node) -> paths.Path:
        """The path of a node, with names for its aliases."""
        return tuple([self._name(step) if type(step) is str and step[0] == "#" else step for step in node.operands])

    def _name(self, alias: str) -> str:
        if alias not in self._names:
            raise ExpressionError(
                f"An expression attribute name used in the document path is not defined; attribute name: {alias}"
            )
        self._used.add(alias)
        return self._names[alias]

    def bind(self, node: Node, check: Callable[[Node], None]) -> Node:
        """A tree with names and values for its placeholders. ``check`` sees each operator after its operands."""
        if node.operator == PATH:
            return Node(PATH, self.path(node))
        if node.operator == VALUE:
            (placeholder,) = node.operands
            if placeholder not in self._values:
                raise ExpressionError(
                    f"An expression attribute value used in expression is not defined; attribute value: {placeholder}"
                )
            self._used.add(placeholder)
            return Node(VALUE, (self._values[placeholder],))
        bound = Node(node.operator, tuple([self.bind(operand, check) for operand in node.operands]), node.is_call)
        check(bound)
        return bound

    def close(self) -> None:
        """Refuse placeholders that no expression used."""
        if len(self._used) == len(self._names) + len(self._values):
            return
        for parameter, placeholders in ((_NAMES, self._names), (_VALUES, self._values)):
            if unused := ", ".join(key for key in placeholders if key not in self._used):
                raise ValidationError(f"Value provided in {parameter} unused in expressions: keys: {{{unused}}}")


def _projection(tree: Node, scope: Scope) -> paths.Tree:
    return paths.merge([scope.path(node) for node in tree.operands])


def _placeholders(request: dict[str, Any], parameter: str, *, usable: bool) -> dict[str, Any]:
    placeholders: dict[str, Any] = request[parameter]
    if not usable:
        raise ValidationError(f"{parameter} can only be specified when using expressions")
    if not placeholders:
        raise ValidationError(f"{parameter} must not be empty")
    for key in placeholders:
        if len(key) > PLACEHOLDER_MAX:
            raise ValidationError(
                f"{parameter} contains invalid key: The expression attribute map contains a key that is too long; "
                f"size of key: {len(key)}"
            )
        if not _IS_PLACEHOLDER[parameter](key):
            raise ValidationError(f'{parameter} contains invalid key: Syntax error; key: "{key}"')
    return placeholders
