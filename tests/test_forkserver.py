"""A command that the suite forks cannot be told from one that starts as usual."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from dynafast.testing import COMMAND, Cluster
from tests import forkserver

DYNAFAST = [sys.executable, "-m", "dynafast"]
USUAL = {"preexec_fn": lambda: None}


@pytest.fixture(autouse=True)
def _needs_forks(pytestconfig):
    if sys.platform != "linux" or pytestconfig.option.no_forks:
        pytest.skip("this run forks nothing")


def is_forked(pid):
    return forkserver.__file__ in Path(f"/proc/{pid}/cmdline").read_text()


def inheritance(pid):
    """Return what a process has from its caller."""
    fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    files = sorted(os.listdir(f"/proc/{pid}/fd"))
    names = ("PPid", "Umask", "SigBlk", "SigIgn")
    return [fields[name] for name in names], files, os.readlink(f"/proc/{pid}/cwd"), os.getsid(pid) == pid


@pytest.mark.parametrize("has_session", [False, True])
def test_a_forked_command_inherits_and_ends_as_usual(tmp_path, has_session):
    def observe(**options):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        options |= {"cwd": tmp_path, "pass_fds": [passed.fileno()], "start_new_session": has_session}
        with subprocess.Popen([*COMMAND[:-1], "worker", "w"], **pipes, **options) as process:
            # The command has started once it takes more than a pipe holds.
            process.stdin.write(bytes(1 << 20))
            process.stdin.flush()
            found = is_forked(process.pid), inheritance(process.pid)
            return *found, process.communicate(b"\n"), process.returncode

    with (tmp_path / "passed").open("w") as passed:
        forked, usual = observe(), observe(**USUAL)
    assert (forked[0], usual[0]) == (True, False)
    assert forked[1:] == usual[1:]
    assert usual[-1] == 2


def test_a_forked_command_has_its_own_variables():
    said = subprocess.run([*DYNAFAST, "get", "k"], env=os.environ | {"DYNAFAST_AT": "a:b:c"}, capture_output=True)
    assert (said.returncode, b"a:b:c" in said.stderr) == (2, True)


def test_a_command_among_modules_starts_as_usual(tmp_path):
    (tmp_path / "click.py").write_text("raise SystemExit(9)")
    assert subprocess.run([*DYNAFAST, "--version"], cwd=tmp_path).returncode == 9


def test_a_forked_node_can_be_frozen_and_killed():
    with Cluster(1, partitions=4) as cluster:
        [node] = cluster.nodes
        assert is_forked(node.pid)
        node.pause()
        assert os.WIFSTOPPED(os.waitpid(node.pid, os.WUNTRACED)[1])
        node.kill()
        assert node.exit_status == -signal.SIGKILL
