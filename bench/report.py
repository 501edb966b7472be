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
from typing import Any, NamedTuple

from bench import sla_sick
from bench.failover import command as failover
from bench.machine import hardware, sentence
from bench.output import table
from bench.paper import command as paper
from bench.peers import command as peers
from bench.peers import systems
from bench.peers.targets import Sample
from bench.shop import results as shop

ROOT = Path(__file__).parents[1]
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

# The README's comparisons: what is measured, dynafast, the other store, and the load. Valkey shows where it loses.
COMPARED = (
    ("one node, SET", systems.ONE, systems.VALKEY, "SET"),
    ("one node, pipelined SET", systems.ONE, systems.VALKEY, "SET, pipeline 16"),
    ("one node, SET, both on RocksDB", systems.ONE, systems.KVROCKS, "SET"),
    ("three nodes, ordinary put", systems.THREE, systems.ETCD, "put"),
    ("three nodes, atomic get", systems.ATOMIC, systems.ETCD, "get"),
)
CHART = "bench/results/headline.svg"


class _Comparison(NamedTuple):
    title: str
    rounds: Mapping[str, Sequence[Sample]]  # by the store's name; dynafast comes first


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
        failed = len(found["failures"])
        row = [latency["count"], failed, *(latency[f"{name}_ms"] for name in ("p50", "p99", "p99.9", "max"))]
        tables.append(table(["requests", "failed", "p50 ms", "p99", "p99.9", "max"], [row]))
    if "sick" in found:
        tables += [sla_sick.LEGEND, sla_sick.as_table(found["sick"])]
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


def _comparisons(found: Found) -> Iterator[_Comparison]:
    """Yield those of `COMPARED` that have the same winner in every round."""
    for title, ours, theirs, measure in COMPARED:
        ran = [found["systems"].get(system.label(found["keys"]), {}).get(measure, ()) for system in (ours, theirs)]
        if not all(rounds and all(rounds) for rounds in ran):  # left out, or failed in some round
            continue
        if len({one["rate"] > other["rate"] for one, other in zip(*ran, strict=True)}) == 1:
            yield _Comparison(title, {"dynafast": ran[0], theirs.name.partition(",")[0]: ran[1]})


def _throughput(found: Found) -> str:
    rows, limited = [], set()
    for title, rounds in _comparisons(found):
        (_, ours), (other, theirs) = ((name, peers.middle(each, "rate")) for name, each in rounds.items())
        rows.append([title, f"{ours:,.0f}", f"{other}: {theirs:,.0f}"])
        limited |= {name for name, each in rounds.items() if (peers.middle(each, "client_cores") or 0) >= peers.BUSY}
    notes = [f"Each store has {found['keys']:,} keys and syncs every write."]
    if limited:
        notes.append(f"The benchmark's client may have been the bottleneck for {' and '.join(sorted(limited))}.")
    if len(rows) < len(COMPARED):
        notes.append(f"{len(COMPARED) - len(rows)} of {len(COMPARED)} comparisons had no clear result.")
    chart = f"![Requests per second, with the range of the rounds]({CHART})"
    return "\n\n".join([table(["requests per second", "dynafast", "other store"], rows), chart, " ".join(notes)])


def _chart(found: Found) -> None:
    from bench import plot  # matplotlib is slow to import

    rates = {
        title: {name: [one["rate"] or 0.0 for one in each] for name, each in rounds.items()}
        for title, rounds in _comparisons(found)
    }
    plot.bars(ROOT / CHART, rates, x="requests per second: median, lowest and highest round")


def _capacity(found: Found) -> str:
    return (
        f"With more data than memory, three nodes serve at most {found['capacity']:,.0f} requests per second, "
        "half of them writes."
    )


def _failures(found: Found) -> str:
    head = ["longest pause", "node killed", f"node cut off for {found['cut_s']:g} s", "acknowledged writes lost"]
    rows = [
        [
            row["system"],
            *(f"{row[f'{phase}: pause s']:.2f} s" for phase in ("killed", "cut off")),
            f"{row['writes lost']:,} of {row['acknowledged']:,}",
        ]
        for row in found["rows"]
    ]
    return (
        f"{table(head, rows)}\n\nIn this table, every store has its default settings. "
        "dynafast is reached with its own Python client, unless a row names another."
    )


def _shop(found: Found) -> str:
    return (
        f"What {found['visitors']} visitors of a [Django shop](docs/reference/benchmarks.md#a-web-shop) see around a "
        f"fault of {found['fault_s']:g} s. Redis runs with Sentinel. A slow page takes over {shop.SLOW_S:g} s. Lost or "
        f"revived logins and wrong carts are listed wherever there were any.\n\n{shop.summary(found['rows'])}"
    )


def _headline(results: Path) -> Iterator[str]:
    """Yield the paragraphs of the README's figures."""
    commits: dict[str, dict[str, None]] = {}  # by hardware
    for name, render in (("shop", _shop), ("peers", _throughput), ("sustained", _capacity), ("failover", _failures)):
        for found in _read(name, results):
            commits.setdefault(hardware(found["machine"]), {})[found["machine"]["commit"]] = None
            yield render(found)
    if commits:
        sources = (f"Commit{'s' * (len(each) > 1)} {', '.join(each)} on {where}" for where, each in commits.items())
        yield f"{'. '.join(sources)}, shared by all servers and clients."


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
    for found in _read("peers", RESULTS):
        _chart(found)
    for found in _read("paper", RESULTS):
        paper.plots(RESULTS, "paper", found["experiments"])
    return 0
