"""``python -m bench peers``: measures dynafast and other stores in alternating rounds, and compares each round."""

import argparse
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path
from statistics import median
from typing import Any

from bench import load
from bench.load import LoadError, Target, Workload, fill
from bench.machine import cpu_s, peak_mb, pin, settle
from bench.output import save, table
from bench.peers import redis_benchmark
from bench.peers.servers import Running
from bench.peers.systems import KEYS, MEASURES, SIZES, Group, Measure, groups
from bench.peers.targets import Sample, ratios
from dynafast.errors import DynafastError

BUSY = 0.5  # cores; if the client uses more, it may be the client that limits the result
NOISY = 0.25  # a rate whose rounds differ by more than this share of the median is marked
MARKS = (
    f"† The client used at least {BUSY:g} cores, and may have limited the rate. "
    f"≈ Noisy: the rounds differ by more than {NOISY * 100:g} %."
)
COLUMNS = {
    "p50_ms": "p50 ms",
    "p99_ms": "p99",
    "p99.9_ms": "p99.9",
    "server_us": "CPU µs/request",
    "peak_mb": "peak MB",
}
FIELDS = ("rate", "per_cpu_s", "mean_ms", *COLUMNS, "client_cores")
QUICK_KEYS = 10_000
FILL_DEPTH, FILL_TIMEOUT_S = 64, 30.0
SETTLE_S = 30.0  # the longest wait for the compactions that a load has caused


@dataclass(slots=True)
class Run:
    """The settings of a run, and what it has found so far."""

    rounds: int
    seconds: float
    setups: dict[str, list[object]] = field(default_factory=dict)  # label -> name, port, durability, keys
    samples: dict[str, dict[str, list[Sample]]] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)

    def compare(self, group: Group) -> None:
        """Start and fill the systems of a group once; then give each its loads in turn, round after round."""
        with ExitStack() as stack:
            started: dict[str, tuple[Running, Target]] = {}
            for system in group.systems:
                label = system.label(group.keys)
                self.setups[label] = [system.name, system.port, system.durability, group.keys]
                print(f"{label}: filling", file=sys.stderr, flush=True)
                try:
                    running = stack.enter_context(system.start())
                    started[label] = running, _prepare(running, group)
                except DynafastError as error:
                    self._fail(label, error)
            for number in range(self.rounds):
                for label, (running, target) in started.items():
                    print(f"{label}: round {number + 1} of {self.rounds}", file=sys.stderr, flush=True)
                    self._round(label, group, running, target)

    def _round(self, label: str, group: Group, running: Running, target: Target) -> None:
        for name in group.measures:
            samples = self.samples.setdefault(label, {}).setdefault(name, [])
            measure = MEASURES[name]
            try:
                if measure.own:
                    sample = _measure_own(running, target, measure, group.keys, self.seconds)
                else:
                    rate = samples[-1].get("rate") if samples else None
                    sample = _measure_resp(running, measure, group.keys, self.seconds, rate)
            except DynafastError as error:
                self._fail(f"{label}, {name}", error)
                samples.append({})
                continue
            sample["per_cpu_s"] = 1e6 / used_us if (used_us := sample["server_us"]) else None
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
        "--keys",
        type=int,
        action="append",
        help="keys of a single node without fsync; repeatable; default 100000 and 3000000",
    )
    parser.add_argument("--records", type=int, help="keys of every other system; default 1000000")
    parser.add_argument("--rounds", "--turns", type=int, help="how often to measure each system; default 3")
    parser.add_argument("--seconds", type=float, help="length of each load; default 2")
    parser.add_argument("--quick", action="store_true", help="one short round with few keys: to see that it works")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    sizes = sorted(set(options.keys or ([QUICK_KEYS] if options.quick else SIZES)))
    keys = (QUICK_KEYS if options.quick else KEYS) if options.records is None else options.records
    if sizes[0] < 1 or keys < 2:
        parser.error("--keys must be at least 1, and --records at least 2")
    every = {system.title: system for group in groups(keys, sizes) for system in group.systems}
    parts = [part.lower() for part in options.only or [""]]
    chosen = [system for title, system in every.items() if any(part in title.lower() for part in parts)]
    if not chosen:
        parser.error(f"--only matches none of: {'; '.join(every)}")
    programs = dict.fromkeys(system.program for system in chosen if system.program)
    skipped = [program for program in programs if shutil.which(program) is None]
    for program in skipped:
        print(f"skipping {program}, which is not in PATH: see bench/peers/README.md", file=sys.stderr)
    this = Run(options.rounds or (1 if options.quick else 3), options.seconds or (0.5 if options.quick else 2.0))
    for group in groups(keys, sizes):
        present = [system for system in group.systems if system in chosen and system.program not in skipped]
        this.compare(replace(group, systems=present))
    found = {
        "keys": keys,
        "sizes": sizes,
        "setups": this.setups,
        "systems": this.samples,
        "versions": {program: _version(program) for program in programs if program not in skipped},
        "skipped": skipped,
        "failures": this.failures,
    }
    print(tables(found))
    save(options.json, "peers", arguments, **found)
    return 1 if this.failures else 0


