"""With the script of ``dynafast completion``, Tab still completes file names in real shells."""

import os
import pty
import re
import select
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tools import need

LINES = {
    "dynafast sta": "status",
    "dynafast import ro": "rows.csv",
    "dynafast backup --at 127.0.0.1:7411 sa": "saved",
    "dynafast status --ca au": "authority.crt",
}
SHELLS = {
    "bash": (["--norc", "-i"], 'eval "$(dynafast completion bash)"'),
    "zsh": (["-f", "-i"], 'bindkey -e; autoload compinit; compinit -uD; eval "$(dynafast completion zsh)"'),
}


@pytest.fixture
def home(tmp_path):
    """The arguments of a process that runs among some files."""
    (tmp_path / "saved").mkdir()
    (tmp_path / "rows.csv").touch()
    (tmp_path / "authority.crt").touch()
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return {"cwd": tmp_path, "env": os.environ | {"PATH": path, "HOME": str(tmp_path), "TERM": "vt100"}}


@pytest.mark.parametrize("shell", SHELLS)
def test_tab_completes_commands_and_files(shell, home):
    need(shell)
    options, setup = SHELLS[shell]
    terminal, other = pty.openpty()

    def typed(keys):
        """Type a line, and have the shell print it instead of running it."""
        os.write(terminal, f"{keys}\x01echo RE''SULT \x05\n".encode())
        shown = ""
        while not (found := re.search(r"RESULT (.*)\n", shown)):
            assert select.select([terminal], [], [], 60)[0], shown
            shown += os.read(terminal, 4096).decode()
        return found[1].split()[-1].rstrip("/")

    command = ["setsid", "--ctty", shell, *options]
    with subprocess.Popen(command, stdin=other, stdout=other, stderr=other, **home) as process:
        try:
            typed(f"loaded; {setup}")
            assert {line: typed(f"{line}\t") for line in LINES} == LINES
        finally:
            process.kill()
            os.close(terminal)
            os.close(other)


def test_fish_offers_commands_and_files(home):
    need("fish")
    script = "; ".join(["dynafast completion fish | source", *(f"complete -C '{line}'" for line in LINES)])
    done = subprocess.run(["fish", "-c", script], capture_output=True, text=True, check=True, **home)
    assert [line.split()[0].rstrip("/") for line in done.stdout.splitlines()] == list(LINES.values())
