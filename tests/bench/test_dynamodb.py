"""``python -m bench dynamodb`` measures a real gateway, and judges ratios round by round."""

import json
from pathlib import Path

import pytest

from bench import dynamodb


def test_every_operation_is_measured(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "found.json"
    assert dynamodb.run(["--quick", "--against", "--json", str(file)]) == 0
    found = json.loads(file.read_text())
    assert {name for name, [sample] in found["samples"]["dynafast"].items() if sample["rate"]} == set(dynamodb.TARGETS)
    assert found["streams"]["delays"]["max_s"] > 0
    assert found["text"] in capsys.readouterr().out


def test_targets_are_met_or_missed() -> None:
    samples = {
        name: {operation: [{"rate": rate}] for operation in dynamodb.TARGETS}
        for name, rate in (("dynafast", 600.0), ("dynalite", 1000.0), ("moto", 50.0))
    }
    missed = [row[0] for row in dynamodb.targets(samples, 151) if row[3] == "missed"]
    assert missed == ["GetItem against dynalite", "Query against dynalite", "gateway's memory, MB"]
