"""``python -m bench report`` publishes what the results files hold, and nothing else."""

import json
import re
from pathlib import Path

import pytest

from bench.load import Histogram
from bench.machine import describe
from bench.peers.systems import KVROCKS, ONE, VALKEY
from bench.publishing import report
from bench.shop import results as shop
from bench.sla import results as sla
from dynafast.testing import LoadResult

LATENCY = {"failed": 3, "p50_ms": 1.0, "p99_ms": 20.0, "p99.9_ms": 41.0, "max_ms": 90.0}
SAMPLE = {"rate": 1000.0, "server_us": 20.0, "per_cpu_s": 50_000.0, "client_cores": 0.2}
SYSTEMS = {
    ONE: {"SET": [SAMPLE, SAMPLE | {"rate": 3000.0}], "SET, pipeline 16": [SAMPLE, {}]},
    KVROCKS: {"SET": [SAMPLE | {"rate": 2000.0, "per_cpu_s": 100_000.0}] * 2},  # wins one round of two
    VALKEY: {"SET": [SAMPLE | {"rate": 5000.0, "client_cores": 0.9}] * 2, "SET, pipeline 16": [SAMPLE] * 2},
}
RESULTS: dict[str, dict[str, object]] = {
    "peers": {
        "keys": 7000,
        "sizes": [7000],
        "versions": {"valkey-server": "Valkey server v=9.1.0"},
        "setups": {one.label(7000): [one.name, one.port, one.durability, 7000] for one in SYSTEMS},
        "systems": {one.label(7000): measures for one, measures in SYSTEMS.items()},
    },
    "sustained": {
        "records": 5000,
        "disk_mb": 6.0,
        "peak_mb": 80.0,
        "capacity": 9000.0,
        "capacity_us": 200.0,
        "fill": {"errors": {"timeout": 7}},
        "loads": [{"load": "fixed rate", "offered": 2000.0, "all": LATENCY, "unsent": 0, "stalls": 0, "met": False}],
    },
    "failover": {
        "cut_s": 45.0,
        "rows": [
            {"system": "Redis Cluster", "acknowledged": 9000, "writes lost": 1200}
            | {"killed: pause s": 20.0, "cut off: pause s": 34.4},
            {"system": "dynafast, Redis client", "acknowledged": 7000, "writes lost": 0}
            | {"killed: pause s": 0.1, "cut off: pause s": 3.0},
            {"system": "Redis, Sentinel, tuned", "acknowledged": 8765, "writes lost": 12}
            | {"killed: pause s": 2.5, "cut off: pause s": 3.25},
        ],
    },
    "shop": {
        "visitors": 16,
        "fault_s": 20.0,
        "rows": [
            dict.fromkeys(shop.HEAD, 0) | {"fault": "one of three killed", "pages": 2000} | row
            for row in (
                {"store": "dynafast", "failed": 48, "lost logins": 3, "wrong carts": 1},
                {"store": "dynafast, `degrade`"},
                {"store": "Redis"},
            )
        ],
    },
    "maintenance": {
        "text": "| replace | 12 s |",
        "sizes": [{"records": 1000, "replace": {"by_put_many": 3.5, "failed": 0, "p99.9_ms": 301.0}}],
    },
    "churn": {"text": "", "missed": ["no rate held"]},
    "feed": {"rows": [["delay", 120.0, "at most 100", "missed"], ["memory", 9.0, "at most 150", "met"]]},
    "redis-import": {"text": "", "ratio": 0.4},
    "dynamodb-files": {"text": "", "steps": {"export": {"memory_mb": 900}, "import": {"memory_mb": 9}}},
    "sla": {"failed": 2, "failures": ["timeout", "timeout"], "latency": Histogram([(4_000_000, 75)]).json()},
    "client": {"rows": [["get", 50.0, 100.0, 0.5, 0.6], ["put", 70.0, 100.0, 0.7, 0.6]]},
}


def filled(section: str, directory: Path, *names: str) -> tuple[str, list[str]]:
    """Return a section that had an old figure, given the results of these benchmarks."""
    for name in names:
        whole = {"benchmark": name, "command": f"python -m bench {name}", "machine": describe(), **RESULTS[name]}
        (directory / f"{name}.json").write_text(json.dumps(whole))
    text, missing = report.fill_in(f"<!-- bench: {section} -->\nan old figure\n<!-- end -->\n", directory)
    assert "an old figure" not in text
    return re.sub(" +", " ", text), missing


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("peers", "| 7,000 | SET | ≈2,000 | 1,000 .. 3,000 |"),
        ("sustained", "| fixed rate | 2,000 | 3 | 1.00 | 20.0 | 41.0 | 90.0 | 0 | 0 |"),
        ("failover", "| 9,000 | 1,200 |"),
        ("shop", "| one of three killed | Redis | 2,000 | 0 |"),
        ("maintenance", "| replace | 12 s |"),
        ("sla", "| 77 | 2 |"),
        ("client", "| get | 50.0 | 100 | 0.50 |\n"),
    ],
)
def test_a_section_has_its_figures_with_their_origin(tmp_path: Path, name: str, shown: str) -> None:
    text, missing = filled(name, tmp_path, name)
    assert missing == []
    assert shown in text
    assert f"`python -m bench {name}`<br>Commit {describe()['commit']} on " in text


