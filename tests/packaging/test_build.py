"""setup.py, on a few tiny modules: which of them it rebuilds, and which checks it compiles in."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SOURCES = {
    "base.pxd": "cdef enum:\n    NUMBER = 1\n",
    "middle.pxd": "from dynafast._ext.base cimport NUMBER\n",
    "part.pxi": "from dynafast._ext.middle cimport (\n    NUMBER,\n)\n",
    "user.pyx": 'include "part.pxi"\nnumber = NUMBER\n',
    "other.pyx": "",
}
CARELESS = """
cdef class Box:
    cdef int number

def typed(Box box): pass
def indexed(list items, int index): return items[index]
def attribute(Box box or None): return box.number
"""
RAISED = """
from dynafast._ext.cold import *
for call in (lambda: typed(None), lambda: indexed([], 0), lambda: attribute(None)):
    try: call()
    except Exception as error: print(type(error).__name__)
"""


@pytest.fixture(autouse=True, scope="module")
def _one_cache(tmp_path_factory):
    """All projects have the same module of Cython's helpers, which takes longer to compile than their own."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DYNAFAST_BUILD_CACHE", str(tmp_path_factory.mktemp("modules")))
        yield


def make_project(directory: Path, sources: dict[str, str]) -> None:
    (directory / "_ext").mkdir()
    (directory / "dynafast").mkdir()
    (directory / "dynafast/_ext").symlink_to("../_ext")
    for name in ("setup.py", "dynafast/_python.py"):
        shutil.copy(ROOT / name, directory / name)
    (directory / "dynafast/__init__.py").touch()
    (directory / "setup.cfg").write_text("[options]\npackages = dynafast\n")
    for name, text in {"__init__.py": "", **sources}.items():
        (directory / "_ext" / name).write_text(text)


def python(directory: Path, *words: str, debug: bool = True) -> str:
    environment = os.environ | {"DYNAFAST_DEBUG": str(int(debug)), "DYNAFAST_OPTIMIZE": "0"}
    return subprocess.check_output([sys.executable, *words], cwd=directory, env=environment, text=True)


def build(directory: Path, *, debug: bool = True) -> set[str]:
    output = python(directory, "setup.py", "build_ext", "--inplace", debug=debug)
    return set(re.findall(r"building 'dynafast._ext.(\w+)' extension", output)) - {"shared"}


@pytest.mark.packaging
def test_a_changed_header_rebuilds_only_the_modules_that_reach_it(tmp_path: Path) -> None:
    make_project(tmp_path, SOURCES)
    assert build(tmp_path) == {"user", "other"}
    (tmp_path / "_ext/base.pxd").write_text(SOURCES["base.pxd"].replace("1", "2"))
    assert build(tmp_path) == {"user"}
    assert python(tmp_path, "-c", "from dynafast._ext.user import number; print(number)") == "2\n"


@pytest.mark.packaging
def test_a_module_is_compiled_once_for_the_same_sources_and_flags(tmp_path: Path) -> None:
    make_project(tmp_path, {"one.pyx": "number = 1\n"})
    source = tmp_path / "_ext/one.pyx"
    assert build(tmp_path) == {"one"}
    source.write_text("number = 2\n")
    assert build(tmp_path) == {"one"}
    source.write_text("number = 1\n")
    assert build(tmp_path) == set()
    assert python(tmp_path, "-c", "from dynafast._ext.one import number; print(number)") == "1\n"
    assert build(tmp_path, debug=False) == {"one"}


@pytest.mark.packaging
def test_a_new_module_is_checked_in_the_release_build(tmp_path: Path) -> None:
    make_project(tmp_path, {"cold.pyx": CARELESS})
    build(tmp_path, debug=False)
    assert python(tmp_path, "-c", RAISED).split() == ["TypeError", "IndexError", "AttributeError"]


@pytest.mark.packaging
@pytest.mark.parametrize("debug", [False, True])
def test_a_hot_module_has_none_checks_only_in_the_debug_build(tmp_path: Path, *, debug: bool) -> None:
    make_project(tmp_path, {"clock.pyx": CARELESS})
    build(tmp_path, debug=debug)
    assert bool(re.search("NoneType.*has no attribute.*number", (tmp_path / "_ext/clock.c").read_text())) == debug


def test_no_source_switches_a_check_off() -> None:
    switch = re.compile(r"(bounds|none|initialized)check\W+False")
    sources = list((ROOT / "_ext").rglob("*.p[xy][dix]"))
    assert sources
    assert [path for path in sources if switch.search(path.read_text())] == []


def test_no_switch_of_the_build_is_also_a_setting_of_the_node():
    switches, settings = (
        set(re.findall(r"DYNAFAST_\w+", (ROOT / name).read_text()))
        for name in ("setup.py", "docs/reference/settings.md")
    )
    assert "DYNAFAST_DEBUG" in switches
    assert "DYNAFAST_CACHE" in settings
    assert switches.isdisjoint(settings)
