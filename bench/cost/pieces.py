"""``python -m bench pieces``: for how long single pieces of work hold the event loop while data and members change.

Three nodes with 1,024 partitions are filled. Then they are exported and backed up, a node joins and leaves, another is
replaced, and a tenth of the keys expires. The nodes take the CPU time of each tick of a task, each rare request, each
response and each piece of background work. A loaded host can make single pieces several times slower, so the target is
for the p99 of each kind.
"""

import argparse
import json
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from bench import load
from bench.cost import timed
from bench.output import save, table
from dynafast.cli.main import main
from dynafast.core.background.controller import percentile
from dynafast.testing import Cluster

TARGET_NS = 2_000_000
SHOWN_MAX = 15
WAIT_S = 300.0
POLL_S = 0.5
HEAD = ["kind of work", "pieces", "median ms", "p99", "longest", "over 2 ms"]


def _wait(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        if time.monotonic() > deadline:
            raise load.LoadError(f"{what} within {WAIT_S:.0f} s")
        time.sleep(POLL_S)


def _work(cluster: Cluster, records: int) -> None:
    load.fill(load.native(cluster.addresses, w=3, timeout=30_000), load.Workload(records=records), timeout=30)
    for command in ("export", "backup"):
        if main([command, str(cluster.folder / command), "--at", cluster.addresses[0]]):
            raise load.LoadError(f"dynafast {command} has failed")
    with cluster.client(timeout=30) as client:
        joiner = cluster.add_node()
        client.leave(joiner.name)
        joiner.wait(WAIT_S)
        cluster.nodes[2].stop()
        cluster.add_node(replace=cluster.nodes[2].name)
        count = records // 10
        client.put_many(((b"short/%d" % number, b"v") for number in range(count)), ttl=1, w=3)
        _wait(lambda: client.status(at=cluster.addresses[0])["expired"] >= count, "the keys did not expire")


def measure(records: int, partitions: int) -> dict[str, list[int]]:
    """Return the CPU times of all nodes' pieces, in nanoseconds, by their kind."""
    cluster = Cluster(3, partitions=partitions, start_timeout_s=WAIT_S)
    cluster.command = (sys.executable, timed.__file__, "serve")
    times: defaultdict[str, list[int]] = defaultdict(list)
    with cluster:
        _work(cluster, records)
        for node in cluster.nodes:
            node.stop()
        for path in cluster.folder.glob(f"*/{timed.FILE}"):
            for kind, some in json.loads(path.read_text()).items():
                times[kind] += some
    return times


def rows_of(times: Mapping[str, Sequence[int]]) -> list[list[object]]:
    """Return a row for each of the kinds with the highest p99, and one for all pieces."""
    slowest = sorted(times, key=lambda kind: -percentile(times[kind], 99))[:SHOWN_MAX]
    shown = {kind: times[kind] for kind in slowest} | {"all": [ns for some in times.values() for ns in some]}
    return [
        [kind, len(ns), *(percentile(ns, part) / 1e6 for part in (50, 99, 100)), sum(one > TARGET_NS for one in ns)]
        for kind, ns in shown.items()
    ]


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if the p99 of every kind meets the target, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench pieces", description=__doc__)
    parser.add_argument("--records", type=int, default=100_000, help="default 100000")
    parser.add_argument("--quick", action="store_true", help="1,000 records in 64 partitions")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    times = measure(1000, 64) if options.quick else measure(options.records, 1024)
    missed = [f"{kind}: a p99 over 2 ms" for kind in sorted(times) if percentile(times[kind], 99) > TARGET_NS]
    print(text := table(HEAD, rows_of(times)))
    save(options.json, "pieces", arguments, text=text, missed=missed)
    return 1 if missed else 0
