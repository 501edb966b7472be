"""``python -m bench cold`` measures a node whose disk is slow: those who read hot records do not feel it."""

import json
from pathlib import Path

import pytest

from bench.storage.cold import BESIDE, PLAIN_DISK, SLOW_DISK, measure, run, tables
from bench.storage.slow_disk import READ_S


def test_cold_reads_hold_up_no_hot_ones(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "found.json"
    assert run(["--quick", "--megabytes", "10", "--json", str(file)]) == 0
    found = json.loads(file.read_text())["found"]
    assert set(found) == {PLAIN_DISK, SLOW_DISK}
    assert found[SLOW_DISK]["cold_rate"] < found[PLAIN_DISK]["cold_rate"]
    assert tables(found) in capsys.readouterr().out
    # Reads in the event loop would delay every turn. A pause of the machine spoils one, so then look at more.
    turns = found[SLOW_DISK]["hot"][BESIDE]
    if turns[0]["50"] >= READ_S * 1000:
        turns = measure(SLOW_DISK, records=10_000, turns=6, seconds=0.5)["hot"][BESIDE]
    assert min(turn["50"] for turn in turns) < READ_S * 1000
