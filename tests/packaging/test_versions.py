"""The declared versions are true: the lowest dependencies work, and other Pythons are refused with a reason."""

import os
import re
import runpy
import subprocess
import sys
import tomllib
from itertools import chain
from pathlib import Path
from unittest.mock import Mock

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from dynafast._python import FOR_NODES, SUPPORTED
from tests.cli.backups import s3  # noqa: F401 - a fixture
from tests.dynamodb.conftest import offline  # noqa: F401 - a fixture

ROOT = Path(__file__).resolve().parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
FOR_DEVELOPERS = {"test", "bench", "libraries", "site", "lint"}

PRETEND = """
import runpy, sys
{change}
runpy.run_path("{script}", run_name="__main__")
"""


def lowest_versions() -> list[str]:
    """Return a pin for each dependency and for those of every extra that users install.

    Each needs a lower bound. If two extras name different ones, pip reports a conflict: only one could be tested.
    """
    extras = [needs for name, needs in PROJECT["optional-dependencies"].items() if name not in FOR_DEVELOPERS]
    pins = []
    for requirement in map(Requirement, chain(PROJECT["dependencies"], *extras)):
        if requirement.name != PROJECT["name"]:
            (lowest,) = [it.version for it in requirement.specifier if it.operator == ">="]
            requirement.specifier = SpecifierSet(f"=={lowest}")
            pins.append(str(requirement))
    return pins


@pytest.mark.packaging
@pytest.mark.usefixtures("s3")
def test_the_lowest_declared_versions_work(tmp_path: Path) -> None:
    """In an empty environment. The compiled modules are those of this checkout."""
    home = tmp_path / "environment"
    python = home / "bin" / "python"
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "DYNAFAST"))}
    for command in (
        [sys.executable, "-m", "venv", "--without-pip", home],
        [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--no-compile", *lowest_versions()],
        [python, "-m", "tests.packaging.tour", tmp_path, "s3://backups/tour"],
    ):
        done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("script", ["setup.py", "dynafast/__init__.py"])
@pytest.mark.parametrize(
    "change",
    [
        "sys.version_info = (3, 13, 0)",
        "sys.version_info = (3, 16, 0)",
        "sys.abiflags = 't'",
        "sys.implementation.name = 'pypy'",
    ],
)
def test_another_python_is_refused_with_a_reason(script: str, change: str) -> None:
    command = [sys.executable, "-S", "-c", PRETEND.format(change=change, script=script)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60)
    assert done.returncode == 1
    assert "dynafast needs CPython 3.14 or 3.15 with" in done.stderr.splitlines()[-1]


def test_metadata_and_readme_name_the_same_pythons() -> None:
    supported = list(SUPPORTED)
    assert list(SpecifierSet(PROJECT["requires-python"]).filter(f"3.{minor}" for minor in range(30))) == supported
    assert re.findall(r"3\.\d+", " ".join(PROJECT["classifiers"])) == supported
    assert f"CPython {FOR_NODES} " in (ROOT / "README.md").read_text(encoding="utf-8")
    assert (ROOT / ".python-version").read_text().split() == [FOR_NODES]


@pytest.mark.parametrize(("limit", "has_nodes"), [("3.15", False), ("3.16", True)])
def test_the_marker_of_rocksdict_decides_whether_nodes_are_built(tmp_path, monkeypatch, limit, has_nodes):
    runs_nodes = runpy.run_path(str(ROOT / "setup.py"))["runs_nodes"]
    project = (ROOT / "pyproject.toml").read_text()
    (tmp_path / "pyproject.toml").write_text(project.replace("python_version < '3.15'", f"python_version < '{limit}'"))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(runs_nodes.__globals__, "sys", Mock(version="3.15.1", version_info=Mock(minor=15)))
    assert runs_nodes() is has_nodes


def test_nothing_tells_people_to_install_dynafast_from_pypi() -> None:
    files = [
        *ROOT.glob("*.md"),
        *ROOT.glob("docs/**/*.md"),
        *ROOT.glob("dynafast/**/*.py"),
        *ROOT.glob("packaging/*.*"),
    ]
    advice = re.compile(r"""install +(-\S+ +)*['"]?dynafast(?![-\w/.])|dynafast\[""")
    assert [path for path in files if advice.search(path.read_text(encoding="utf-8"))] == []
