"""``python -m bench listing``: how long it takes to count and to list all keys, and what others notice of it.

Three nodes get many small records. Once they have nothing more to do, ``dynafast count`` and ``dynafast scan`` run one
after the other, while other clients read single records, at a rate at which the cluster is nearly idle.
"""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path

from bench import load
from bench.load import Histogram, LoadError, Target, Tick, Workload, fill, native
from bench.machine import cpu_s, resident_mb
from bench.output import progress, save, table
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

NODES = 3
RATE = 500.0  # gets a second
PART_S = 10.0  # length of one load of gets; the next one begins if the command still runs
ALONE_PARTS = 6  # before the commands, and as many after them, since other users of the machine come and go
BLOCK_SIZE = 64 * 1024  # what a pipe holds
IDLE = 0.25  # of one core, for all nodes together: on a slow machine their timers alone take 0.15
IDLE_S = 5.0
REST_S = 900.0  # after the writes, the nodes must be idle within this time


@dataclass(slots=True)
class Gets:
    """The gets beside a command.

    Attributes:
        cluster: the nodes to watch.
        seeds: a new one for each load: with the same seed, loads would read the same keys, from the nodes' caches.
        latency: that of all gets.
        nodes_mb, command_mb: the most memory that a node and the command took meanwhile.
    """

    cluster: Cluster
    seeds: Iterator[int]
    latency: Histogram = field(default_factory=Histogram)
    nodes_mb: float = 0.0
    command_mb: float = 0.0

    def run(self, target: Target, workload: Workload, command: int | None = None) -> None:
        """Read records for `PART_S`, and watch the nodes and the process *command*."""

        def on_tick(_: Tick) -> None:
            self.nodes_mb = max(self.nodes_mb, *(resident_mb(node.pid) for node in self.cluster.nodes if node.pid))
            self.command_mb = max(self.command_mb, resident_mb(command) if command else 0.0)

        result = load.run(
            target,
            workload,
            connections=4,
            warmup=0.2,
            paces=[(PART_S, RATE)],
            seed=next(self.seeds),
            on_tick=on_tick,
        )
        self.latency.merge(result.must_be_right(what="gets").all)

    def row(self, name: str, seconds: float | None) -> list[object]:
        """Return a row of the table."""
        memory = [self.nodes_mb, self.command_mb if seconds else None]
        return [name, seconds, *memory, self.latency.ms(50), self.latency.ms(99), self.latency.ms(99.9)]


def rest(cluster: Cluster) -> None:
    """Wait until the nodes have repaired what differs after the writes, and have compacted their tables.

    Raises:
        LoadError: the nodes are still busy after `REST_S`.
    """
    pids = [node.pid for node in cluster.nodes if node.pid]
    begun = time.monotonic()
    while time.monotonic() < begun + REST_S:
        before = cpu_s(pids)
        time.sleep(IDLE_S)
        if cpu_s(pids) - before < IDLE * IDLE_S:
            return
    raise LoadError(f"the nodes are still busy {REST_S:.0f} s after the last write")


def measure(name: str, gets: Gets, target: Target, workload: Workload) -> list[object]:
    """Run ``dynafast NAME`` beside *gets*, and return a row of the table.

    Raises:
        LoadError: the command has failed, or has not found every key once.
    """

    def read() -> None:
        while process.poll() is None:
            gets.run(target, workload, process.pid)

    begun = time.monotonic()
    command = [sys.executable, "-m", "dynafast", name, "--at", gets.cluster.addresses[0]]
    lines, block = 0, b""
    with ThreadPoolExecutor(1) as beside, subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        reading = beside.submit(read)
        # Do not write the keys to a file: the nodes read from the same disk.
        for block in iter(partial(os.read, process.stdout.fileno(), BLOCK_SIZE), b""):
            lines += block.count(b"\n")
        status = process.wait()
        seconds = time.monotonic() - begun
        reading.result()
    found = int(block or 0) if name == "count" else lines
    if status or found != workload.records:
        raise LoadError(f"{name} has found {found:,} of {workload.records:,} keys; exit status {status}")
    return gets.row(f"dynafast {name}", seconds)


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench listing", description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000, help="number of records; default ten million")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    workload = Workload(reads=100, updates=0, records=options.keys, size_min=20, size_max=20)
    try:
        with Cluster(NODES) as cluster:
            target = native(cluster.addresses)
            with progress(f"writing {options.keys:,} records", requests=options.keys) as on_tick:
                fill(target, workload, on_tick=on_tick)
            rest(cluster)
            seeds = count()
            alone = Gets(cluster, seeds)
            for _ in range(ALONE_PARTS):
                alone.run(target, workload)
            rows = [measure(name, Gets(cluster, seeds), target, workload) for name in ("count", "scan")]
            for _ in range(ALONE_PARTS):
                alone.run(target, workload)
            rows.append(alone.row("nothing", None))
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    head = ["beside the gets", "seconds", "node MB", "command MB", "get p50 ms", "p99", "p99.9"]
    text = f"{options.keys:,} keys.\n\n{table(head, rows)}"
    print(text)
    save(options.json, "listing", arguments, text=text)
    return 0
