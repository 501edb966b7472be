"""``python -m bench expiry``: a life in which everything that is written expires after ten seconds.

Three nodes get puts of new keys at half of the rate that they could take: first without expiry, then with. Then one
node is killed, and the load goes on with the other two. The table compares latencies, and says how much room the nodes
take for each byte that is alive. In the end, the node comes back, and everything that was written must go away.
"""

import argparse
import time
from dataclasses import dataclass
from pathlib import Path

from bench import load
from bench.load import Result, Tick, Workload, native
from bench.machine import resident_mb
from bench.output import progress, save, table
from dynafast.storage import reserve
from dynafast.testing import Cluster, Node

NODES = 3
TTL_S = 10
PUTS = Workload(reads=0, updates=0, inserts=100, records=1000, size_min=1000, size_max=1000)
CONNECTIONS = 16
CALIBRATION_S = 60.0  # the first half is not counted: at first nothing expires, and nothing is compacted
GONE_S = 900.0  # within this time after the last put, everything must be gone
EMPTY_MB = 5.0  # what a folder takes that has no data


@dataclass(slots=True)
class Part:
    """One part of the load.

    Attributes:
        result: the results of the puts.
        disk_mb, memory_mb: the most that a running node took in the second half, on disk and in memory.
    """

    name: str
    result: Result
    disk_mb: float = 0.0
    memory_mb: float = 0.0

    def row(self, rate: float) -> list[object]:
        """Return the part as a row of the table."""
        live_mb = rate * TTL_S * PUTS.size_max / 1e6
        every = self.result.all
        return [
            self.name,
            self.result.done,
            self.result.failed,
            every.ms(50),
            every.ms(99),
            self.disk_mb,
            self.disk_mb / live_mb,
            self.memory_mb,
        ]


def disk_mb(node: Node) -> float:
    """Return what the folder of a node takes on disk without its reserve, in megabytes."""
    total = 0
    for path in node.folder.rglob("*"):
        try:
            total += 0 if path.name == reserve.FILE else path.stat().st_blocks * 512
        except FileNotFoundError:  # the node has deleted the file meanwhile
            continue
    return total / 1e6


def put(name: str, cluster: Cluster, seconds: float, rate: float, **options: int) -> Part:
    """Put new keys at *rate* a second to all running nodes, and watch what these take."""
    nodes = [node for node in cluster.nodes if node.running]
    part = Part(name, Result())
    with progress(name, seconds) as show:

        def on_tick(tick: Tick) -> None:
            show(tick)
            if tick.at_s > seconds / 2:
                part.disk_mb = max(part.disk_mb, *map(disk_mb, nodes))
                part.memory_mb = max(part.memory_mb, *(resident_mb(node.pid) for node in nodes if node.pid))

        target = native([node.address for node in nodes], overwrite=False, **options)
        part.result = load.run(
            target, PUTS, connections=CONNECTIONS, depth=4, paces=[(seconds, rate)], seed=len(name), on_tick=on_tick
        )
    return part


def capacity() -> float:
    """Return how many puts a second a new cluster takes in the long run if all values expire."""
    half: list[tuple[float, int]] = []

    def on_tick(tick: Tick) -> None:
        if not half and tick.at_s >= CALIBRATION_S / 2:
            half.append((tick.at_s, tick.done))

    with Cluster(NODES) as cluster:
        target = native(cluster.addresses, overwrite=False, ttl=1000 * TTL_S)
        result = load.run(target, PUTS, connections=CONNECTIONS, depth=4, seconds=CALIBRATION_S, on_tick=on_tick)
    [(at_s, done)] = half
    return (result.done - done) / (CALIBRATION_S - at_s)


def seconds_until_gone(cluster: Cluster) -> float | None:
    """Wait until no node has data on its disk. Return how long that took; None: longer than GONE_S."""
    started = time.monotonic()
    while time.monotonic() - started < GONE_S:
        if all(disk_mb(node) < EMPTY_MB for node in cluster.nodes):
            return time.monotonic() - started
        time.sleep(5.0)
    return None


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if everything that was written has gone in the end, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench expiry", description=__doc__)
    parser.add_argument("--seconds", type=float, default=600.0, help="length of the first two loads; default 600")
    parser.add_argument("--away", type=float, default=180.0, help="seconds for which a node is away; default 180")
    parser.add_argument("--rate", type=float, help="puts a second; default: half of what the cluster can take")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    rate = options.rate or capacity() / 2
    with Cluster(NODES) as cluster:
        parts = [put("for ever", cluster, options.seconds, rate)]
    with Cluster(NODES) as cluster:
        parts.append(put(f"for {TTL_S} s", cluster, options.seconds, rate, ttl=1000 * TTL_S))
        away = cluster.nodes[-1]
        away.kill()
        parts.append(put("one node away", cluster, options.away, rate, ttl=1000 * TTL_S))
        away.start()
        gone_s = seconds_until_gone(cluster)
        left = ", ".join(f"{disk_mb(node):.0f} MB" for node in cluster.nodes)
    head = ["values live", "puts", "failed", "p50 ms", "p99", "disk MB", "times the live data", "memory MB"]
    text = table(head, [part.row(rate) for part in parts])
    end = f"left the disks {gone_s:.0f} s" if gone_s is not None else f"not left the disks {GONE_S:.0f} s ({left})"
    text += f"\n\n{rate:,.0f} puts of {PUTS.size_max} bytes a second. The data had {end} after the last put."
    print(text)
    save(options.json, "expiry", arguments, rate=rate, gone_s=gone_s, text=text)
    return 0 if gone_s is not None else 1
