"""``python -m bench items`` runs, and compares each call with its baseline."""

import json
from pathlib import Path

from bench.cost import items


def test_every_item_call_gets_a_ratio_and_a_verdict(tmp_path: Path) -> None:
    file = tmp_path / "items.json"
    assert items.run(["--quick", "--items", "300", "--rounds", "1", "--json", str(file)]) == 0
    rows = {name: rest for name, *rest in json.loads(file.read_text())["rows"]}
    nodes_us, _, ratio, _, target, verdict = rows["range of 100, 300 items"]
    assert abs(ratio - nodes_us / rows["get"][0]) < 1e-9
    assert (target, verdict in ("met", "missed")) == (10, True)
    assert len(rows) == 13
