"""The grammar of expressions, and the checks that need nothing but their text."""

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from importlib.resources import files
from typing import Any, NamedTuple

from lark import Lark, Token, Transformer, UnexpectedInput, UnexpectedToken, v_args

from dynafast.dynamodb.data.values import DEPTH_MAX, text_size
from dynafast.dynamodb.errors import ValidationError

TEXT_MAX = 4096
OPERATORS_MAX = 300  # also bounds the depth of a tree, and so the recursion of whatever walks it
INDEX_MAX = 2**31 - 1

PATH = "#"
VALUE = ":"
# Function -> number of operands.
PREDICATES = {"attribute_exists": 1, "attribute_not_exists": 1, "attribute_type": 2, "begins_with": 2, "contains": 2}
UPDATE_FUNCTIONS = {"if_not_exists": 2, "list_append": 2}
FUNCTIONS = {**PREDICATES, "size": 1, **UPDATE_FUNCTIONS}
CONNECTIVES = ("AND", "OR", "NOT")

# The list "Reserved words in DynamoDB" of Amazon's developer guide.
RESERVED = frozenset(files(__package__).joinpath("reserved.txt").read_text("ascii").split())


class Node(NamedTuple):
    """A part of an expression.

    Attributes:
        operator: an operator, keyword or function; `PATH`; or `VALUE`.
        operands: further nodes. For a path: its names and list indexes. For a value: its placeholder, or the value.
        is_call: whether it is written as a function.
        in_parentheses: whether parentheses enclose just this node.
    """

    operator: str
    operands: tuple[Any, ...]
    is_call: bool = False
    in_parentheses: bool = False


class ExpressionError(ValidationError):
    """A fault of an expression. Whoever knows the parameter's name adds it to the message."""


# A call can be a condition or an operand. It has its own rule for parentheses, so that the parser need not know which
# before they close.
_GRAMMAR = r"""
    condition: disjunction
    ?disjunction: conjunction (_OR conjunction)*
    ?conjunction: negation (_AND negation)*
    ?negation: _NOT negation -> negate
             | operand COMPARATOR operand -> infix
             | operand EQUALS operand -> infix
             | operand _BETWEEN operand _AND operand -> between
             | operand _IN "(" operand ("," operand)* ")" -> among
             | "(" disjunction ")" -> group
             | call

    update: clause+
    clause: SET assignment ("," assignment)*
          | REMOVE removal ("," removal)*
          | (ADD | DELETE) change ("," change)*
    assignment: path EQUALS (operand | sum)
    removal: path
    change: path value
    sum: operand SIGN operand -> infix
       | "(" sum ")" -> group

    projection: path ("," path)*

    ?operand: simple | call
    ?simple: path | value | "(" simple ")" -> group
    call: NAME "(" operand ("," operand)* ")" | "(" call ")" -> group
    path: (NAME | ALIAS) ("." (NAME | ALIAS) | "[" INDEX "]")*
    value: PLACEHOLDER

    _OR: "OR"i
    _AND: "AND"i
    _NOT: "NOT"i
    _BETWEEN: "BETWEEN"i
    _IN: "IN"i
    SET: "SET"i
    REMOVE: "REMOVE"i
    ADD: "ADD"i
    DELETE: "DELETE"i
    NAME: /[A-Za-z][A-Za-z0-9_]*/
    ALIAS: /#[A-Za-z0-9_]+/
    PLACEHOLDER: /:[A-Za-z0-9_]+/
    INDEX: /0|[1-9][0-9]*/
    COMPARATOR: "<>" | "<=" | ">=" | "<" | ">"
    EQUALS: "="
    SIGN: "+" | "-"
    %ignore /[ \t\r\n]+/
"""
# The same tokens, and any other character by itself: for the surroundings of a syntax error.
_TOKEN = re.compile(r"[A-Za-z][A-Za-z0-9_]*|[#:][A-Za-z0-9_]+|[1-9][0-9]*|<>|<=|>=|[^ \t\r\n]")


@v_args(inline=True)
class _ExpressionBuilder(Transformer[Token, Node]):
    """Builds nodes while the parser reduces, without recursion. Each method is a rule of the grammar."""

    def condition(self, node: Node) -> Node:
        return node

    def disjunction(self, *operands: Node) -> Node:
        return Node("OR", operands)

    def conjunction(self, *operands: Node) -> Node:
        return Node("AND", operands)

    def negate(self, operand: Node) -> Node:
        return Node("NOT", (operand,))

    def infix(self, left: Node, operator: Token, right: Node) -> Node:
        return Node(operator.value, (left, right))

    def between(self, *operands: Node) -> Node:
        return Node("BETWEEN", operands)

    def among(self, *operands: Node) -> Node:
        return Node("IN", operands)

    def group(self, node: Node) -> Node:
        if node.in_parentheses:
            raise ExpressionError("The expression has redundant parentheses;")
        return node._replace(in_parentheses=True)

    def update(self, *clauses: Node) -> Node:
        return Node("update", clauses)

    def clause(self, keyword: Token, *actions: tuple[Node, ...]) -> Node:
        return Node(keyword.type, tuple(Node("action", operands) for operands in actions))

    def assignment(self, path: Node, _: Token, operand: Node) -> tuple[Node, ...]:
        return path, operand

    def change(self, *operands: Node) -> tuple[Node, ...]:
        return operands

    removal = change

    def projection(self, *paths: Node) -> Node:
        return Node("projection", paths)

    def call(self, name: Token, *operands: Node) -> Node:
        return Node(name.value, operands, is_call=True)

    def path(self, *steps: Token) -> Node:
        for step in steps:
            if step.type == "INDEX" and (len(step) > len(str(INDEX_MAX)) or int(step) > INDEX_MAX):
                raise ExpressionError(f"List index is not within the allowable range; index: [{step}]")
        return Node(PATH, tuple(int(step) if step.type == "INDEX" else step.value for step in steps))

    def value(self, placeholder: Token) -> Node:
        return Node(VALUE, (placeholder.value,))


