"""``python -m bench sustained``: latency of three nodes with gigabytes of data, minute by minute.

The nodes have their default settings, and each holds all records, of 1 kB. Half of the requests read and half write, on
uniformly drawn keys. They are sent on a schedule, first at a fixed rate and then at half of the cluster's capacity, and
each is timed from the moment at which it was due. The target: no failure, and a p99.9 under 300 ms.
"""

import argparse
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from bench import load
from bench.load import Histogram, Result, Workload
from bench.machine import peak_mb, settle, stolen_s
from bench.output import progress, save, table
from dynafast.storage import reserve
from dynafast.testing import Cluster

VALUE_SIZE = 1000
LIMIT_MS = 300.0
PERIOD_S = 60.0
CAPACITY_S = 10.0
SETTLE_S = 30.0
FILL_TIMEOUT_S = 30.0
STALL = re.compile(rb"(?:Stalling|Stopping) writes")  # in RocksDB's own log


def stalls(cluster: Cluster) -> int:
    """Return how often RocksDB has delayed or stopped writes so far, on all nodes."""
    return sum(len(STALL.findall(path.read_bytes())) for node in cluster.nodes for path in node.folder.rglob("LOG*"))


def measure(records: int, seconds: float, rate: float) -> dict[str, Any]:
    """Fill a cluster with so many *records*, and run both loads for so many *seconds* each."""
    workload = Workload(records=records, size_min=VALUE_SIZE, size_max=VALUE_SIZE)
    with Cluster(3, partitions=1024) as cluster:
        pids = [node.pid for node in cluster.nodes if node.pid]
        # Waiting for all replicas keeps them level, so that no repair follows the fill.
        filling = load.native(cluster.addresses, w=3, timeout=round(FILL_TIMEOUT_S * 1000))
        with progress("filling", requests=records) as on_tick:
            filled = load.fill(filling, workload, depth=128, timeout=FILL_TIMEOUT_S, strict=False, on_tick=on_tick)
        settle(pids, SETTLE_S)
        found: dict[str, Any] = {
            "records": records,
            "fill": {"seconds": filled.seconds, "errors": filled.errors, "stalls": stalls(cluster)},
            "loads": [_paced(cluster, workload, "fixed rate", rate, seconds)],
        }
        full = load.run(load.native(cluster.addresses), workload, seconds=min(CAPACITY_S, seconds), pids=pids)
        found["capacity"], found["capacity_us"] = full.rate, full.server_us
        found["loads"].append(_paced(cluster, workload, "half of capacity", max(1.0, found["capacity"] / 2), seconds))
        found["peak_mb"] = max(map(peak_mb, pids))
        found["disk_mb"] = min(_size(node.folder) for node in cluster.nodes) / 1e6
        return found


def _size(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        try:
            total += 0 if path.name == reserve.FILE else path.stat().st_size
        except FileNotFoundError:  # a compaction has removed it
            continue
    return total


def _paced(cluster: Cluster, workload: Workload, name: str, rate: float, seconds: float) -> dict[str, Any]:
    print(f"{name}: {rate:,.0f} requests/s for {seconds:g} s", file=sys.stderr, flush=True)
    before, stolen = stalls(cluster), stolen_s()
    result = load.run(
        load.native(cluster.addresses),
        workload,
        depth=16,
        paces=[(seconds, rate)],
        pids=[node.pid for node in cluster.nodes if node.pid],
        tick=PERIOD_S,
        seed=round(rate),  # so that the second load does not find the keys of the first in the cache
    )
    return summary(name, result, stalls(cluster) - before, (stolen_s() - stolen) / seconds)


def summary(name: str, result: Result, stalled: int, stolen_cores: float = 0.0) -> dict[str, Any]:
    """Return the results of one load as a JSON object."""
    periods, failed = [], 0
    for tick in result.ticks:
        periods.append({"until_s": tick.at_s, "failed": tick.failed - failed, **_latency(tick.latency)})
        failed = tick.failed
    latency = result.all
    behind_ms = 1000 * result.unsent / (result.offered or 1)  # how far the load was behind its schedule at the end
    return {
        "load": name,
        "offered": result.offered,
        "periods": periods,
        "all": {"failed": result.failed, **_latency(latency)},
        "errors": result.errors,
        "unsent": result.unsent,
        "stalls": stalled,
        "stolen_cores": stolen_cores,
        "server_us": result.server_us,
        "met": not result.failed and behind_ms < LIMIT_MS and 0 < latency.ms(99.9) < LIMIT_MS,
    }


def _latency(latency: Histogram) -> dict[str, float]:
    percentiles = {f"p{percentile}_ms": latency.ms(percentile) for percentile in (50, 99, 99.9)}
    return {"requests": len(latency), **percentiles, "max_ms": latency.max_ms}


def _causes(errors: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {cause}" for cause, count in errors.items()) or "none"


def tables(found: Mapping[str, Any]) -> str:
    """Return the results as Markdown."""
    fields = ("requests", "failed", "p50_ms", "p99_ms", "p99.9_ms", "max_ms")
    fill = found["fill"]
    parts = [
        f"{found['records']:,} records of 1 kB, {found['disk_mb']:,.0f} MB on disk per node, written in "
        f"{fill['seconds']:.0f} s (failures: {_causes(fill['errors'])}; write stalls: {fill['stalls']}). Capacity: "
        f"{found['capacity']:,.0f} requests/s. Peak resident memory of a node: {found['peak_mb']:,.0f} MB."
    ]
    for one in found["loads"]:
        rows = [[f"{period['until_s']:.0f} s", *(period[name] for name in fields)] for period in one["periods"]]
        rows.append(["all", *(one["all"][name] for name in fields)])
        parts += [
            f"At {one['offered']:,.0f} requests/s ({one['load']}):",
            table(["until", "requests", "failed", "p50 ms", "p99", "p99.9", "max"], rows),
            f"Failures: {_causes(one['errors'])}. Unsent at the end: {one['unsent']:,}. Write stalls: {one['stalls']}. "
            f"Cores withheld by the hypervisor: {one['stolen_cores']:.2f}. "
            f"Target (no failure, p99.9 under {LIMIT_MS:.0f} ms): {'met' if one['met'] else 'missed'}.",
        ]
    return "\n\n".join(parts)


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if both loads met the target, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench sustained", description=__doc__)
    parser.add_argument("--records", type=int, help="default 2000000, which is 2 GB per node")
    parser.add_argument("--seconds", type=float, help="length of each of the two loads; default 600")
    parser.add_argument("--rate", type=float, default=2000, help="requests per second of the first load; default 2000")
    parser.add_argument("--quick", action="store_true", help="5,000 records and loads of 2 s: to see that it works")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    records = options.records or (5000 if options.quick else 2_000_000)
    found = measure(records, options.seconds or (2.0 if options.quick else 600.0), options.rate)
    print(tables(found))
    save(options.json, "sustained", arguments, **found, text=tables(found))
    return 0 if all(one["met"] for one in found["loads"]) and not found["fill"]["errors"] else 1
