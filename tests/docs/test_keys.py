"""docs/operations/security.md: its commands make what the page says, in the order in which they stand there."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs import document

TEXT = (document.ROOT / "docs/operations/security.md").read_text()
COMMANDS = re.findall(r"^(?:    )?dynafast (certs (?!.* --at ).*)$", TEXT, re.M)


def run(command: str, folder: Path) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "dynafast", *command.split()], cwd=folder, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def test_the_commands_work_as_written(tmp_path: Path) -> None:
    said = {command: run(command, tmp_path) for command in COMMANDS}
    assert said["certs node n1 --host 10.0.0.1 --from ca"] == "ca/nodes/n1"
    assert (tmp_path / "ca/nodes/n1/node.key").stat().st_mode & 0o077 == 0
    assert said["certs token shop --may write --from ca"].count(".") == 2
    assert said["certs revoke shop --from ca"].startswith("1 revoked")
    assert (tmp_path / "ca/nodes/n1/withdrawn").read_text() == (tmp_path / "ca/withdrawn").read_text()
    listed = run("certs list --from ca", tmp_path)
    assert re.search(r"^[0-9a-f]{16} +shop +token +write +- +revoked", listed, re.M)
    assert said["certs token shop --may write --from ca"] not in listed


@pytest.mark.parametrize(
    "command",
    [
        "certs create keys",
        "certs node a/b",
        "certs node ..",
        "certs node n1 --host 10.0.0.1:7411",
        "certs token t --may read --from nowhere",
        "certs revoke nobody",
    ],
)
def test_a_bad_request_is_refused_in_one_sentence(tmp_path: Path, command: str) -> None:
    run("certs create keys", tmp_path)
    done = subprocess.run(
        [sys.executable, "-m", "dynafast", *command.split()], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 2
    assert len(done.stderr.splitlines()) == 1
