"""``python -m bench regions`` runs, and gives each target a verdict."""

import json

from bench.sla import regions


def test_each_target_gets_a_verdict_and_a_miss_fails_the_command(tmp_path):
    file = tmp_path / "regions.json"
    status = regions.run(["--quick", "--json", str(file)])
    verdicts = [row[-1] for row in json.loads(file.read_text())["rows"] if row[-1] in ("met", "missed")]
    assert len(verdicts) == 16
    assert status == ("missed" in verdicts)
