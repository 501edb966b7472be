"""``python -m bench report``: writes the figures of the README and the manual from the files in bench/results.

Benchmarks write those files with the option --json. The text for NAME.json, or for several NAME-*.json, goes between
the lines ``<!-- bench: NAME -->`` and ``<!-- end -->`` of a page, with the missed targets, command, commit and machine.
A section without results says so: a page never keeps a figure that no file has.
"""

import argparse
import json
import re
import sys
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any

from bench.breadth import results as breadth
from bench.failover import command as failover
from bench.machine import sentence
from bench.output import table
from bench.paper import command as paper
from bench.peers import command as peers
from bench.publishing import headline, targets
from bench.shop import results as shop
from bench.sla import results as sla

ROOT = Path(__file__).parents[2]
RESULTS = ROOT / "bench" / "results"
PAGES = (
    ROOT / "README.md",
    ROOT / "docs/reference/benchmarks.md",
    ROOT / "docs/reference/membership.md",
    ROOT / "docs/internals/benchmarking.md",
    ROOT / "docs/internals/paper.md",
)
SECTION = re.compile(r"(?P<begin><!-- bench: (?P<name>[\w-]+) -->\n).*?(?P<end><!-- end -->)", re.DOTALL)
UNMEASURED = "Not measured for this version: `make bench` does so."

Found = Mapping[str, Any]  # the content of a results file


def _sustained(found: Found) -> str:
    fields = ("failed", "p50_ms", "p99_ms", "p99.9_ms", "max_ms")
    rows = []
    for one in found["loads"]:
        title = f"{one['load']} (overload)" if one["offered"] > found["capacity"] else one["load"]
        rows.append([title, one["offered"], *(one["all"][name] for name in fields), one["unsent"], one["stalls"]])
    head = ["load", "requests/s", "failed", "p50 ms", "p99", "p99.9", "max", "unsent", "write stalls"]
    return (
        f"{table(head, rows)}\n\n{found['records']:,} records, {found['disk_mb']:,.0f} MB on disk per node; "
        f"{sum(found['fill']['errors'].values()):,} writes failed while loading them. "
        f"Capacity: {found['capacity']:,.0f} requests/s, at {found['capacity_us']:,.0f} µs of CPU time each on all "
        f"nodes together. Peak memory of a node: {found['peak_mb']:,.0f} MB."
    )


def _paper(found: Found) -> str:
    parts = []
    for name, results in found["experiments"].items():
        experiment = paper.EXPERIMENTS[name]
        claims = experiment.claims(results)
        rows = [[claim.what, claim.paper or "-", claim.ours, "yes" if claim.same else "no"] for claim in claims]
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
    "breadth": lambda found: breadth.summary(found["rows"]),
    "shop": lambda found: shop.details(found["rows"]),
    "failover": lambda found: failover.tables(found["rows"]),
    "sla": sla.tables,
    "client": lambda found: table(["call", "dynafast µs", "redis-py µs", "ratio"], [row[:4] for row in found["rows"]]),
    "feed": lambda found: table(["figure", "measured"], [row[:2] for row in found["rows"]]),
    "paper": _paper,
}


def _read(name: str, results: Path) -> list[dict[str, Any]]:
    paths = [*results.glob(f"{name}.json"), *sorted(results.glob(f"{name}-*.json"))]
    found = [json.loads(path.read_text(encoding="utf-8")) for path in paths]
    return sorted(found, key=lambda one: [list(paper.EXPERIMENTS).index(name) for name in one.get("experiments", ())])


def _paragraphs(name: str, results: Path) -> Sequence[str]:
    if name == "headline":
        return headline.paragraphs(
            {one: ChainMap(*files) for one in headline.SOURCES if (files := _read(one, results))}
        )
    paragraphs = []
    for found in _read(name, results):
        paragraphs.append(RENDERERS.get(found["benchmark"], itemgetter("text"))(found))
        if missed := targets.missed(found):
            paragraphs += ["**Missed targets:**", "\n".join(f"- {line}." for line in missed)]
        paragraphs.append(f"`{found['command']}`<br>{sentence(found['machine'])}.")
    return paragraphs


def draw(results: Path) -> None:
    """Write the plots beside the files of results."""
    for found in _read("paper", results):
        paper.plots(results, "paper", found["experiments"])
    for found in [*_read("matrix", results), *_read("sla", results)]:
        sla.draw(results, found)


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
    draw(RESULTS)
    return 0
