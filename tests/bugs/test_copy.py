"""The copy is the shipped program while its bugs are off, and ``dynafast sim`` turns to it when it needs one."""

import json
import os
import subprocess
import sys

import pytest

from dynafast.cli.main import main
from dynafast.errors import ConfigError
from dynafast.sim.registry import play


def shipped_sim(*words, cwd):
    """Run the checkout's own command, although this test runs on the copy."""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    command = [sys.executable, "-m", "dynafast", "sim", *words]
    return subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.compiled_bugs
def test_without_a_bug_the_copy_takes_the_same_course(tmp_path, capsys):
    words = ["--seed", "1", "--ops", "300", "--json"]
    shipped = json.loads(shipped_sim(*words, cwd=tmp_path).stdout)
    assert main(["sim", *words]) == 0
    copied = json.loads(capsys.readouterr().out)
    assert copied["digest"] == shipped["digest"]
    assert "ack-before-w" in set(copied["reached"]) - set(shipped["reached"])


@pytest.mark.compiled_bugs
def test_in_a_checkout_the_command_runs_on_the_copy(tmp_path):
    done = shipped_sim("--scenario", "lost-clock", "--break", "ack-before-w", "--html", "run.html", cwd=tmp_path)
    assert done.returncode == 1, done.stderr
    assert "sim: failed scenario=lost-clock" in done.stdout
    assert (tmp_path / "run.html").exists()


def test_a_compiled_bug_is_never_left_out_silently(monkeypatch):
    monkeypatch.setattr("dynafast.sim.registry.HAS_COMPILED_BUGS", False)
    with pytest.raises(ConfigError, match="late-frame is a bug in compiled code"):
        play("frame-delayed-past-a-reaping", bugs=["late-frame"])
