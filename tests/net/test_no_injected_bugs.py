"""No setting, variable or message can switch on an injected bug in ``dynafast serve``.

The shipped modules have no bugs, and only `enforce` turns their checks off. Only the simulator imports that, and a node
never loads the simulator.
"""

import re
import sys
from pathlib import Path

import pytest

from dynafast._ext import invariants
from dynafast.cli.main import main
from dynafast.sim.registry import bugs as known_bugs
from dynafast.testing import Cluster

ROOT = Path(__file__).resolve().parents[2]
SWITCH_IMPORT = re.compile(r"_ext\.invariants import|_ext import .*\binvariants\b")
SWITCH_ASSIGNMENT = re.compile(r"\b(READ_REPAIR|_enforced)\b[\w ,]*=[^=]")

# Runs the command line, and notes each module that it loads.
WATCHED = """
import runpy, sys
log = open(sys.argv.pop(1), "a", buffering=1)
class Watcher:
    def find_spec(self, name, *_):
        log.write(name + "\\n")
sys.meta_path.insert(0, Watcher())
runpy.run_module("dynafast", run_name="__main__", alter_sys=True)
"""


def files_with(pattern):
    sources = [*(ROOT / "dynafast").rglob("*.py"), *(ROOT / "_ext").rglob("*.p[xy][dix]")]
    return {path.relative_to(ROOT).as_posix() for path in sources if pattern.search(path.read_text())}


def test_only_the_simulator_can_reach_the_switches():
    importers = files_with(SWITCH_IMPORT)
    assert "dynafast/sim/registry.py" in importers
    assert [path for path in importers if not path.startswith("dynafast/sim/")] == []
    assert files_with(SWITCH_ASSIGNMENT) == {"_ext/request/get.pyx", "_ext/invariants.pyx"}
    assert not hasattr(invariants, "_enforced")


@pytest.mark.parametrize("flag", ["--injected-bugs", "--bug"])
def test_serve_has_no_flag_of_the_simulator(flag, tmp_path, capsys):
    assert main(["serve", "--data", str(tmp_path), flag, "ack-before-w"]) == 2
    assert flag in capsys.readouterr().err


def test_a_node_loads_neither_the_simulator_nor_packages_that_it_does_not_use(tmp_path, monkeypatch):
    names = ",".join(known_bugs())
    for variable in ("BUG", "BUGS", "INJECTED_BUGS", "BROKEN_RULES", "DEBUG"):
        monkeypatch.setenv(f"DYNAFAST_{variable}", names)
    cluster = Cluster(1, partitions=8)
    cluster.command = (sys.executable, "-c", WATCHED, str(tmp_path / "modules"), "serve")
    with cluster, cluster.client() as client:
        client.put(b"ack-before-w", names.encode())
        client.atomic.increment(b"accept-known")
        client.status()
    loaded = (tmp_path / "modules").read_text().split()
    assert {"dynafast.net.server", "dynafast._ext.invariants"} <= set(loaded)
    assert [name for name in loaded if name.startswith(("dynafast.sim", "rich", "pygments", "cryptography"))] == []
