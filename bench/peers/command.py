"""``python -m bench peers``: measures dynafast and other stores in alternating rounds, and compares each round."""

import argparse
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from bench import load
from bench.load import LoadError, Workload, fill
from bench.machine import cpu_s, peak_mb, pin, resident_mb, settle
from bench.output import save, table
from bench.peers import redis_benchmark
from bench.peers.servers import Running
from bench.peers.systems import MEASURES, SIZES, SYSTEMS, Group, Measure, System, groups
from bench.peers.targets import Sample, ratios
from dynafast.errors import DynafastError

BUSY = 0.5  # cores; if the client uses more, it may be the client that limits the result
COLUMNS = {
    "p50_ms": "p50 ms",
    "p99_ms": "p99",
    "p99.9_ms": "p99.9",
    "server_us": "CPU µs/request",
    "resident_mb": "resident MB",
    "peak_mb": "peak MB",
}
FIELDS = ("rate", "per_cpu_s", "mean_ms", *COLUMNS, "client_cores")
QUICK_KEYS = 10_000
SETTLE_S = 30.0  # the longest wait for the compactions that a load has caused


@dataclass(slots=True)
class Run:
    """The settings of a run, and what it has found so far."""

    rounds: int
    seconds: float
    samples: dict[str, dict[str, list[Sample]]] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)

    def compare(self, group: Group) -> None:
        """Start and fill the systems of a group once; then give each its loads in turn, round after round."""
        with ExitStack() as stack:
            started: dict[str, Running] = {}
            for label, system in group.items():
                print(f"{label}: filling", file=sys.stderr, flush=True)
                try:
                    running = stack.enter_context(system.start())
                    _prepare(running, system)
                except DynafastError as error:
                    self._fail(label, error)
                else:
                    started[label] = running
            for number in range(self.rounds):
                for label, running in started.items():
                    print(f"{label}: round {number + 1} of {self.rounds}", file=sys.stderr, flush=True)
                    self._round(label, group[label], running)

    def _round(self, label: str, system: System, running: Running) -> None:
        for name in system.measures:
            samples = self.samples.setdefault(label, {}).setdefault(name, [])
            measure = MEASURES[name]
            try:
                if measure.client == "own":
                    sample = _measure_own(running, measure, system.keys, self.seconds)
                else:
                    rate = samples[-1].get("rate") if samples else None
                    sample = _measure_resp(running, measure, system.keys, self.seconds, rate)
            except DynafastError as error:
                self._fail(f"{label}, {name}", error)
                samples.append({})
                continue
            sample["per_cpu_s"] = 1e6 / used_us if (used_us := sample["server_us"]) else None
            sample["resident_mb"] = sum(map(resident_mb, running.pids))
            sample["peak_mb"] = sum(map(peak_mb, running.pids))
            samples.append(sample)

    def _fail(self, what: str, error: DynafastError) -> None:
        self.failures.append(f"{what}: {error}")
        print(f"error: {self.failures[-1]}", file=sys.stderr, flush=True)


def run(arguments: list[str]) -> int:
    """Run the command. Return 0, or 1 if something has failed."""
    parser = argparse.ArgumentParser(prog="python -m bench peers", description=__doc__)
    parser.add_argument("--only", metavar="NAME", action="append", help="systems with this in their name; repeatable")
    parser.add_argument(
        "--keys", type=int, action="append", help="keys of a single node; repeatable; default 100000 and 3000000"
    )
    parser.add_argument("--rounds", "--turns", type=int, help="how often to measure each system; default 3")
    parser.add_argument("--seconds", type=float, help="length of each load; default 2")
    parser.add_argument("--quick", action="store_true", help="one short round with few keys: to see that it works")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    sizes = sorted(set(options.keys or ([QUICK_KEYS] if options.quick else SIZES)))
    if sizes[0] < 1:
        parser.error("--keys must be at least 1")
    names = [name for name in SYSTEMS if not options.only or any(part in name for part in options.only)]
    if not names:
        parser.error(f"--only matches none of: {'; '.join(SYSTEMS)}")
    skipped = [name for name in names if (program := SYSTEMS[name].program) and shutil.which(program) is None]
    for name in skipped:
        print(f"skipping {name}: {SYSTEMS[name].program} is not in PATH, see bench/peers/README.md", file=sys.stderr)
    names = [name for name in names if name not in skipped]
    this = Run(options.rounds or (1 if options.quick else 3), options.seconds or (0.5 if options.quick else 2.0))
    for group in groups(sizes, names.__contains__):
        this.compare(group)
    found = {
        "sizes": sizes,
        "systems": this.samples,
        "loses": {name: SYSTEMS[name].loses for name in names},
        "versions": {program: _version(program) for name in names if (program := SYSTEMS[name].program)},
        "skipped": skipped,
        "failures": this.failures,
    }
    print(tables(found))
    save(options.json, "peers", arguments, **found)
    return 1 if this.failures else 0


