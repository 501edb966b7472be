"""Lists the log events in a release's source, each with the names of its fields. The rules of log collectors read them.

Run as a script with the root of a checkout, it prints that list. ``saved/README.md`` says how to add it for a release.
"""

import ast
import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path

EVENT = re.compile(r"[a-z]+(\.[a-z_-]+)+")
LOGGING = {"trace", "_trace", "debug", "info", "warning", "error", "exception"}


def log_fields(root: Path) -> dict[str, list[str]]:
    """Return the fields that each event can have, in the checkout at *root*."""
    found: dict[str, set[str]] = {}
    package = root / "dynafast"
    for path in package.rglob("*.py"):
        if "sim" not in path.relative_to(package).parts:
            for event, fields in _events_in(ast.parse(path.read_text(encoding="utf-8"))):
                found.setdefault(event, set()).update(fields)
    return {event: sorted(fields) for event, fields in sorted(found.items())}


def losses(old: dict[str, list[str]], new: dict[str, list[str]]) -> list[str]:
    """Return each event or field of *old* that *new* lacks."""
    gone = [event for event in old if event not in new]
    return gone + [f"{event} {name}" for event in old for name in old[event] if name not in new.get(event, [name])]


def _events_in(module: ast.Module) -> Iterator[tuple[str, set[str]]]:
    for function in ast.walk(module):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        for call in ast.walk(function):
            if isinstance(call, ast.Call) and call.args and _name_of(call.func) in LOGGING:
                for event in filter(EVENT.fullmatch, _texts(call.args[0])):
                    yield event, set(_fields_of(call, function))


def _name_of(called: ast.expr) -> str:
    return ast.unparse(called).rpartition(".")[2]


def _texts(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.IfExp):
        yield from _texts(node.body)
        yield from _texts(node.orelse)
    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node.value


def _fields_of(call: ast.Call, function: ast.AST) -> Iterator[str]:
    """Yield the keywords of a call. Those behind ``**`` are taken from the dictionaries in its function."""
    for keyword in call.keywords:
        if keyword.arg is not None:
            yield keyword.arg
            continue
        for dictionary in ast.walk(function):
            if isinstance(dictionary, ast.Dict):
                for key in filter(None, dictionary.keys):
                    yield from _texts(key)


if __name__ == "__main__":
    lines = [f"{json.dumps(event)}: {json.dumps(fields)}" for event, fields in log_fields(Path(sys.argv[1])).items()]
    sys.stdout.write("{\n" + ",\n".join(lines) + "\n}\n")
