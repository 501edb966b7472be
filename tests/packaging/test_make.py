"""The Makefile where a checkout is not as it should be, the stages of CI, and the workflows that call them."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.cluster.load import eventually

ROOT = Path(__file__).resolve().parents[2]


def _make(*words: str | Path) -> subprocess.CompletedProcess[str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
    return subprocess.run(["make", *map(str, words)], env=environment, capture_output=True, text=True, check=False)


def _program(path: Path, script: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


@pytest.mark.parametrize(("pip", "made_anew"), [("exit 1", True), ("exit 0", False)])
def test_environment_without_pip_is_made_anew(tmp_path: Path, pip: str, made_anew: bool) -> None:
    """Its making was cut short, or another tool made it; one with pip is kept."""
    for name in ("Makefile", "pyproject.toml", "setup.py"):
        shutil.copy(ROOT / name, tmp_path)
    _program(tmp_path / ".venv/bin/python", pip)
    log = tmp_path / "log"
    _program(tmp_path / "python", f'echo "$@" >> {log}')
    _make("-C", tmp_path, f"PYTHON={tmp_path}/python", "build")
    assert ("-m venv --clear .venv" in log.read_text().splitlines()) is made_anew


def test_the_workflow_builds_wheels_by_the_command_that_people_use() -> None:
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "wheels.yml").read_text())
    (command,) = [step["run"] for step in workflow["jobs"]["wheels"]["steps"] if "run" in step]
    program, *words = command.split()
    assert program == "make"
    done = _make("-C", ROOT, "--dry-run", *words)
    assert "packaging/wheels.py" in done.stdout, done.stderr


def _ci(checkout: Path, *stages: str, make: str = "") -> tuple[subprocess.CompletedProcess[str], list[str]]:
    """Run `.ci/run` with programs that only note their calls, and return those too. *make* is more for that to do."""
    shutil.copytree(ROOT / ".ci", checkout / ".ci")
    log = checkout / "log"
    log.touch()
    noting = f'echo "${{0##*/}} $*" >> "{log}"'
    _program(checkout / "bin/make", f"{noting}\n{make}")
    for program in (".venv/bin/python", ".venv/bin/dynafast"):
        _program(checkout / program, noting)
    for installer in ("apt-get", "micromamba", "sudo"):
        _program(checkout / "bin" / installer, "exit 0")
    environment = {"PATH": f"{checkout}/bin:{os.environ['PATH']}", "HOME": str(checkout)}
    command = ["sh", "-c", 'CI_PID=$$ exec "$@"', "sh", checkout / ".ci/run", *stages]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    return done, log.read_text().splitlines()


def test_the_stages_of_the_workflow_add_up_to_the_whole_of_ci(tmp_path: Path) -> None:
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "ci.yml").read_text())
    side_by_side = []
    for stages in workflow["jobs"]["stage"]["strategy"]["matrix"]["stage"]:
        done, calls = _ci(tmp_path / stages.split()[0], *stages.split())
        assert done.returncode == 0, done.stderr
        side_by_side += calls
    done, whole = _ci(tmp_path / "whole")
    assert done.returncode == 0, done.stderr
    assert sorted(side_by_side) == sorted(whole)
    assert "make test" in whole


def test_ci_ends_with_the_time_of_each_stage_and_the_summaries_of_pytest(tmp_path):
    done, _ = _ci(tmp_path, make='test "$1" != test || echo "7 passed in 0.50s"')
    _, end = done.stdout.split("==== all stages took")
    *times, summary = end.splitlines()[1:]
    assert {line.split()[0] for line in times} == set(re.findall(r"(?m)^stage_(\w+)\(", (ROOT / ".ci/run").read_text()))
    assert all(re.search(r" passed in \d+:\d\d, with \d+ CPU s$", line) for line in times)
    assert summary == "7 passed in 0.50s"


@pytest.mark.parametrize(
    ("target", "stage"), [("everything", "build"), ("test", "quick"), ("lint", "lint"), ("test-virtual", "virtual")]
)
def test_a_failure_in_any_lane_fails_ci(tmp_path, target, stage):
    done, _ = _ci(tmp_path, make=f'test "$1" != {target}')
    assert done.returncode == 1
    assert re.findall(r"(\w+) +FAILED", done.stdout) == [stage]


def test_the_lanes_end_with_ci(tmp_path):
    """The stage `quick` ends the script, once a stage of another lane has begun."""
    make = """
        test "$1" != lint || { echo $$ > lint.pid; exec sleep 600; }
        test "$1" != test || { until test -s lint.pid; do sleep 0.1; done; kill "$CI_PID"; }
    """
    done, _ = _ci(tmp_path, make=make)
    assert done.returncode == -signal.SIGTERM
    process = Path("/proc", (tmp_path / "lint.pid").read_text().strip(), "cwd")  # a zombie has none
    eventually(lambda: not process.exists(), "the lane has ended")


def test_a_stage_fails_at_its_first_failing_command(tmp_path):
    done, calls = _ci(tmp_path, "alone", make='test "$1" != build')
    assert (done.returncode, calls) == (1, ["make build"])


@pytest.mark.parametrize("warning", ["_ext/keys.c:12:3: warning: unused", "warning: _ext/keys.pyx:1:0: Unreachable"])
def test_a_warning_of_a_compiler_fails_ci(tmp_path, warning):
    done, _ = _ci(tmp_path, "build", make=f"echo '{warning}' >&2")
    assert done.returncode == 1
    assert "has printed a warning" in done.stdout


def test_an_unknown_stage_is_refused_before_anything_runs(tmp_path: Path) -> None:
    done, calls = _ci(tmp_path, "lint", "fast")
    assert (done.returncode, calls) == (2, [])
    assert "no stage 'fast': name one of build alone quick" in done.stderr
