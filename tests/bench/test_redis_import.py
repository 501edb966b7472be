"""``python -m bench redis-import`` imports from a real server, and checks what has arrived."""

import json
from pathlib import Path

from bench.copying.redis_import import run


def test_a_small_import_is_measured(tmp_path: Path) -> None:
    assert run(["--keys", "2000", "--json", str(tmp_path / "found.json")]) == 0
    assert json.loads((tmp_path / "found.json").read_text())["ratio"] > 0
