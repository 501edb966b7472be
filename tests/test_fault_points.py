"""Injected bugs stay out of the product: none in Python, and only one-line fault points in Cython."""

import ast
import re
from pathlib import Path

import pytest

from dynafast._ext.clock import Clock, from_ms
from dynafast.sim.bugs.patches import ACTIVE
from dynafast.sim.registry import bugs, injected
from tests.sources import ROOT, python_imports, python_nodes

SIMULATOR = (ROOT / "dynafast/sim", ROOT / "dynafast/cli/sim.py", ROOT / "dynafast/cli/explore.py")
PYTHON = [path for path in (ROOT / "dynafast").rglob("*.py") if not any(map(path.is_relative_to, SIMULATOR))]
CYTHON = [path for kind in ("pyx", "pxd", "pxi") for path in (ROOT / "_ext").rglob(f"*.{kind}") if path.stem != "bugs"]

FAULT_POINT = re.compile(r' +if injected\("([a-z-]+)"\)( and [^:]+)?: [^;]+')
OTHER_USE = re.compile(r"\binjected\(|\bwrong\.\w+\(|broken_rules")
ONE_LINE_BLOCK = re.compile(r" +(if|elif|else|for|while|with)\b[^:#\"]*(\[[^]]*\][^:#\"]*)*: +[a-z_][\w.]*( =|\(| |$)")


def strings(path: Path) -> set[object]:
    return {node.value for node in python_nodes(path) if isinstance(node, ast.Constant)}


def test_python_product_code_knows_no_injected_bug() -> None:
    for path in PYTHON:
        assert strings(path).isdisjoint(bugs()), path
        assert "broken_rules" not in path.read_text(), path
        assert not any(name.startswith(("dynafast.sim", "dynafast._ext.bugs")) for name in python_imports(path)), path


def test_compiled_code_has_bugs_in_fault_points_only() -> None:
    for path in CYTHON:
        for line in path.read_text().splitlines():
            if not FAULT_POINT.fullmatch(line):
                assert not OTHER_USE.search(line), f"{path}: {line}"
                assert bugs().keys().isdisjoint(re.findall(r'"([a-z-]+)"', line)), f"{path}: {line}"


def test_no_other_block_is_on_one_line() -> None:
    """cython-lint cannot exempt fault points from that rule, so it is checked here."""
    assert ONE_LINE_BLOCK.match("    if done: return 0")
    for path in CYTHON:
        code = re.sub(r'(?s)""".*?"""', "", path.read_text())
        assert [line for line in code.splitlines() if ONE_LINE_BLOCK.match(line)] == [], path


def test_every_listed_bug_exists_and_every_bug_is_listed() -> None:
    compiled = {found[1] for path in CYTHON for found in FAULT_POINT.finditer(path.read_text().replace("\n", ";"))}
    of_clients = set().union(*map(strings, (ROOT / "dynafast/sim/workloads").glob("*.py"))) & bugs().keys()
    assert compiled | {name for name, bug in bugs().items() if bug.patches} | of_clients == bugs().keys()


def test_bugs_are_removed_even_if_the_run_raises() -> None:
    patched = [(one.owner, one.name) for bug in bugs().values() for one in bug.patches]
    before = [getattr(*place) for place in patched]
    clock, far = Clock(saved=0, steady_ms=1, store=lambda *_: None), from_ms(10**9)

    def run() -> None:
        with injected(bugs()):
            with injected(["epoch-as-time"]):
                pass
            assert clock.floor(far) == far
            assert all(getattr(*place) is not original for place, original in zip(patched, before, strict=True))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run()
    assert [getattr(*place) for place in patched] == before
    assert clock.floor(far) == 0
    assert not ACTIVE
