"""Splits the functions of a Python or Cython file into statements, and finds the parts of conditions.

It works on tokens, which both languages share. The mutation libraries parse Python alone, and Cython's own syntax tree
does not say where a node ends.
"""

import io
import itertools
import keyword
import tokenize
from collections.abc import Iterator, Sequence
from typing import NamedTuple

OPENING = {"(", "[", "{"}
CLOSING = {")", "]", "}"}
# A condition ends at one of these, or with the brackets around it.
AFTER_CONDITION = {":", "else", "for", "if"}


class Token(NamedTuple):
    """A token with its offsets in the file. A bracket has the *depth* of what surrounds it."""

    text: str
    start: int
    end: int
    depth: int


Tokens = Sequence[Token]


class Statement(NamedTuple):
    """A logical line in the body of a function. *indent* counts the blocks around it."""

    tokens: Tokens
    indent: int
    function: str
    in_predicate: bool


def statements(source: str) -> Iterator[Statement]:
    """Yield the statements of all functions. Those outside of functions run at import, so they are left out."""
    scopes: list[tuple[int, Tokens]] = []
    for indent, tokens in _logical_lines(source):
        scopes = [(level, header) for level, header in scopes if level < indent]
        if scopes and _is_function(scopes[-1][1]):
            name = ".".join(_name_of(header) for _, header in scopes)
            yield Statement(tokens, indent, name, _is_predicate(scopes[-1][1]))
        if _is_function(tokens) or "class" in texts(tokens[:2]):
            scopes.append((indent, tokens))


def texts(tokens: Tokens) -> list[str]:
    """Return the text of each token."""
    return [token.text for token in tokens]


def outermost(tokens: Tokens) -> list[str]:
    """Return the text of the tokens that are in no inner brackets."""
    return [token.text for token in tokens if token.depth == tokens[0].depth]


def condition_after(tokens: Tokens, index: int) -> Tokens:
    """Return the condition that follows the keyword at *index*."""
    depth = tokens[index].depth

    def belongs(token: Token) -> bool:
        return token.depth > depth or (token.depth == depth and token.text not in AFTER_CONDITION)

    return list(itertools.takewhile(belongs, tokens[index + 1 :]))


def operands(condition: Tokens, operator: str | None = None) -> Iterator[tuple[Tokens, str]]:
    """Yield each operand of ``and`` and ``or`` that has no such operands itself, with the operator that joins it."""
    outer = outermost(condition)
    # These bind less tightly than ``or``, so the operators beside them do not split the whole expression.
    if {":=", "if", "for", "lambda", ","}.isdisjoint(outer):
        for word in ("or", "and"):
            if word in outer:
                for part in _split(condition, word):
                    yield from operands(part, word)
                return
        if outer in (["(", ")"], ["not", "(", ")"]):
            inner = condition[len(outer) - 1 : -1]
            if found := list(operands(inner)):
                yield from found
                return
    if operator is not None:
        yield condition, operator


def is_call(tokens: Tokens) -> bool:
    """Whether an expression is a call of a function or a method, and nothing else."""
    words = outermost(tokens)
    is_chain = all(word in {".", *OPENING, *CLOSING} or _is_name(word) for word in words)
    return is_chain and words[-1] == ")" and words[0] != "cdef"


def arguments_after(tokens: Tokens, index: int) -> Tokens:
    """Return what is in the brackets that follow the name at *index*."""
    return list(itertools.takewhile(lambda token: token.depth > tokens[index].depth, tokens[index + 2 :]))


def receiver_start(tokens: Tokens, index: int) -> int:
    """Return the index at which ``a.b(c).name`` begins, given that of ``name``."""
    depth = tokens[index].depth
    while index and tokens[index - 1].text == ".":
        index -= 2
        while tokens[index].depth > depth or not _is_name(tokens[index].text):
            index -= 1
    return index


def _is_name(word: str) -> bool:
    return word.isidentifier() and not keyword.iskeyword(word)


def _split(tokens: Tokens, word: str) -> list[Tokens]:
    groups = itertools.groupby(tokens, lambda token: token.text == word and token.depth == tokens[0].depth)
    return [list(group) for is_word, group in groups if not is_word]


def _is_function(header: Tokens) -> bool:
    words = texts(header)
    is_definition = words[0] in ("def", "async", "cdef", "cpdef") and words[1] not in ("class", "for", "with")
    return is_definition and "(" in words and words[-1] == ":"


def _is_predicate(header: Tokens) -> bool:
    words = texts(header)
    return words[-3:] == ["->", "bool", ":"] or "bint" in words[: words.index("(")]


def _name_of(header: Tokens) -> str:
    words = texts(header)
    if "class" in words[:2]:
        return words[words.index("class") + 1]
    return words[words.index("(") - 1]


def _logical_lines(source: str) -> Iterator[tuple[int, Tokens]]:
    line_starts = [0, *itertools.accumulate(map(len, io.StringIO(source)))]
    tokens: list[Token] = []
    indent = 0
    depth = 0
    # The question mark of ``except?`` and of checked casts is the only character that Python lacks.
    for kind, text, start, end, _ in tokenize.generate_tokens(io.StringIO(source.replace("?", " ")).readline):
        if kind == tokenize.INDENT:
            indent += 1
        elif kind == tokenize.DEDENT:
            indent -= 1
        elif kind == tokenize.NEWLINE and tokens:
            yield indent, tokens
            tokens = []
        elif kind != tokenize.COMMENT and text.strip():
            depth -= _closes(kind, text)
            tokens.append(Token(text, line_starts[start[0] - 1] + start[1], line_starts[end[0] - 1] + end[1], depth))
            depth += kind == tokenize.OP and text in OPENING
            # An f-string has many tokens. They become one, so that no mutant changes its parts.
            if tokenize.tok_name[kind] == "FSTRING_END":
                _join_string(tokens, source)
            elif tokenize.tok_name[kind] == "FSTRING_START":
                tokens[-1] = tokens[-1]._replace(text="")


def _closes(kind: int, text: str) -> bool:
    return kind == tokenize.OP and text in CLOSING


def _join_string(tokens: list[Token], source: str) -> None:
    first = max(index for index, token in enumerate(tokens) if not token.text)
    start = tokens[first].start
    end = tokens[-1].end
    tokens[first:] = [Token(source[start:end], start, end, tokens[first].depth)]
