"""Every file that holds data is created by `dynafast.system.files.private`."""

import ast
import os
import re

from dynafast.system.files import private
from tests.sources import ROOT

# These write only reports about simulations and benchmarks, and the logs of test clusters.
REPORTING = ("sim/", "cli/sim.py", "cli/bench.py", "testing/processes.py")


def creates_with_umask(call):
    name = getattr(call.func, "attr", None) or getattr(call.func, "id", None)
    if name in ("write_text", "write_bytes"):
        return True
    keywords = {keyword.arg: keyword.value for keyword in call.keywords}
    if name not in ("open", "GzipFile") or keywords.keys() & {"opener", "fileobj"}:
        return False
    texts = [ast.unparse(argument) for argument in (*call.args, *keywords.values())]
    if texts and texts[0].endswith(".fileno()"):
        return False  # a descriptor that is open already
    return any(re.fullmatch(r"'[wax][bt+]*'|.*O_CREAT.*", text) for text in texts)


def offending_lines(text):
    return [
        node.lineno for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call) and creates_with_umask(node)
    ]


def test_the_search_finds_each_way_to_create_a_file():
    ways = 'open(p, "w")\np.open(mode="ab")\np.write_text(t)\nos.open(p, os.O_CREAT)\nopen(p, "x", opener=private)'
    assert offending_lines(ways) == [1, 2, 3, 4]


def test_no_module_creates_a_file_without_the_private_opener():
    package = ROOT / "dynafast"
    modules = [path for path in package.rglob("*.py") if not str(path.relative_to(package)).startswith(REPORTING)]
    assert [f"{path}:{line}" for path in modules for line in offending_lines(path.read_text())] == []


def test_a_new_or_empty_file_becomes_private_and_another_keeps_its_mode(tmp_path):
    (tmp_path / "empty").touch()
    (tmp_path / "shared").write_text("its owner has chosen the mode")
    for path in tmp_path.iterdir():
        path.chmod(0o644)
    modes = []
    for name in ("new", "empty", "shared"):
        with open(tmp_path / name, "a", opener=private) as file:
            modes.append(os.fstat(file.fileno()).st_mode & 0o777)
    assert modes == [0o600, 0o600, 0o644]
