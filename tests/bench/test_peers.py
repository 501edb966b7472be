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
from bench.peers.systems import COUNTERS, EACH_WRITE, KEYS, MEASURES, ONE, WAIT, groups
from bench.peers.targets import Ratio, Side, ratios

RATIO = Ratio("ours by theirs", Side("a", "put"), Side("b", "put"), 2.0)


def samples(ours: list[float | None], theirs: list[float | None]) -> dict:
    return {"a": {"put": [{"rate": rate} for rate in ours]}, "b": {"put": [{"rate": rate} for rate in theirs]}}


def test_ratios_name_what_is_measured() -> None:
    """A misspelt name would be a row that is never measured."""
    sizes = (100_000, 3_000_000, 30_000_000)
    measured = {one.label(group.keys): group for group in groups(KEYS, sizes) for one in group.systems}
    for ratio, side in product(ratios(KEYS, sizes), ("ours", "theirs")):
        named = getattr(ratio, side)
        assert named.measure in measured[named.system].measures, ratio
        assert named.field in FIELDS, ratio
    assert sum(ratio.target is not None for ratio in ratios(KEYS, sizes)) == 25


def test_a_group_has_one_client_and_syncs_each_write_or_none() -> None:
    for group in groups(KEYS, [1]):
        assert len({MEASURES[measure].own for measure in group.measures}) == 1, group
        assert len({one.durability == EACH_WRITE for one in group.systems}) == 1, group


def test_ratio_is_the_median_of_the_rounds() -> None:
    """One disturbed round, or a machine that got slower, does not change it."""
    found = samples([100, 10, 300], [40, 5, 100])
    assert RATIO.values(found) == [2.5, 2.0, 3.0]
    assert RATIO.row(found) == ["ours by theirs", "2.50x", "2.00 .. 3.00", "at least 2x", "met"]
    assert replace(RATIO, target=2.6).row(found)[-1] == "missed"
    assert replace(RATIO, target=2.6, at_least=False).met(found) is True
    assert replace(RATIO, target=None).row(found)[-2:] == ["", ""]


def test_ratio_is_called_noise_if_the_rounds_disagree_on_the_winner() -> None:
    assert RATIO.row(samples([9, 12, 13], [10, 10, 10]))[1:3] == ["1.20x", "0.90 .. 1.30 (noise)"]


def test_ratio_without_samples_is_not_measured() -> None:
    assert RATIO.met({}) is None
    assert RATIO.values(samples([None, 8.0], [1.0, 4.0])) == [2.0]


def test_tables_show_setups_medians_noise_failures_and_clients_that_may_limit() -> None:
    one = dict.fromkeys(FIELDS, 1.0) | {"rate": 1000.0, "p99.9_ms": None, "client_cores": BUSY}
    found = {
        "keys": 50,
        "sizes": [50],
        "setups": {"label": ["etcd", "gRPC", "fsync", 50]},
        "systems": {"label": {"put": [one, {}, one | {"rate": 3000.0}], "get": [one | {"client_cores": 0.1}]}},
        "failures": ["etcd, 3 nodes, put: refused"],
    }
    lines = tables(found).splitlines()
    put, get = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines[2:4])
    assert put[:7] == ["etcd", "gRPC", "fsync", "50", "put", "≈2,000†", "1,000 .. 3,000"]
    assert put[7:] == ["1.00", "1.00", "-", "1.00", "1.00", "0.50"]
    assert get[4:6] == ["get", "1,000"]
    assert lines[-1] == "Failed: etcd, 3 nodes, put: refused"
    assert not any("against" in line for line in lines), "only what was measured is shown"


def test_single_node_is_measured_with_redis_benchmark(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "peers.json"
    assert run(["--quick", "--only", "dynafast, --redis", "--records", "1200", "--json", str(file)]) == 0
    systems = json.loads(file.read_text())["systems"]
    assert list(systems) == [ONE.label(1200), ONE.label(12)]
    assert set(systems[ONE.label(1200)]) == set(COUNTERS)
    for measure, [sample] in (systems[ONE.label(1200)] | systems[ONE.label(12)]).items():
        assert sample["rate"] > 0, measure
        assert sample["server_us"] * sample["per_cpu_s"] == pytest.approx(1e6), measure
        assert sample["peak_mb"] > 10, measure
        assert 0 < sample["client_cores"] < 2, measure
    assert "| dynafast | --redis | fsync      | 1,200 | INCR" in capsys.readouterr().out


def test_missing_system_is_skipped(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("PATH", "")
    assert run(["--only", "kvrocks"]) == 0
    said = capsys.readouterr()
    assert "skipping kvrocks, which is not in PATH: see bench/peers/README.md" in said.err
    assert "Not installed: kvrocks." in said.out


def test_program_that_is_not_installed_is_said(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(LoadError, match="redis-benchmark is not installed"):
        redis_benchmark.run("127.0.0.1:1", redis_benchmark.Shape("set", 1, 1, 1), 1)
    with pytest.raises(LoadError, match=r"redis-server is not installed: see bench/peers/README\.md"):
        WAIT.start().__enter__()


def test_free_ports_differ() -> None:
    assert len(set(free_ports(20))) == 20