@pytest.mark.parametrize(
    ("name", "missed"),
    [
        ("peers", []),
        ("failover", []),
        ("sustained", ["with 3 failed"]),
        ("shop", ["48 failed", "3 lost logins", "1 wrong cart"]),
        ("maintenance", ["p99.9 is 301 ms; the target is no failure, and under 300 ms"]),
        ("churn", ["no rate held"]),
        ("sla", ["2 failed"]),
        ("client", ["put: the ratio is 0.70; the target is at most 0.6"]),
        ("feed", ["delay: 120.00; the target is at most 100"]),
        ("redis-import", ["0.40"]),
        ("dynamodb-files", ["export: 900 MB"]),
    ],
)
def test_a_section_lists_the_targets_that_were_missed(tmp_path: Path, name: str, missed: list[str]) -> None:
    text, _ = filled(name, tmp_path, name)
    assert ("Missed targets" in text) == bool(missed)
    for part, line in zip(missed, re.findall(r"^- .*", text, re.M), strict=True):
        assert part in line


def test_a_rate_above_the_capacity_is_called_overload() -> None:
    assert "fixed rate (overload)" in report.RENDERERS["sustained"](RESULTS["sustained"] | {"capacity": 1999.0})


def test_latency_over_time_is_plotted_if_the_results_have_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert "sla.svg" not in filled("headline", tmp_path, "sla")[0]
    result = LoadResult(rate=10, requests=595)
    result.events += [(10.0, "n2.kill"), (20.0, "n2.start"), (30.0, "add_node")]
    for index in range(result.requests):
        result._add(index, 0.2 if index == 309 else 0.002, OSError() if 100 <= index < 111 else None)
    found = sla.summarize(result)
    assert {one["from_s"]: one["failed"] for one in found["timeline"] if one["failed"]} == {10: 10, 11: 1}
    assert [one["from_s"] for one in found["timeline"] if one.get("max_ms", 0) > 100] == [30]

    monkeypatch.setitem(RESULTS, "sla", found | {"rate": 10, "limit_ms": 300})
    assert "](bench/results/sla.svg)" in filled("headline", tmp_path, "sla")[0]
    assert "](../../bench/results/sla.svg)" in filled("sla", tmp_path)[0]
    report.draw(tmp_path)
    picture = (tmp_path / "sla.svg").read_text(encoding="utf-8")
    assert all(label in picture for label in ("11 of 595 requests failed", *sla.EVENTS.values()))


@pytest.mark.parametrize("name", ["peers", "headline"])
def test_a_section_without_results_says_so(tmp_path: Path, name: str) -> None:
    text, missing = filled(name, tmp_path)
    assert missing == [name]
    assert report.UNMEASURED in text


def test_the_headline_has_latency_then_pauses_then_rates_with_exact_counts(tmp_path: Path) -> None:
    text, _ = filled("headline", tmp_path, "peers", "failover", "sla", "maintenance", "sustained")
    assert re.findall(r"^(?:### |\| (?:\d|Redis|dynafast)).*", text, re.M) == [
        "### Tail latency",
        "| 5 nodes, 2,000 keys: kill, restart, join | 500 | 2 | 4 ms, missed |",
        "| 3 nodes, 1,000 keys: node replaced | 500 | 0 | 301 ms, missed |",
        "| 3 nodes, 5,000 keys: read from disk | 2,000 | 3 | 41 ms, missed |",
        "### Failover",
        "| dynafast, Redis client | 0.10 s | 3.00 s | 0 of 7,000 |",
        "| Redis Sentinel, tuned to 2 s | 2.50 s | 3.25 s | 12 of 8,765 |",
        "### Throughput",
        "| 1 node, Redis SET | 1,000 to 3,000 | Valkey 9.1: 5,000 |",
    ]
    assert "may have limited Valkey. 4 of 5 comparisons have no result." in text
    assert text.count(" cores, ") == 1


@pytest.mark.parametrize("page", report.PAGES, ids=lambda page: page.name)
def test_the_pages_are_what_the_results_say(page: Path) -> None:
    text = page.read_text(encoding="utf-8")
    assert report.fill_in(text, report.RESULTS)[0] == text, "run `python -m bench report`"


def test_the_readme_has_a_row_that_dynafast_loses_in_every_round() -> None:
    text = (report.ROOT / "README.md").read_text(encoding="utf-8").replace(",", "")
    rows = re.findall(r"^\| .+? \| (?:\d+ to )?(\d+) +\| [\w .]+: (\d+)", text, re.M)
    assert 0 < len(rows) <= 5
    assert any(int(our_best) < int(their_worst) for our_best, their_worst in rows)


def test_every_benchmark_that_make_runs_has_a_section() -> None:
    names = {found["name"] for page in report.PAGES for found in report.SECTION.finditer(page.read_text("utf-8"))}
    measured = set(re.findall(r"\$\(RESULTS\)/([a-z]+)", (report.ROOT / "Makefile").read_text()))
    assert names - {"headline"} == measured >= report.RENDERERS.keys()
