"""``python -m bench report``: writes the figures of the README and the manual from the files in bench/results.

Benchmarks write those files with the option --json. The text for NAME.json, or for several NAME-*.json, goes between
the lines ``<!-- bench: NAME -->`` and ``<!-- end -->`` of a page, with the command, commit and machine. A section
without results says so: a page never keeps a figure that no file has.
"""

import argparse
import json
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any

from bench.failover import command as failover
from bench.machine import hardware, sentence
from bench.output import table
from bench.paper import command as paper
from bench.peers import command as peers
from bench.publishing import headline
from bench.shop import results as shop
from bench.sla import sick

ROOT = Path(__file__).parents[2]
RESULTS = ROOT / "bench" / "results"
PAGES = (
    ROOT / "README.md",
    ROOT / "docs/reference/benchmarks.md",
    ROOT / "docs/internals/benchmarking.md",
    ROOT / "docs/internals/paper.md",
)
SECTION = re.compile(r"(?P<begin><!-- bench: (?P<name>[\w-]+) -->\n).*?(?P<end><!-- end -->)", re.DOTALL)
UNMEASURED = "Not measured for this version: `make bench` does so."

Found = Mapping[str, Any]  # the content of a results file


def _sustained(found: Found) -> str:
    fields = ("failed", "p50_ms", "p99_ms", "p99.9_ms", "max_ms")
    rows = [
        [one["load"], one["offered"], *(one["all"][name] for name in fields), one["unsent"], one["stalls"]]
        for one in found["loads"]
    ]
    head = ["load", "requests/s", "failed", "p50 ms", "p99", "p99.9", "max", "unsent", "write stalls"]
    return (
        f"{table(head, rows)}\n\n{found['records']:,} records, {found['disk_mb']:,.0f} MB on disk per node; "
        f"{sum(found['fill']['errors'].values()):,} writes failed while loading them. "
        f"Capacity: {found['capacity']:,.0f} requests/s, at {found['capacity_us']:,.0f} µs of CPU time each on all "
        f"nodes together. Peak memory of a node: {found['peak_mb']:,.0f} MB."
    )


def _sla(found: Found) -> str:
    tables = []
    if latency := found.get("latency"):
        failed = found.get("failed", len(found["failures"]))
        requests = latency["count"] + found.get("failed", 0)  # files without "failed" have all requests in "count"
        row = [requests, failed, *(latency[f"{name}_ms"] for name in ("p50", "p99", "p99.9", "max"))]
        tables.append(table(["requests", "failed", "p50 ms", "p99", "p99.9", "max"], [row]))
    if "sick" in found:
        tables += [sick.LEGEND, sick.as_table(found["sick"])]
    return "\n\n".join(tables)


def _paper(found: Found) -> str:
    parts = []
    for name, results in found["experiments"].items():
        experiment = paper.EXPERIMENTS[name]
        claims = [claim for claim in experiment.claims(results) if claim.paper]  # the others are our own targets
        rows = [[claim.what, claim.paper, claim.ours, "yes" if claim.same else "no"] for claim in claims]
        parts += [
            f"## {experiment.title}",
            experiment.setting,
            table(["claim", "the paper", "dynafast", "same conclusion"], rows),
            f"![{experiment.title}](../../bench/results/paper-{name}.svg)",
        ]
    return "\n\n".join(parts)


# Benchmark -> its results as Markdown, without targets and without rows for each minute or hour. The results of
# other benchmarks include that text.
RENDERERS: Mapping[str, Callable[[Found], str]] = {
    "peers": lambda found: peers.tables(found, targets=False),
    "sustained": _sustained,
    "shop": lambda found: shop.details(found["rows"]),
    "failover": lambda found: failover.tables(found["rows"]),
    "sla": _sla,
    "client": lambda found: table(["call", "dynafast µs", "redis-py µs", "ratio"], [row[:4] for row in found["rows"]]),
    "feed": lambda found: table(["figure", "measured"], [row[:2] for row in found["rows"]]),
    "paper": _paper,
}


def _read(name: str, results: Path) -> list[Found]:
    paths = [*results.glob(f"{name}.json"), *sorted(results.glob(f"{name}-*.json"))]
    found = [json.loads(path.read_text(encoding="utf-8")) for path in paths]
    return sorted(found, key=lambda one: [list(paper.EXPERIMENTS).index(name) for name in one.get("experiments", ())])


def _headline(results: Path) -> Iterator[str]:
    """Yield the paragraphs of the README's figures."""
    for name, render in (("shop", headline.availability), ("peers", headline.speed)):
        if files := _read(name, results):  # further files have rows that were measured apart
            found = {**files[0], "rows": [row for one in files for row in one.get("rows", ())]}
            yield render(found)
            yield f"Commit {found['machine']['commit']} on {hardware(found['machine'])}, for all servers and clients."


def _paragraphs(name: str, results: Path) -> Sequence[str]:
    if name == "headline":
        return list(_headline(results))
    return [
        paragraph
        for found in _read(name, results)
        for paragraph in (
            RENDERERS.get(found["benchmark"], itemgetter("text"))(found),
            f"`{found['command']}`<br>{sentence(found['machine'])}.",
        )
    ]


def fill_in(text: str, results: Path) -> tuple[str, list[str]]:
    """Return a page with its sections rewritten, and the names of the sections that have no results."""
    missing = []

    def replace(match: re.Match[str]) -> str:
        paragraphs = _paragraphs(match["name"], results)
        if not paragraphs:
            missing.append(match["name"])
        body = "\n\n".join(paragraphs or [UNMEASURED])
        return f"{match['begin']}\n{body}\n\n{match['end']}"

    return SECTION.sub(replace, text), missing


def run(arguments: Sequence[str]) -> int:
    """Write the pages and their plots, and print which sections have no results."""
    parser = argparse.ArgumentParser(prog="python -m bench report", description=__doc__)
    parser.parse_args(arguments)
    for page in PAGES:
        text, missing = fill_in(page.read_text(encoding="utf-8"), RESULTS)
        page.write_text(text, encoding="utf-8")
        for name in missing:
            print(f"{page.relative_to(ROOT)}: no results for {name}", file=sys.stderr)
    for found in _read("paper", RESULTS):
        paper.plots(RESULTS, "paper", found["experiments"])
    return 0
