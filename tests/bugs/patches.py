"""Reads the patches that put bugs into compiled code, and applies them to its source, each behind its bug's switch."""

import re
import textwrap
import tomllib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from click import ClickException

from tests.mutants import syntax
from tests.mutants.mutations import CONTINUATIONS
from tests.mutants.syntax import Statement

HERE = Path(__file__).parent
SWITCHES = "from dynafast._ext.switches cimport injected, wrong"
FORMS = ({"insert"}, {"before", "insert"}, {"after", "insert"}, {"old", "new"})


class PatchError(ClickException):
    """Some patches are malformed, or do not fit the source. The message has a line for each."""


@dataclass(frozen=True, slots=True)
class SourcePatch:
    """One entry of a TOML file. A bug has one for each place that it changes.

    Attributes:
        bug: the bug's name.
        origin: the name of the TOML file.
        path: the source file, from the root of the checkout.
        function: the function in it, such as ``Put.accepted``. Anchors are looked for in that function alone.
        insert: statements that run before or after the statement with the anchor, or else at the function's start.
            A statement includes its blocks, so nothing that follows an ``if`` depends on its condition.
        old: an expression, which is also the anchor. The bug evaluates *new* in its place.
        imports: lines that the bug needs at the top level of the file.
    """

    bug: str
    origin: str
    path: str
    function: str
    before: str = ""
    after: str = ""
    insert: str = ""
    old: str = ""
    new: str = ""
    imports: str = ""


class Insertion(NamedTuple):
    """Text that goes into a source. Of several at one *offset*, that with the lowest *rank* comes first."""

    offset: int
    rank: tuple[int, int]
    text: str


def read_patches(directory: Path = HERE) -> list[SourcePatch]:
    """Return the patches of all TOML files in a directory. Raises PatchError."""
    patches = []
    for file in sorted(directory.glob("*.toml")):
        try:
            bugs = tomllib.loads(file.read_text("utf-8"))
        except tomllib.TOMLDecodeError as error:
            raise PatchError(f"{file.name}: {error}") from None
        for bug, entries in bugs.items():
            if not isinstance(entries, list) or not all(map(_is_well_formed, entries)):
                raise PatchError(
                    f"{file.name}: write [[{bug}]] with path and function, and then either old and new,"
                    " or insert with at most one of before and after"
                )
            patches += [SourcePatch(bug, file.name, **entry) for entry in entries]
    return patches


def patched_sources(root: Path, patches: Iterable[SourcePatch]) -> dict[str, str]:
    """Return the text of each file below *root* that has patches, with all of them. Raises PatchError."""
    by_path = defaultdict(list)
    for patch in patches:
        by_path[patch.path].append(patch)
    sources = {}
    problems = []
    for path, own in by_path.items():
        source = (root / path).read_text("utf-8") if (root / path).is_file() else ""
        functions = _functions(source)
        insertions = []
        for patch in own:
            try:
                insertions += _insertions(patch, source, functions[patch.function])
            except LookupError as error:
                problems.append(f"{patch.origin}, [[{patch.bug}]]: {error}")
        for offset, _, text in sorted(insertions, reverse=True):
            source = source[:offset] + text + source[offset:]
        # Cython declares all names of a module before it compiles a function, so these lines can come last.
        imports = dict.fromkeys([SWITCHES, *(patch.imports for patch in own)])
        sources[path] = "\n".join([source, *imports, ""])
    if problems:
        raise PatchError("\n".join(["these patches of tests/bugs do not fit the source:", *problems]))
    return sources


def _is_well_formed(entry: dict[str, object]) -> bool:
    return any(entry.keys() - {"imports"} == {"path", "function", *form} for form in FORMS)


def _functions(source: str) -> defaultdict[str, list[Statement]]:
    """Return the statements of each function, without its docstring."""
    functions = defaultdict(list)
    for statement in syntax.statements(source):
        if not statement.tokens[0].text.startswith('"""'):
            functions[statement.function].append(statement)
    return functions


def _insertions(patch: SourcePatch, source: str, body: Sequence[Statement]) -> Iterator[Insertion]:
    """Yield what a patch adds. Since it removes nothing, several bugs can share a place. Raises LookupError."""
    if not body:
        raise LookupError(f"there is no function {patch.function} in {patch.path}")
    switch = f'injected("{patch.bug}")'
    anchor = patch.old or patch.before or patch.after
    index, found = _find(anchor, source, body) if anchor else (0, None)
    if patch.old:
        # The brackets around a longer expression open first.
        yield Insertion(found.start(), (0, -found.end()), f"(({patch.new}) if {switch} else (")
        yield Insertion(found.end(), (0, 0), "))")
        return
    start = body[index].tokens[0].start
    line_break = source.rindex("\n", 0, start)
    margin = source[line_break + 1 : start]
    block = "\n" + textwrap.indent(f"if {switch}:\n" + textwrap.indent(patch.insert.strip(), "    "), margin)
    if patch.after:
        # What follows an inner statement comes ahead of what follows the block around it.
        yield Insertion(source.index("\n", _end(body, index)), (1, -len(margin)), block)
    else:
        yield Insertion(line_break, (2, 0), block)


def _find(anchor: str, source: str, body: Sequence[Statement]) -> tuple[int, re.Match[str]]:
    """Return the index of the statement that has an anchor, and the match. Raises LookupError unless there is one.

    An anchor matches whole words only, and wherever the statement's lines break.
    """
    tokens = re.findall(r"\w+|\S", anchor)
    pattern = re.compile(
        r"\s*".join(rf"\b{token}\b" if re.match(r"\w", token) else re.escape(token) for token in tokens)
    )
    matches = [
        (index, found)
        for index, statement in enumerate(body)
        for found in pattern.finditer(source, statement.tokens[0].start, statement.tokens[-1].end)
    ]
    if len(matches) != 1:
        raise LookupError(f"{body[0].function} has {anchor!r} {len(matches)} times instead of once")
    return matches[0]


def _end(body: Sequence[Statement], index: int) -> int:
    """Return the offset at which a statement ends, with its block and its other branches."""
    last = body[index]
    for statement in body[index + 1 :]:
        depth = statement.indent - body[index].indent
        if depth < 0 or (depth == 0 and statement.tokens[0].text not in CONTINUATIONS):
            break
        last = statement
    return last.tokens[-1].end
