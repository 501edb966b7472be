"""The systemd unit: systemd accepts it, and its command is ready, and stops, as the unit says."""

import configparser
import re
import shlex
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.load import free_address
from tests.packaging.deployed import DEADLINE_S, OPTIONS, PACKAGING, running
from tests.tools import need

UNIT = PACKAGING / "dynafast.service"
INIT_UNIT = PACKAGING / "dynafast-init.service"
SETTINGS_FILE = PACKAGING / "dynafast.env"
PROGRAM = "/opt/dynafast/bin/dynafast"


def exec_start(path: Path, state_directory: Path) -> list[str]:
    """Return the words of the unit's command, without the program."""
    unit = configparser.ConfigParser(interpolation=None)
    unit.read(path)
    assert unit["Service"]["EnvironmentFile"] == f"/etc/{SETTINGS_FILE.name}"
    program, *words = shlex.split(unit["Service"]["ExecStart"])
    assert program == PROGRAM
    return [word.replace("${STATE_DIRECTORY}", str(state_directory)) for word in words]


@pytest.mark.parametrize("path", [UNIT, INIT_UNIT], ids=lambda path: path.name)
def test_systemd_accepts_the_unit(tmp_path: Path, path: Path) -> None:
    need("systemd-analyze")
    unit = tmp_path / path.name
    unit.write_text(path.read_text().replace(PROGRAM, sys.executable))  # systemd looks whether the program is there
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", unit], capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_the_environment_file_has_only_settings_that_exist() -> None:
    """Those in comments too, which a user will take out of them."""
    named = set(re.findall(r"^#?(DYNAFAST_[A-Z_]+)=", SETTINGS_FILE.read_text(), re.M))
    assert "DYNAFAST_JOIN" in named
    assert named <= {option.replace("--", "DYNAFAST_").replace("-", "_").upper() for option in OPTIONS}


@pytest.mark.parametrize("workers", ["", "2"])
def test_the_unit_s_command_tells_systemd_that_it_is_ready_and_that_it_stops(tmp_path: Path, workers: str) -> None:
    """With workers only their supervisor speaks, and only once."""
    given = [line for line in SETTINGS_FILE.read_text().splitlines() if line.startswith("DYNAFAST_")]
    settings = dict(line.split("=", 1) for line in given)
    assert settings["DYNAFAST_JOIN"] == settings["DYNAFAST_LISTEN"]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(DEADLINE_S)
        settings |= {
            "NOTIFY_SOCKET": str(tmp_path / "notify"),
            "DYNAFAST_LISTEN": "127.0.0.1:0",
            "DYNAFAST_JOIN": free_address(),  # a node that is not running
            "DYNAFAST_NAME": "unit",
            "DYNAFAST_WORKERS": workers,
        }
        for status in (0, 2):  # a cluster is created once
            with running(exec_start(INIT_UNIT, tmp_path / "state"), settings, tmp_path / "log") as process:
                assert process.wait(DEADLINE_S) == status
        with running(exec_start(UNIT, tmp_path / "state"), settings, tmp_path / "log") as process:
            assert systemd.recv(100) == b"READY=1"
            assert "ready unit" in (tmp_path / "log").read_text()
            process.send_signal(signal.SIGTERM)
            assert systemd.recv(100) == b"STOPPING=1"
            assert process.wait(DEADLINE_S) == 0
        systemd.setblocking(False)
        with pytest.raises(BlockingIOError):
            systemd.recv(100)
