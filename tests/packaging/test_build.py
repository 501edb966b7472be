"""setup.py, on a few tiny modules: it rebuilds what depends on a changed file, and nothing else."""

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


@pytest.mark.packaging
def test_a_changed_header_rebuilds_only_the_modules_that_reach_it(tmp_path: Path) -> None:
    (tmp_path / "_ext").mkdir()
    (tmp_path / "dynafast").mkdir()
    (tmp_path / "dynafast/_ext").symlink_to("../_ext")
    for name in ("setup.py", "dynafast/_python.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "dynafast/__init__.py").touch()
    (tmp_path / "setup.cfg").write_text("[options]\npackages = dynafast\n")
    for name, text in {"__init__.py": "", **SOURCES}.items():
        (tmp_path / "_ext" / name).write_text(text)

    def python(*words: str) -> str:
        environment = os.environ | {"DYNAFAST_DEBUG": "1"}
        return subprocess.check_output([sys.executable, *words], cwd=tmp_path, env=environment, text=True)

    def build() -> set[str]:
        return set(re.findall(r"Compiled dynafast._ext.(\w+)", python("setup.py", "--quiet", "build_ext", "--inplace")))

    assert build() == {"user", "other"}
    (tmp_path / "_ext/base.pxd").write_text(SOURCES["base.pxd"].replace("1", "2"))
    assert build() == {"user"}
    assert python("-c", "from dynafast._ext.user import number; print(number)") == "2\n"
