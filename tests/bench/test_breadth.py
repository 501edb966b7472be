"""``python -m bench breadth`` measures real servers, and its summary shows the worst operations."""

import json

import pytest

from bench.breadth import command, redis_port, results
from bench.machine import describe
from bench.publishing import report

SAMPLE = (
    "^batch: (DEL, 10 |Lua: fixed)|^client: async put|^listing: scan\\(\\) of 20$|^dynamodb: Scan, 10 |^http: GET, 100"
)


def test_operations_of_each_interface_are_measured(tmp_path, capsys):
    file = tmp_path / "breadth.json"
    assert command.run(["--quick", "--alone", "--only", SAMPLE, "--json", str(file)]) == 0
    rows = json.loads(file.read_text())["rows"]
    assert [row["group"] for row in rows] == ["batch", "batch", "client", "listing", "dynamodb", "http"]
    assert all(row["ours_us"] > 0 for row in rows)
    assert results.details(rows[:2]) in capsys.readouterr().out


def test_an_error_reply_is_a_failure_and_no_measurement(monkeypatch, capsys):
    wrong = redis_port.Commands("MULTI, INCR KEY, EXEC", "SET KEY text")
    monkeypatch.setattr(redis_port, "strings", lambda: {"wrong": wrong})
    assert command.run(["--quick", "--alone", "--only", "^string"]) == 1
    assert "string: wrong failed: the server replied" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["--only", "("], ["--only", "no such name"], ["--turns", "0"]])
def test_bad_options_are_refused(arguments):
    with pytest.raises(SystemExit, match="2"):
        command.run(arguments)


def test_the_page_has_the_worst_operations_and_the_missed_target(tmp_path):
    common = {"group": "string", "peer": "Kvrocks", "peer_us": 1.0, "three_nodes_us": None}
    rows = [common | {"operation": f"op{ratio}.", "ours_us": ratio, "ratio": ratio} for ratio in range(1, 25)]
    assert results.missed(rows[:-1], []) == []
    found = {"benchmark": "breadth", "command": "", "machine": describe(), "rows": rows}
    (tmp_path / "breadth.json").write_text(json.dumps(found | {"missed": results.missed(rows, [])}))
    text, _ = report.fill_in("<!-- bench: breadth -->\n<!-- end -->", tmp_path)
    assert [ratio for ratio in range(1, 25) if f"op{ratio}." in text] == list(range(15, 25))
    assert "21 of 24 operations" in text
    assert "- 21 operations have a ratio above 3; the target is at most 20." in text
