"""The comparison with others: its targets name what is measured, ratios are taken within rounds, and tables say so."""

import json
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest

from bench.load import LoadError
from bench.peers import redis_benchmark
from bench.peers.command import BUSY, FIELDS, run, tables
from bench.peers.servers import free_ports
from bench.peers.systems import ALWAYS, MEASURES, ONE, SYSTEMS, groups, sized
from bench.peers.targets import Ratio, Side, ratios

RATIO = Ratio("ours by theirs", Side("a", "put"), Side("b", "put"), 2.0)


def samples(ours: list[float | None], theirs: list[float | None]) -> dict:
    return {"a": {"put": [{"rate": rate} for rate in ours]}, "b": {"put": [{"rate": rate} for rate in theirs]}}


def test_ratios_name_what_is_measured() -> None:
    """A misspelt name would be a row that is never measured."""
    sizes = (100_000, 3_000_000, 30_000_000)
    measured = {label: system for group in groups(sizes, lambda _: True) for label, system in group.items()}
    for ratio, side in product(ratios(sizes), ("ours", "theirs")):
        named = getattr(ratio, side)
        assert named.measure in measured[named.system].measures, ratio
        assert named.field in FIELDS, ratio
    assert sum(ratio.target is not None for ratio in ratios(sizes)) == 18
    for name, system in SYSTEMS.items():
        assert len({MEASURES[measure].client for measure in system.measures}) == 1, name


def test_ratio_is_the_median_of_the_rounds() -> None:
    """One disturbed round, or a machine that got slower, does not change it."""
    found = samples([100, 10, 300], [40, 5, 100])
    assert RATIO.values(found) == [2.5, 2.0, 3.0]
    assert RATIO.row(found) == ["ours by theirs", "2.50x", "2.00 .. 3.00", "at least 2x", "met"]
    assert replace(RATIO, target=2.6).row(found)[-1] == "missed"
    assert replace(RATIO, target=2.6, at_least=False).met(found) is True
    assert replace(RATIO, target=None).row(found)[-2:] == ["", ""]


def test_ratio_without_samples_is_not_measured() -> None:
    assert RATIO.met({}) is None
    assert RATIO.values(samples([None, 8.0], [1.0, 4.0])) == [2.0]


def test_tables_show_medians_losses_failures_and_clients_that_may_limit() -> None:
    one = dict.fromkeys(FIELDS, 1.0) | {"rate": 1000.0, "p99.9_ms": None, "client_cores": BUSY}
    found = {
        "systems": {"etcd, 3 nodes": {"put": [one, {}, one | {"rate": 3000.0}]}},
        "loses": {"etcd, 3 nodes": "nothing"},
        "failures": ["etcd, 3 nodes, put: refused"],
    }
    lines = tables(found).splitlines()
    cells = ["etcd, 3 nodes", "put", "2,000", "1,000 .. 3,000", "1.00", "1.00", "-", "1.00", "1.00", "1.00", "0.50 *"]
    assert [cell.strip() for cell in lines[2].split("|")[1:-1]] == cells
    assert any("| etcd, 3 nodes | nothing" in line for line in lines)
    assert lines[-1] == "Failed: etcd, 3 nodes, put: refused"
    assert not any("against" in line for line in lines), "only what was measured is shown"


def test_single_node_is_measured_with_redis_benchmark(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "peers.json"
    assert run(["--quick", "--only", "N=1, interval", "--keys", "1200", "--seconds", "1", "--json", str(file)]) == 0
    [(label, measures)] = json.loads(file.read_text())["systems"].items()
    assert label == sized(ONE, 1200)
    assert set(measures) == set(SYSTEMS[ONE].measures)
    for measure, [sample] in measures.items():
        assert sample["rate"] > 0, measure
        assert sample["server_us"] * sample["per_cpu_s"] == pytest.approx(1e6), measure
        assert 10 < sample["resident_mb"] <= sample["peak_mb"] + 1, measure
        assert 0 < sample["client_cores"] < 2, measure
    assert "| dynafast, N=1, interval | the last second in a power cut" in capsys.readouterr().out


def test_missing_system_is_skipped(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("PATH", "")
    assert run(["--only", "kvrocks"]) == 0
    said = capsys.readouterr()
    assert "skipping kvrocks: kvrocks is not in PATH, see bench/peers/README.md" in said.err
    assert "Not installed: kvrocks." in said.out


def test_program_that_is_not_installed_is_said(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(LoadError, match="redis-benchmark is not installed"):
        redis_benchmark.run("127.0.0.1:1", redis_benchmark.Shape("set", 1, 1, 1), 1)
    with pytest.raises(LoadError, match=r"redis-server is not installed: see bench/peers/README\.md"):
        SYSTEMS[ALWAYS].start().__enter__()


def test_free_ports_differ() -> None:
    assert len(set(free_ports(20))) == 20
