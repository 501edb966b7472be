"""``python -m bench dynamodb-files`` runs the real commands."""

import json
import subprocess
import sys


def test_every_step_is_measured(tmp_path):
    """In a process of its own: a child's peak memory starts at that of its parent, and pytest's is large."""
    file = tmp_path / "found.json"
    command = [sys.executable, "-m", "bench", "dynamodb-files", "--quick", "--json", file]
    printed = subprocess.check_output(command, text=True)
    found = json.loads(file.read_text())
    assert [step["memory_mb"] > 10 for step in found["steps"].values()] == [True] * 3
    assert found["text"] in printed
