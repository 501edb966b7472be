"""``python -m bench regions`` runs, and gives each target a verdict."""

import json

from bench.sla import regions


def test_each_target_gets_a_verdict_and_a_miss_fails_the_command(tmp_path):
    file = tmp_path / "regions.json"
    status = regions.run(["--quick", "--json", str(file)])
    rows = json.loads(file.read_text())["rows"]
    judged = [row for row in rows if row[-1] is not None]
    assert len(judged) == 16
    for name, measured, target, verdict in judged:
        assert (verdict == "met") == (measured <= float(target.removeprefix("at most "))), name
    assert status == any(row[-1] == "missed" for row in judged)
    # However busy the machine is, the value of each write has crossed to the other region.
    (size,) = [measured for name, measured, *_ in rows if name.startswith("bytes for a write of 1 kB")]
    assert size > 1000
