"""The grammar of statements. It allows any expression anywhere; `trees` refuses those that are out of place."""

import re
from functools import cache, lru_cache
from typing import Any, NamedTuple

from lark import Lark, Token, Transformer, UnexpectedInput, UnexpectedToken, v_args

from dynafast.dynamodb.data.values import DEPTH_MAX
from dynafast.dynamodb.errors import ValidationError
from dynafast.dynamodb.expressions.syntax import INDEX_MAX, PATH, VALUE, Node, walk

NESTING_MAX = 100  # levels of an expression; the API's model bounds the length of a statement
LIST, BAG, MAP = "[]", "<<>>", "{}"  # operators of literals; a map's operands are its keys and values in turn

_IGNORED = r"\s+|--[^\r\n]*|\/\*[\s\S]*?\*\/"
_GRAMMAR = r"""
    ?start: (select | exists | insert | update | delete) ";"?
    select: _SELECT columns _FROM source [where] [order] [limit]
    exists: NAME "(" select ")"
    insert: _INSERT _INTO target _VALUE sum [returning]
    update: _UPDATE source changes [where] [returning]
          | _FROM source [where] changes [returning] -> update_from
    delete: _DELETE _FROM source [where] [returning]

    columns: "*" | column ("," column)*
    ?column: sum | sum _AS? name -> alias
    ?source: target | target _AS? name -> alias
    target: name ("." name)*
    ?where: _WHERE disjunction
    order: _ORDER _BY direction ("," direction)*
    direction: sum [ASC | DESC]
    limit: _LIMIT sum
    changes: (_SET assignment ("," assignment)* | _REMOVE removal ("," removal)*)+
    assignment: path EQUALS sum
    removal: path
    returning: _RETURNING (ALL | NAME) NAME "*"

    ?disjunction: conjunction (_OR conjunction)*
    ?conjunction: negation (_AND negation)*
    ?negation: NOT negation -> negate
             | sum (COMPARATOR | EQUALS) sum -> infix
             | sum [NOT] _BETWEEN sum _AND sum -> between
             | sum [NOT] _IN (list | "(" elements ")") -> among
             | sum _IS [NOT] (NAME | NULL | MISSING) -> has_type
             | sum
    ?sum: sum SIGN term -> infix
        | term
    ?term: path | list | "(" disjunction ")"
         | (STRING | NUMBER | TRUE | FALSE | NULL | MISSING | PARAMETER) -> literal
         | SIGN NUMBER -> signed
         | NAME "(" (elements | star) ")" -> call
         | _OPEN_BAG elements _CLOSE_BAG -> bag
         | "{" (sum ":" sum ("," sum ":" sum)*)? "}" -> map
    ?list: "[" elements "]"
    elements: (sum ("," sum)*)?
    star: "*"
    path: name ("." name | "[" (NUMBER | STRING) "]")*
    ?name: NAME | QUOTED

    NAME: /[A-Za-z_$][A-Za-z0-9_$]*/
    QUOTED: /"[^"]*(""[^"]*)*"/
    STRING: /'[^']*(''[^']*)*'/
    NUMBER: /([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?/
    PARAMETER: "?"
    _OPEN_BAG.2: "<<"
    _CLOSE_BAG.2: ">>"
    COMPARATOR: "<>" | "!=" | "<=" | ">=" | "<" | ">"
    EQUALS: "="
    SIGN: "+" | "-"
"""
_KEYWORDS = (
    "_AND _AS _BETWEEN _BY _DELETE _FROM _IN _INSERT _INTO _IS _LIMIT _OR _ORDER _REMOVE _RETURNING _SELECT _SET "
    "_UPDATE _VALUE _WHERE ALL ASC DESC FALSE MISSING NOT NULL TRUE"
)

# Whether a statement writes, judged by its first word.
is_write = re.compile(rf"(?:{_IGNORED})*+(?:INSERT|UPDATE|FROM|DELETE|EXISTS)", re.IGNORECASE).match


