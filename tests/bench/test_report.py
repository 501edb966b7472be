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
        "loads": [{"load": "fixed rate", "offered": 2000.0, "all": LATENCY, "unsent": 0, "stalls": 0}],
    },
    "failover": {
        "cut_s": 45.0,
        "rows": [
            {"system": "Redis Cluster", "acknowledged": 9000, "writes lost": 1200}
            | {"killed: pause s": 20.0, "cut off: pause s": 34.4}
        ],
    },
    "shop": {
        "visitors": 16,
        "fault_s": 20.0,
        "rows": [
            dict.fromkeys(shop.HEAD, 0) | {"fault": "one of three killed", "pages": 2000} | row
            for row in (
                {"store": "dynafast", "failed": 48, "lost logins": 3, "wrong carts": 1},
                {"store": "dynafast, `degrade`"},  # the README compares the stores without such options
                {"store": "Redis"},
            )
        ],
    },
    "maintenance": {"text": "| replace | 12 s |"},
    "sla": {"failures": ["timeout", "timeout"], "latency": Histogram([(4_000_000, 77)]).json()},
    "client": {"rows": [["get", 50.0, 100.0, 0.5, 0.6]]},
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
def test_a_section_has_its_figures_with_their_origin_and_no_targets(tmp_path: Path, name: str, shown: str) -> None:
    text, missing = filled(name, tmp_path, name)
    assert missing == []
    assert shown in text
    assert f"`python -m bench {name}`<br>Commit {describe()['commit']} on " in text
    assert "target" not in text


@pytest.mark.parametrize("name", ["peers", "headline"])
def test_a_section_without_results_says_so(tmp_path: Path, name: str) -> None:
    text, missing = filled(name, tmp_path)
    assert missing == [name]
    assert report.UNMEASURED in text


def test_the_headline_shows_rounded_ranges_losses_and_harm(tmp_path: Path) -> None:
    text, _ = filled("headline", tmp_path, "peers")
    assert re.findall(r"^\| one node.*", text, re.M) == [
        "| one node, SET | 1,000 to 3,000 | Kvrocks: 2,000 |",
        "| one node, SET | 1,000 to 3,000 | Valkey 9.1: 5,000 |",
    ]
    assert "may have been the bottleneck for Valkey. 3 of 5 comparisons have no result." in text
    text, _ = filled("headline", tmp_path, "shop")
    assert "| one of three killed | 50 failed, 3 lost logins, 1 wrong cart | none |" in text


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
