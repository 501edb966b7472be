"""``python -m bench counters`` runs, and gives each target a verdict."""

import json
from pathlib import Path

from bench.cost import counters


def test_each_target_gets_a_verdict(tmp_path: Path) -> None:
    file = tmp_path / "counters.json"
    assert counters.run(["--quick", "--json", str(file)]) == 0
    rows = {name: rest for name, *rest in json.loads(file.read_text())["rows"]}
    assert rows["bytes after 200 clients"][1:] == ["at most 1000", "met"]
    assert sum(verdict in ("met", "missed") for _, _, verdict in rows.values()) == 6


def test_a_figure_on_the_wrong_side_of_its_target_is_a_miss() -> None:
    assert [counters.row("", figure, most=2)[3] for figure in (2, 2.1)] == ["met", "missed"]
    assert [counters.row("", figure, least=2)[3] for figure in (2, 1.9)] == ["met", "missed"]