class Parsed(NamedTuple):
    """A statement. Literals and parameters are `VALUE` nodes that hold their token.

    Attributes:
        verb: SELECT, EXISTS, INSERT, UPDATE or DELETE.
        source: the names of the table and the index.
        parts: the columns of a SELECT, the item of an INSERT, or the SET and REMOVE nodes of an UPDATE.
        order: ASC and DESC nodes.
        returning: such as ``ALL OLD``.
    """

    verb: str
    source: tuple[str, ...]
    parts: tuple[Node, ...] = ()
    where: Node | None = None
    order: tuple[Node, ...] = ()
    returning: str | None = None

    def roots(self) -> list[Node]:
        """Return all its expressions."""
        return [*self.parts, *filter(None, [self.where]), *self.order]


def malformed(detail: str = "") -> ValidationError:
    """Return the error for a statement that does not parse."""
    return ValidationError(f"Statement wasn't well formed, can't be processed: {detail}")


def unquoted(token: Token) -> str:
    """Return the text of a string or a name."""
    return token[1:-1].replace(token[0] * 2, token[0]) if token.type in ("STRING", "QUOTED") else str(token)


def _step(token: Token) -> str | int:
    if token.type != "NUMBER":
        if not (name := unquoted(token)):
            raise ValidationError("Path component cannot be an empty string")
        return name
    if not token.isdigit() or len(token) > len(str(INDEX_MAX)) or int(token) > INDEX_MAX:
        raise ValidationError(f"List index is not within the allowable range; index: [{token}]")
    return int(token)


def _joined(connective: str, operands: tuple[Node, ...]) -> Node:
    inner = (operand.operands if operand.operator == connective else (operand,) for operand in operands)
    return Node(connective, tuple(node for nodes in inner for node in nodes))


def _negated(negation: Token | None, node: Node) -> Node:
    return node if negation is None else Node("NOT", (node,))


@v_args(inline=True)
class _StatementBuilder(Transformer[Token, Parsed]):
    """Builds a statement while the parser reduces, without recursion. Each method is a rule of the grammar."""

    def select(
        self, columns: tuple[Node, ...], source: tuple[str, ...], where: Node | None, order: Any, _limit: None
    ) -> Parsed:
        return Parsed("SELECT", source, columns, where, order or ())

    def exists(self, name: Token, select: Parsed) -> Parsed:
        if name.upper() != "EXISTS":
            raise malformed("Expected data manipulation")
        return select._replace(verb="EXISTS")

    def insert(self, target: tuple[str, ...], item: Node, returning: str | None) -> Parsed:
        return Parsed("INSERT", target, (item,), returning=returning)

    def update(self, source: tuple[str, ...], changes: Any, where: Node | None, returning: str | None) -> Parsed:
        return Parsed("UPDATE", source, changes, where, returning=returning)

    def update_from(self, source: tuple[str, ...], where: Node | None, changes: Any, returning: str | None) -> Parsed:
        return Parsed("UPDATE", source, changes, where, returning=returning)

    def delete(self, source: tuple[str, ...], where: Node | None, returning: str | None) -> Parsed:
        return Parsed("DELETE", source, where=where, returning=returning)

    def columns(self, *nodes: Node) -> tuple[Node, ...]:
        return nodes

    order = changes = columns

    def alias(self, *_: object) -> None:
        raise ValidationError("Aliasing is not supported")

    def limit(self, _: Node) -> None:
        raise ValidationError("Unsupported clause: LIMIT. Use the request's parameter Limit")

    def target(self, *names: Token) -> tuple[str, ...]:
        return tuple(str(_step(name)) for name in names)

    def direction(self, node: Node, keyword: Token | None) -> Node:
        return Node("ASC" if keyword is None else keyword.type, (node,))

    def assignment(self, path: Node, _: Token, operand: Node) -> Node:
        return Node("SET", (path, operand))

    def removal(self, path: Node) -> Node:
        return Node("REMOVE", (path,))

    def returning(self, which: Token, when: Token) -> str:
        if which.upper() not in ("ALL", "MODIFIED") or when.upper() not in ("OLD", "NEW"):
            raise malformed("Expected ( MODIFIED | ALL ) ( NEW | OLD ) in each RETURNING element.")
        return f"{which} {when}".upper()

    def disjunction(self, *operands: Node) -> Node:
        return _joined("OR", operands)

    def conjunction(self, *operands: Node) -> Node:
        return _joined("AND", operands)

    def negate(self, negation: Token, operand: Node) -> Node:
        return _negated(negation, operand)

    def infix(self, left: Node, operator: Token, right: Node) -> Node:
        return Node("<>" if operator == "!=" else operator.value, (left, right))

    def between(self, operand: Node, negation: Token | None, *bounds: Node) -> Node:
        return _negated(negation, Node("BETWEEN", (operand, *bounds)))

    def among(self, operand: Node, negation: Token | None, choices: Node) -> Node:
        return _negated(negation, Node("IN", (operand, *choices.operands)))

    def has_type(self, operand: Node, negation: Token | None, name: Token) -> Node:
        return _negated(negation, Node("IS", (operand, Node(PATH, (name.upper(),)))))

    def literal(self, token: Token) -> Node:
        return Node(VALUE, (token,))

    def signed(self, sign: Token, number: Token) -> Node:
        return Node(VALUE, (number.update(value=sign + number),))

    def call(self, name: Token, operands: Node) -> Node:
        return Node(name.update(value=name.lower()), operands.operands, is_call=True)

    def elements(self, *operands: Node) -> Node:
        return Node(LIST, operands)

    star = elements

    def bag(self, members: Node) -> Node:
        return Node(BAG, members.operands)

    def map(self, *operands: Node) -> Node:
        return Node(MAP, operands)

    def path(self, *steps: Token) -> Node:
        if len(steps) > DEPTH_MAX:
            raise ValidationError(f"The document path has too many nesting levels; nesting levels: {len(steps)}")
        return Node(PATH, tuple(map(_step, steps)))


