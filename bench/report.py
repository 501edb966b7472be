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
from pathlib import Path
from statistics import median
from typing import Any

from bench import cold
from bench.failover import command as failover
from bench.machine import sentence
from bench.output import table
from bench.paper import command as paper
from bench.peers import command as peers
from bench.peers import systems

ROOT = Path(__file__).parents[1]
RESULTS = ROOT / "bench" / "results"
PAGES = (ROOT / "README.md", ROOT / "docs/reference/benchmarks.md", ROOT / "docs/internals/paper.md")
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
        f"Capacity: {found['capacity']:,.0f} requests/s. Peak memory of a node: {found['peak_mb']:,.0f} MB."
    )


def _sla(found: Found) -> str:
    latency = found["latency"]
    failed = len(found["failures"])
    row = [latency["count"], failed, *(latency[f"{name}_ms"] for name in ("p50", "p99", "p99.9", "max"))]
    return table(["requests", "failed", "p50 ms", "p99", "p99.9", "max"], [row])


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


# Benchmark -> its results as Markdown, without targets and without rows for each minute or hour.
RENDERERS: Mapping[str, Callable[[Found], str]] = {
    "peers": lambda found: peers.tables(found, targets=False),
    "sustained": _sustained,
    "failover": lambda found: failover.tables(found["rows"]),
    "maintenance": lambda found: str(found["text"]),
    "dynamodb": lambda found: str(found["text"]),
    "sla": _sla,
    "client": lambda found: table(["call", "dynafast µs", "redis-py µs", "ratio"], [row[:4] for row in found["rows"]]),
    "instructions": lambda found: table(["request", "instructions, all nodes"], list(found["found"].items())),
    "items": lambda found: str(found["text"]),
    "cold": lambda found: cold.tables(found["found"]),
    "paper": _paper,
}


def _read(name: str, results: Path) -> list[Found]:
    paths = [*results.glob(f"{name}.json"), *sorted(results.glob(f"{name}-*.json"))]
    found = [json.loads(path.read_text(encoding="utf-8")) for path in paths]
    return sorted(found, key=lambda one: [list(paper.EXPERIMENTS).index(name) for name in one.get("experiments", ())])


def _throughput(found: Found) -> str:
    """Return one row for each headline load: dynafast, and the stores that it is compared with."""

    def cell(label: str, measure: str) -> str | None:
        rounds = [one for one in found["systems"].get(label, {}).get(measure, ()) if one]
        if not rounds:
            return None
        return f"{median(one['rate'] for one in rounds):,.0f} ({median(one['server_us'] for one in rounds):,.0f} µs)"

    loads = [
        (
            f"one node, {keys:,} keys, {command}",
            measure,
            systems.sized(systems.ONE, keys),
            {"Kvrocks": systems.sized(systems.KVROCKS, keys), "Valkey": systems.sized(systems.VALKEY, keys)},
        )
        for keys in found["sizes"]
        for command, measure in (("SET", "resp-set"), ("GET", "resp-get"))
    ]
    loads += [
        (f"three nodes, {what}", measure, systems.THREE_SYNCED, {"etcd": systems.ETCD, "NATS": systems.NATS})
        for what, measure in (("put with fsync", "put"), ("get", "get"))
    ]
    rows = []
    for what, measure, ours, others in loads:
        theirs = [f"{name} {text}" for name, label in others.items() if (text := cell(label, measure))]
        if measure in found["systems"].get(ours, {}):
            rows.append([what, cell(ours, measure) or "failed", ", ".join(theirs)])
    return table(["requests/s (CPU time each)", "dynafast", "others"], rows)


def _latency(found: Found) -> str:
    loads = "; ".join(
        f"at {one['offered']:,.0f} requests/s, p99.9 {one['all']['p99.9_ms']:,.0f} ms "
        f"and {one['all']['failed']:,} failed"
        for one in found["loads"]
    )
    return f"Three nodes with {found['disk_mb']:,.0f} MB each, half writes: {loads}."


def _losses(found: Found) -> str:
    losses = "; ".join(f"{row['system']}: {row['writes lost']:,} of {row['acknowledged']:,}" for row in found["rows"])
    return f"Acknowledged writes lost over a crash, a network partition and a rolling restart. {losses}."


def _headline(results: Path) -> Iterator[str]:
    """Yield the paragraphs of the README's figures."""
    sources = {}
    for name, render in (("peers", _throughput), ("sustained", _latency), ("failover", _losses)):
        for found in _read(name, results):
            sources[sentence(found["machine"], brief=True)] = None
            yield render(found)
    if sources:
        yield f"{'. '.join(sources)}, shared by all servers and clients."


def _paragraphs(name: str, results: Path) -> Sequence[str]:
    if name == "headline":
        return list(_headline(results))
    return [
        paragraph
        for found in _read(name, results)
        for paragraph in (
            RENDERERS[found["benchmark"]](found),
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
