"""Document paths: finding the value at one, and selecting several."""

from collections.abc import Iterable, Sequence
from typing import Any

from dynafast.dynamodb.data.values import Item, Value
from dynafast.dynamodb.expressions.syntax import ExpressionError

type Path = tuple[Any, ...]  # a name, then names and list indexes
# Paths merged by their common beginnings: step -> the further steps, or the whole path where one ends.
type Tree = dict[Any, "Tree | Path"]


def shown(path: Path) -> str:
    """A path as Amazon's messages write it."""
    return "[" + ", ".join(step if isinstance(step, str) else f"[{step}]" for step in path) + "]"


def find(item: Item, path: Path) -> Value | None:
    """The value at a path, if there is one."""
    value = item.get(path[0])
    for step in path[1:]:
        if value is None:
            break
        value = _child(value, step)
    return value


def _child(value: Value, step: str | int) -> Value | None:
    if isinstance(step, str):
        return value["M"].get(step) if "M" in value else None
    elements = value.get("L", ())
    return elements[step] if step < len(elements) else None


def merge(paths: Iterable[Path]) -> Tree:
    """The tree of paths of which none contains another, and no two take one value for both a list and a map."""
    tree: Tree = {}
    for path in paths:
        branch: Tree | Path = tree
        for step in path:
            if not isinstance(branch, dict):
                raise _clash("overlap", branch, path)
            if branch and type(next(iter(branch))) is not type(step):
                raise _clash("conflict", branch, path)
            parent, branch = branch, branch.setdefault(step, {})
        if branch:
            raise _clash("overlap", branch, path)
        parent[path[-1]] = path
    return tree


def _clash(verb: str, earlier: Tree | Path, path: Path) -> ExpressionError:
    while isinstance(earlier, dict):
        earlier = next(iter(earlier.values()))
    return ExpressionError(
        f"Two document paths {verb} with each other; must remove or rewrite one of these paths; "
        f"path one: {shown(earlier)}, path two: {shown(path)}"
    )


def project(item: Item, tree: Tree) -> Item:
    """The parts of an item at the tree's paths. Selected elements of a list keep their order, and close ranks."""
    names = tree if len(tree) <= len(item) else filter(tree.__contains__, item)
    parts = ((name, _select(item.get(name), tree[name])) for name in names)
    return {name: part for name, part in parts if part is not None}


def _select(value: Value | None, branch: Tree | Path) -> Value | None:
    if value is None or not isinstance(branch, dict):
        return value
    if isinstance(next(iter(branch)), str):
        members = project(value.get("M", {}), branch)
        return {"M": members} if members else None
    parts: Sequence[Value | None] = [_select(_child(value, index), branch[index]) for index in sorted(branch)]
    elements = [part for part in parts if part is not None]
    return {"L": elements} if elements else None