def _version(program: str) -> str:
    said = subprocess.run([program, "--version"], capture_output=True, text=True, check=False).stdout
    return said.partition("\n")[0].partition(" sha=")[0].strip()


def _prepare(running: Running, group: Group) -> Target:
    """Write every key once, and wait for the compactions that this causes. Return the target of the load generator."""
    workload = Workload(records=group.keys)
    target = running.target(workload)
    if MEASURES[group.measures[0]].own:
        fill(target, workload, depth=FILL_DEPTH, timeout=FILL_TIMEOUT_S)
    else:
        redis_benchmark.fill(_resp(running), group.keys, mset=running.mset)
        if "HGET" in group.measures:
            redis_benchmark.fill(_resp(running), group.keys, hashes=True)
    settle(running.pids, SETTLE_S)
    if len(running.pids) == 1:
        pin(running.pids[0])
    return target


def _resp(running: Running) -> str:
    if running.resp is None:
        raise LoadError("this system has no port for redis-benchmark")
    return running.resp


def _measure_own(
    running: Running, target: Target, measure: Measure, keys: int, seconds: float
) -> dict[str, float | None]:
    result = load.run(
        target,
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
    shape = redis_benchmark.Shape(measure.command, measure.connections, measure.depth, keys)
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
    """Return the results as Markdown: the loads and, with *targets*, the ratios."""
    samples = found["systems"]
    rows = [
        [*found["setups"][label], measure, *_figures([sample for sample in rounds if sample])]
        for label, measures in samples.items()
        for measure, rounds in measures.items()
        if any(rounds)
    ]
    head = ["system", "port", "durability", "keys", "load", "requests/s", "lowest .. highest", *COLUMNS.values()]
    parts = [table([*head, "client cores"], rows), MARKS]
    if targets:
        compared = [ratio.row(samples) for ratio in ratios(found["keys"], found["sizes"]) if ratio.values(samples)]
        parts.append(table(["ratio", "median", "lowest .. highest", "target", ""], compared))
    if found.get("versions"):
        parts.append(f"Versions: {'; '.join(found['versions'].values())}.")
    parts += [f"Not installed: {name}." for name in found.get("skipped", ())]
    parts += [f"Failed: {failure}" for failure in found.get("failures", ())]
    return "\n\n".join(parts)


def middle(rounds: Sequence[Sample], name: str) -> float | None:
    """Return the median of a field, over the rounds that have it."""
    values = [value for one in rounds if (value := one.get(name)) is not None]
    return median(values) if values else None


def marked_rate(rounds: Sequence[Sample]) -> str:
    """Return the median rate, with the marks that `MARKS` explains."""
    rates = [one["rate"] or 0.0 for one in rounds]
    noisy = max(rates) - min(rates) > NOISY * median(rates)
    limited = (middle(rounds, "client_cores") or 0.0) >= BUSY
    return f"{'≈' * noisy}{median(rates):,.0f}{'†' * limited}"


def _figures(rounds: Sequence[Sample]) -> list[object]:
    rates = [one["rate"] or 0.0 for one in rounds]
    spread = f"{min(rates):,.0f} .. {max(rates):,.0f}"
    return [marked_rate(rounds), spread, *(middle(rounds, name) for name in (*COLUMNS, "client_cores"))]