_PARSER = Lark(
    _GRAMMAR,
    parser="lalr",
    lexer="basic",
    start=["condition", "update", "projection"],
    transformer=_ExpressionBuilder(),
)


def walk(tree: Node) -> Iterator[Node]:
    """Every node, in the order of the text."""
    pending = [tree]
    while pending:
        node = pending.pop()
        yield node
        if node.operator not in (PATH, VALUE):
            pending.extend(reversed(node.operands))


def _syntax_error(text: str, error: UnexpectedInput) -> ExpressionError:
    """Name the offending token, and quote it with one token on either side."""
    tokens = list(_TOKEN.finditer(text))
    if isinstance(error, UnexpectedToken) and error.token.type == "$END":
        token, near = "<EOF>", text[tokens[-1].start() if tokens else 0 :]
    else:
        at = next(number for number, match in enumerate(tokens) if match.end() > (error.pos_in_stream or 0))
        end = tokens[at + 1].end() if at + 1 < len(tokens) else len(text)
        token, near = tokens[at][0], text[tokens[max(at - 1, 0)].start() : end]
    return ExpressionError(f'Syntax error; token: "{token}", near: "{near}"')


def _check_reserved(nodes: list[Node]) -> None:
    for node in nodes:
        for step in node.operands if node.operator == PATH else ():
            if isinstance(step, str) and step.upper() in RESERVED:
                raise ExpressionError(f"Attribute name is a reserved keyword; reserved keyword: {step}")


def _check_function_names(nodes: list[Node], *, in_update: bool) -> None:
    for name in (node.operator for node in nodes if node.is_call):
        if name not in FUNCTIONS:
            raise ExpressionError(f"Invalid function name; function: {name}")
        if (name in UPDATE_FUNCTIONS) != in_update:
            place = "an update" if in_update else "a condition"
            raise ExpressionError(f"The function is not allowed in {place} expression; function: {name}")


def _check_condition(nodes: list[Node]) -> None:
    _check_function_names(nodes, in_update=False)
    for parent in (Node("AND", (nodes[0],)), *nodes):
        for node in parent.operands if parent.operator not in (PATH, VALUE) else ():
            if node.is_call and (node.operator in PREDICATES) != (parent.operator in CONNECTIVES):
                raise ExpressionError(
                    f"The function is not allowed to be used this way in an expression; function: {node.operator}"
                )
    _check_reserved(nodes)
    check_operator_count(nodes)


def check_operator_count(nodes: list[Node]) -> None:
    """Refuse a condition, given as all its nodes, that has too many operators."""
    _check_count(
        sum(
            len(node.operands) - 1 if node.operator in ("AND", "OR") else node.operator not in (PATH, VALUE)
            for node in nodes
        )
    )


def _check_update(nodes: list[Node]) -> None:
    _check_reserved(nodes)
    _check_function_names(nodes, in_update=True)
    seen = set()
    for clause in nodes[0].operands:
        if clause.operator in seen:
            raise ExpressionError(f'The "{clause.operator}" section can only be used once in an update expression;')
        seen.add(clause.operator)
    _check_count(sum(node.is_call or node.operator in ("+", "-") for node in nodes))


def _check_count(count: int) -> None:
    if count > OPERATORS_MAX:
        raise ExpressionError(f"The expression contains too many operators; operator count: {count}")


_CHECKS: dict[str, Callable[[list[Node]], None]] = {
    "condition": _check_condition,
    "update": _check_update,
    "projection": _check_reserved,
}


def _parse(text: str, rule: str) -> Node:
    if not text:
        raise ExpressionError("The expression can not be empty;")
    if text_size(text) > TEXT_MAX:
        raise ExpressionError("Expression size has exceeded the maximum allowed size;")
    try:
        tree: Any = _PARSER.parse(text, rule)
    except UnexpectedInput as error:
        raise _syntax_error(text, error) from None
    nodes = list(walk(tree))
    _CHECKS[rule](nodes)
    for node in nodes:
        if node.operator == PATH and len(node.operands) > DEPTH_MAX:
            raise ExpressionError(
                f"The document path has too many nesting levels; nesting levels: {len(node.operands)}"
            )
    return nodes[0]


# A tree can take 70 times the bytes of its text, so fewer of the long ones are kept: each cache stays under 20 MB.
_SHORT = 256
_parse_short = lru_cache(1024)(_parse)
_parse_long = lru_cache(64)(_parse)


def parse(text: str, rule: str) -> Node:
    """The tree of a ``condition``, an ``update`` or a ``projection``, with its placeholders still in it."""
    return _parse_short(text, rule) if len(text) <= _SHORT else _parse_long(text, rule)


def check_operands(node: Node) -> None:
    """Refuse a call with the wrong number of operands, or without a path where the function needs one."""
    if len(node.operands) != FUNCTIONS[node.operator]:
        raise ExpressionError(
            "Incorrect number of operands for operator or function; "
            f"operator or function: {node.operator}, number of operands: {len(node.operands)}"
        )
    if node.operator.endswith("_exists") and node.operands[0].operator != PATH:
        raise ExpressionError(f"Operator or function requires a document path; operator or function: {node.operator}")


def wrong_operand_type(operator: str, kind: str) -> ExpressionError:
    """The error for an operand whose type is known to be wrong before any item is read."""
    return ExpressionError(
        f"Incorrect operand type for operator or function; operator or function: {operator}, operand type: {kind}"
    )