def _version(program: str) -> str:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    return said.partition("\n")[0].partition(" sha=")[0].strip()


def _prepare(running: Running, system: System) -> None:
    """Write every key once, and wait for the compactions that this causes."""
    if MEASURES[system.measures[0]].client == "own":
        fill(running.target, Workload(records=system.keys), depth=16)
    else:
        redis_benchmark.fill(_resp(running), system.keys)
        if any(MEASURES[name].hashes for name in system.measures):
            redis_benchmark.fill(_resp(running), system.keys, hashes=True)
    settle(running.pids, SETTLE_S)
    if len(running.pids) == 1:
        pin(running.pids[0])


def _resp(running: Running) -> str:
    if running.resp is None:
        raise LoadError("this system has no port for redis-benchmark")
    return running.resp


def _measure_own(running: Running, measure: Measure, keys: int, seconds: float) -> dict[str, float | None]:
    result = load.run(
        running.target,
        Workload(records=keys, reads=100 if measure.reads else 0, updates=0 if measure.reads else 100),
        connections=measure.connections,
        depth=measure.depth,
        seconds=seconds,
        warmup=seconds / 8,
        pids=running.pids,
    ).must_be_right()
    latency = result.all
    return {
        "rate": result.rate,
        "mean_ms": latency.mean_ms,
        **{f"p{percentile}_ms": latency.ms(percentile) for percentile in (50, 99, 99.9)},
        "server_us": result.server_us,
        "client_cores": result.client_cores,
    }


def _measure_resp(
    running: Running, measure: Measure, keys: int, seconds: float, rate: float | None
) -> dict[str, float | None]:
    """Run redis-benchmark for about so many *seconds*, given the *rate* of the previous round."""
    test = "h" * measure.hashes + ("get" if measure.reads else "set")
    shape = redis_benchmark.Shape(test, measure.connections, measure.depth, keys)
    requests = redis_benchmark.requests_for(_resp(running), shape, seconds, rate)
    used = cpu_s(running.pids)
    found = redis_benchmark.run(_resp(running), shape, requests)
    if not measure.reads:
        settle(running.pids, SETTLE_S)  # a write also costs the compaction that follows it
    return {
        "rate": found.rate,
        "mean_ms": found.mean_ms,
        "p50_ms": found.p50_ms,
        "p99_ms": found.p99_ms,
        "p99.9_ms": None,  # redis-benchmark does not print it
        "server_us": (cpu_s(running.pids) - used) / requests * 1e6,
        "client_cores": found.client_cores,
    }


def tables(found: Mapping[str, Any], *, targets: bool = True) -> str:
    """Return the results as Markdown: the loads, what each system may lose, and the ratios."""
    samples = found["systems"]
    columns = 5 if targets else 3
    rows = [
        _row(name, measure, [sample for sample in rounds if sample])
        for name, measures in samples.items()
        for measure, rounds in measures.items()
        if any(rounds)
    ]
    parts = [
        table(["system", "load", "requests/s", "lowest .. highest", *COLUMNS.values(), "client cores"], rows),
        f"A client that used {BUSY:g} cores or more is marked *: it may be what limits that row's rate.",
        table(["system", "may lose"], list(found["loses"].items())),
        table(
            ["ratio", "median", "lowest .. highest", "target", ""][:columns],
            [ratio.row(samples)[:columns] for ratio in ratios(found.get("sizes", SIZES)) if ratio.values(samples)],
        ),
    ]
    if found.get("versions"):
        parts.append(f"Versions: {'; '.join(found['versions'].values())}.")
    parts += [f"Not installed: {name}." for name in found.get("skipped", ())]
    parts += [f"Failed: {failure}" for failure in found.get("failures", ())]
    return "\n\n".join(parts)


def _row(name: str, measure: str, rounds: Sequence[Sample]) -> list[object]:
    middle = {
        key: median(values) if (values := [value for one in rounds if (value := one.get(key)) is not None]) else None
        for key in FIELDS
    }
    rates = [one["rate"] or 0.0 for one in rounds]
    busy = middle["client_cores"] or 0.0
    spread = f"{min(rates):,.0f} .. {max(rates):,.0f}"
    numbers = [middle[key] for key in COLUMNS]
    return [name, measure, middle["rate"], spread, *numbers, f"{busy:.2f}{' *' if busy >= BUSY else ''}"]
