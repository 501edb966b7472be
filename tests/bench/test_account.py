"""``python -m bench account`` counts what a request costs, and says what it cannot count."""

import json

from bench.cost import account


def test_the_account_without_perf(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    file = tmp_path / "found.json"
    assert account.run(["--quick", "--json", str(file)]) == 0
    found, printed = json.loads(file.read_text())["found"], capsys.readouterr()
    assert account.tables(found) in printed.out
    assert "perf is not installed" in printed.err
    for counts in found.values():
        assert [name for name, value in counts.items() if value is None] == ["system calls", "fsyncs"]
        assert counts["task switches"] > counts["thread wake-ups"] > 0
        assert counts["Python calls"] > 0
        assert 0 < counts["of these, in ticks"] < counts["µs of CPU time"]
    assert found["page cache, depth 1"]["bytes read from files"] > 200