@cache
def _parser() -> Lark:
    keywords = "".join(f'{name}: "{name.lstrip("_")}"i\n' for name in _KEYWORDS.split())
    return Lark(
        f"{_GRAMMAR}{keywords}%ignore /{_IGNORED}/", parser="lalr", lexer="basic", transformer=_StatementBuilder()
    )


def _syntax_error(text: str, error: UnexpectedInput) -> ValidationError:
    if not isinstance(error, UnexpectedToken):
        return malformed()
    before = []
    for token in _parser().lex(text):
        if error.token.type != "$END" and token.start_pos == error.token.start_pos:
            break
        before.append(token)
    if not before or (before[0].type == "NAME" and before[0].upper() != "EXISTS"):
        return malformed("Expected data manipulation")
    if before[-1].type == "DOT":
        return malformed("Invalid path dot component")
    if "$END" in error.expected or error.token.type == "NAME":
        return malformed("Unexpected token after expression")
    return malformed("Unexpected keyword" if error.token.isalpha() else "Unexpected term")


def _parse(text: str) -> tuple[Parsed, list[int]]:
    try:
        parsed: Any = _parser().parse(text)
    except UnexpectedInput as error:
        raise _syntax_error(text, error) from None
    level = parsed.roots()
    for _ in range(NESTING_MAX):
        level = [operand for node in level if node.operator not in (PATH, VALUE) for operand in node.operands]
        if not level:
            break
    else:
        raise ValidationError(f"The statement has more than {NESTING_MAX} levels of nesting")
    tokens = (node.operands[0] for root in parsed.roots() for node in walk(root) if node.operator == VALUE)
    return parsed, sorted(token.start_pos for token in tokens if token.type == "PARAMETER")


_SHORT = 256
_parse_short = lru_cache(256)(_parse)


def parse(text: str) -> tuple[Parsed, list[int]]:
    """Return a statement, and the positions of its parameters in the text. Short statements are cached."""
    return _parse_short(text) if len(text) <= _SHORT else _parse(text)
