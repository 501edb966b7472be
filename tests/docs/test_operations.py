"""The manual explains every event that a node can log, and every warning of `status` and the dashboard."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

from dynafast.core.health.alarms import FULL
from dynafast.net.events import SUMMED

ROOT = Path(__file__).parents[2]
EVENT = re.compile(r"[a-z]+(\.[a-z_-]+)+")
# The functions whose texts are for operators.
WARNINGS = {
    "dynafast/core/cluster/placement.py": {"place", "_hosts", "_heavy_hosts", "_heavy_zones"},
    "dynafast/core/health/alarms.py": {"sentences", "_about_refused_members"},
    "dynafast/cli/inspect.py": {"_warnings"},
    "dynafast/web/sentences.py": {"_bad", "_waiting", "_work"},
    "dynafast/core/membership/shared_addresses.py": {"shared_kernel_warnings"},
    "dynafast/text/hosts.py": {"shared_address_warnings"},
}


def texts(node: ast.AST) -> list[str]:
    """Return the texts that an expression may have, without what it puts into them."""
    if isinstance(node, ast.IfExp):
        return texts(node.body) + texts(node.orelse)
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        return [node.value]
    if isinstance(node, ast.JoinedStr):
        parts = [part.value for part in node.values if isinstance(part, ast.Constant)]
        return [max(map(str, parts), key=len)] if parts else []
    return []


def events() -> set[str]:
    """Return the name of every event that the source of the server logs."""
    found: set[str] = set()
    for path in (ROOT / "dynafast").rglob("*.py"):
        if "sim" in path.relative_to(ROOT).parts:
            continue
        source = path.read_text(encoding="utf-8")
        found |= set(re.findall(r"event=([a-z.]+)", source))
        for call in ast.walk(ast.parse(source)):
            if not isinstance(call, ast.Call) or not isinstance(call.func, ast.Attribute) or not call.args:
                continue
            if call.func.attr in ("trace", "info", "warning", "error", "exception"):
                found |= {text for text in texts(call.args[0]) if EVENT.fullmatch(text)}
    return found


def warnings() -> Iterator[str]:
    """Yield the longest fixed part of each warning."""
    for file, functions in WARNINGS.items():
        tree = ast.parse((ROOT / file).read_text(encoding="utf-8"))
        named = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef) and node.name in functions]
        assert {node.name for node in named} == functions, file
        for function in named:
            for node in ast.walk(function):
                if isinstance(node, ast.Yield) and node.value is not None:
                    yield from texts(node.value)
                elif isinstance(node, ast.Call) and ast.unparse(node.func) == "warnings.append":
                    yield from texts(node.args[0])
                elif isinstance(node, ast.Assign | ast.AugAssign) and isinstance(node.value, ast.ListComp):
                    yield from texts(node.value.elt)


def test_every_event_is_explained() -> None:
    table = (ROOT / "docs/reference/log-events.md").read_text(encoding="utf-8")
    listed = {name for row in re.findall(r"^\| (`[^|]+) \|", table, re.M) for name in re.findall(r"`([^`]+)`", row)}
    assert listed == events() - (SUMMED - {"round.reaped"})


def test_every_warning_is_explained() -> None:
    table = (ROOT / "docs/operations/monitoring.md").read_text(encoding="utf-8").partition("\n## Warnings\n")[2]
    expected = [*warnings(), FULL]
    assert [text for text in expected if text.strip(" .") not in table] == []
    assert len(expected) > 15


if __name__ == "__main__":
    print(*sorted(events()), *warnings(), sep="\n")
