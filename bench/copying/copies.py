"""``python -m bench copies``: what it costs to move all data out of three nodes and into three others.

Half of the keys are ordinary and half are atomic, and half of each value is random. CPU time is that of the command
and of all nodes. It is compared with the replacement of a node, which reads, sends and writes one copy of each key.
"""

import argparse
import random
import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory, TemporaryFile

from bench import load
from bench.machine import cpu_s, peak_mb, settle
from bench.output import save, table
from dynafast import DynafastError, State, Version
from dynafast.protocol import ATOMIC_PREFIX
from dynafast.testing import Cluster

SETTLE_S = 60.0
LOAD_S = 10.0
RATE = 40_000  # keys per second of a limited backup
# A row of the table of latencies -> the options of its backups.
BACKUPS = {"no backup": None, f"--rate {RATE}": ["--rate", str(RATE)], "a backup without a limit": []}
LATENCY_HEAD = ["median p99 ms", "worst p99 ms", "median p99.9 ms", "failed"]
HEAD = ["keys/s", "CPU µs per key", "... of the command", "its peak MB", "CPU against a replacement"]


def _command(*words: object) -> tuple[float, float]:
    """Run a command, and return its CPU seconds and its peak memory in MB."""
    used, peak = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]), 0.0
    command = [sys.executable, "-m", "dynafast", *map(str, words)]
    with TemporaryFile() as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        while process.poll() is None:  # the peak that `wait4` reports would include that of this process
            peak = max(peak, peak_mb(process.pid))
            time.sleep(0.02)
        if process.returncode:
            output.seek(0)
            raise load.LoadError(f"dynafast {words[0]} has failed: {output.read().decode()}")
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - used, peak


def _pids(*clusters: Cluster) -> list[int]:
    return [node.pid for cluster in clusters for node in cluster.nodes if node.running and node.pid]


@contextmanager
def _cluster() -> Iterator[Cluster]:
    with Cluster(3, start_timeout_s=240, options=["--feed", "24h"]) as cluster:
        settle(_pids(cluster), SETTLE_S)
        yield cluster


def fill(cluster: Cluster, keys: int, size: int) -> None:
    """Write the keys."""

    def state(number: int) -> State:
        value = random.randbytes(size // 2).ljust(size, b".")
        return State(ATOMIC_PREFIX * (number % 2) + b"key:%012d" % number, [Version(0, 0, 0, b"", value)])

    with cluster.client(timeout=60) as client:
        client.apply_states(map(state, range(keys)))
    cluster.wait_until_clean(240)
    settle(_pids(cluster), SETTLE_S)


def costs(source: Cluster, keys: int, directory: Path) -> list[list[object]]:
    """Return the rows of the table. The source's last node is replaced."""
    found: dict[str, tuple[float, float, float | None, float | None]] = {}

    def measure(name: str, clusters: Sequence[Cluster], *words: object) -> None:
        pids = _pids(*clusters)
        used, begun = cpu_s(pids), time.monotonic()
        own, peak = _command(name, *words)
        seconds = time.monotonic() - begun
        settle(pids, SETTLE_S)
        found[name] = keys / seconds, 1e6 * (cpu_s(pids) - used + own) / keys, 1e6 * own / keys, peak

    at = "--at", source.addresses[0]
    measure("export", [source], directory / "all.dyn", *at)
    measure("backup", [source], directory / "backups", *at)
    with _cluster() as target:
        measure("restore", [target], directory / "backups", "--at", target.addresses[0])
    with _cluster() as target:
        measure("import", [target], directory / "all.dyn", "--at", target.addresses[0])
    with _cluster() as target:
        measure("mirror", [source, target], *at, "--to", target.addresses[0], "--once")
    source.nodes[-1].kill()
    used, begun = cpu_s(_pids(source)), time.monotonic()
    source.add_node(replace=source.nodes[-1].name)
    source.wait_until_clean(240)
    seconds = time.monotonic() - begun
    settle(_pids(source), SETTLE_S)
    yardstick = 1e6 * (cpu_s(_pids(source)) - used) / keys
    found["a node is replaced"] = keys / seconds, yardstick, None, None
    return [[name, *row, row[1] / yardstick] for name, row in found.items()]


def latency_rows(measure: Callable[[str], load.Result]) -> list[list[object]]:
    """Measure each row of `BACKUPS` once in each place of their order, and return the rows of the table.

    The nodes flush after a certain amount of writes, and so at about the same point of every benchmark. One stall
    decides the p99 of a short run. With one run for each row, the same row would be blamed for it again and again.
    """
    names = list(BACKUPS)
    results: dict[str, list[load.Result]] = {name: [] for name in names}
    for first in range(len(names)):
        for name in names[first:] + names[:first]:
            results[name].append(measure(name))
    rows: list[list[object]] = []
    for name, runs in results.items():
        p99, p999 = ([one.all.ms(percent) for one in runs] for percent in (99, 99.9))
        rows.append([name, median(p99), max(p99), median(p999), sum(one.failed for one in runs)])
    return rows


def latency(source: Cluster, directory: Path) -> str:
    """Return a table of the latency at half of the capacity, without and with full backups one after the other."""
    target, workload = load.native(source.addresses), load.Workload(records=10_000)
    load.fill(target, workload)
    _command("compact", "--at", source.addresses[0])  # so that no run pays for the bulk load's flushes and compactions
    settle(_pids(source), SETTLE_S)
    rate = load.run(target, workload, connections=50, seconds=LOAD_S / 2).rate / 2

    def measure(name: str) -> load.Result:
        options = BACKUPS[name]
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(load.run, target, workload, connections=50, paces=[(LOAD_S, rate)])
            while options is not None and not running.done():
                _command("backup", directory / "backups", "--full", *options, "--at", source.addresses[0])
        return running.result()

    return table([f"{rate:,.0f} requests/s, half of the capacity", *LATENCY_HEAD], latency_rows(measure))


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench copies", description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="default a million")
    parser.add_argument("--size", type=int, default=100, help="bytes of each value; default 100")
    parser.add_argument("--only", choices=["costs", "latency"], help="skip the other measurement")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    parts = []
    try:
        with TemporaryDirectory() as directory, _cluster() as source:
            fill(source, options.keys, options.size)
            if options.only != "latency":
                head = [f"{options.keys:,} values of {options.size:,} bytes", *HEAD]
                parts.append(table(head, costs(source, options.keys, Path(directory))))
            if options.only != "costs":
                parts.append(latency(source, Path(directory)))
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    print(text := "\n\n".join(parts))
    save(options.json, "copies", arguments, text=text)
    return 0
