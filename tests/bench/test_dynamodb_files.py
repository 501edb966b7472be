"""``python -m bench dynamodb-files`` runs the real commands."""

import json

from bench import dynamodb_files


def test_every_step_is_measured(tmp_path, capsys):
    file = tmp_path / "found.json"
    assert dynamodb_files.run(["--quick", "--json", str(file)]) == 0
    found = json.loads(file.read_text())
    assert [step["memory_mb"] > 10 for step in found["steps"].values()] == [True] * 3
    assert found["text"] in capsys.readouterr().out
