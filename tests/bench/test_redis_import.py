"""``python -m bench redis-import`` imports from a real server, and checks what has arrived."""

import json
from pathlib import Path

import pytest

from bench.copying import redis_import


def test_a_small_import_is_measured(tmp_path: Path) -> None:
    assert redis_import.run(["--keys", "2000", "--json", str(tmp_path / "found.json")]) == 0
    found = json.loads((tmp_path / "found.json").read_text())
    keys, nodes, sets, imported, _, _ = (
        float(cell.replace(",", "")) for cell in found["text"].splitlines()[-1].replace("|", " ").split()
    )
    assert (keys, nodes) == (2000, 1)
    assert found["ratio"] == pytest.approx(imported / sets, rel=0.05)


def test_an_import_that_lacks_keys_is_not_measured(monkeypatch):
    fill = redis_import.redis_benchmark.fill
    monkeypatch.setattr(redis_import.redis_benchmark, "fill", lambda address, keys: fill(address, keys - 1))
    with pytest.raises(redis_import.LoadError, match="the import ended with status 0"):
        redis_import.import_rate(200, 1)
