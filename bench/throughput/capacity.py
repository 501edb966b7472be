"""``python -m bench capacity``: how many actions a second a cluster serves for a shop, or for YCSB E on items.

The shop reads, saves and deletes sessions of 2 kB with a TTL, and changes and lists carts of up to five items. Users
act in a closed loop, through the Python client in one process. If that process is nearly always busy, it is the limit.
The data must be several times the memory budget for --evict and --read-delay to matter.
"""

import argparse
import asyncio
import random
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from bench.conditions import disks
from bench.machine import cpu_s, settle
from bench.output import save, table
from bench.throughput.applications import APPLICATIONS, Action
from dynafast import AsyncClient, DynafastError
from dynafast.load.histogram import Histogram
from dynafast.testing import Cluster

SETTLE_S = 30


async def act(actions: dict[Action, int], until: float, latencies: defaultdict[str, Histogram]) -> None:
    """Let one user act until the monotonic time *until*, but at least once."""
    while True:
        [action] = random.choices(list(actions), list(actions.values()))
        begun_ns = time.monotonic_ns()
        await action()
        latencies[action.__name__.replace("_", " ")].add([(time.monotonic_ns() - begun_ns, 1)])
        if time.monotonic() >= until:
            return


async def measure(cluster: Cluster, disk: disks.Disks, options: argparse.Namespace) -> dict[str, Any]:
    """Fill the cluster and run the load. Return the latencies of each action, and the totals."""
    application, pids = APPLICATIONS[options.workload], [node.pid for node in cluster.nodes if node.pid]
    latencies: defaultdict[str, Histogram] = defaultdict(Histogram)
    async with AsyncClient(cluster.addresses, timeout=60) as client:
        users = [application(client, options.records, user, options.users) for user in range(options.users)]
        for number in range(application.PASSES):
            await asyncio.gather(*(user.fill(number) for user in users))
        if not options.quick:
            await asyncio.to_thread(settle, pids, SETTLE_S)
        with disk.cold():
            begun, nodes_s, client_s = time.monotonic(), cpu_s(pids), time.process_time()
            await asyncio.gather(*(act(user.actions, begun + options.seconds, latencies) for user in users))
            seconds, done = time.monotonic() - begun, sum(map(len, latencies.values()))
            totals = {
                "actions/s": done / seconds,
                "nodes' CPU µs each": (cpu_s(pids) - nodes_s) / done * 1e6,
                "client busy %": (time.process_time() - client_s) / seconds * 100,
            }
    if options.read_delay:
        reads = disk.reads()
        totals |= {"reads each": reads.total / done, "in the loop": reads.in_loop / done, "in flight": reads.depth}
    actions = [[name, len(one) / seconds, one.ms(50), one.ms(99)] for name, one in sorted(latencies.items())]
    return {"actions": actions, "totals": totals}


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench capacity", description=__doc__)
    parser.add_argument("--workload", choices=APPLICATIONS, default="shop", help="e: YCSB E; default shop")
    parser.add_argument("--nodes", type=int, default=3, help="default 3")
    parser.add_argument("--records", type=int, default=100_000, help="visitors or posts; default 100,000")
    parser.add_argument("--users", type=int, default=50, help="actions in flight; default 50")
    parser.add_argument("--seconds", type=float, default=15, help="default 15")
    parser.add_argument("--quick", action="store_true", help="200 records for half a second, to see that it works")
    parser.add_argument("--json", type=Path, metavar="FILE")
    disks.add_options(parser)
    if parser.parse_args(arguments).quick:
        parser.set_defaults(records=200, seconds=0.5)
    options = parser.parse_args(arguments)
    if not (1 <= options.users <= options.records and options.nodes >= 1 and options.seconds > 0):
        parser.error("--nodes, --users and --seconds must be positive, and --records at least --users")
    cluster = Cluster(options.nodes, options=["--memory", str(options.memory)] if options.memory else [])
    try:
        with disks.running(cluster, evict=options.evict, delay_ms=options.read_delay) as disk:
            found = asyncio.run(measure(cluster, disk, options))
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    print(table(["action", "per second", "p50 ms", "p99"], found["actions"]), end="\n\n")
    print(table(list(found["totals"]), [list(found["totals"].values())]))
    save(options.json, "capacity", arguments, **found)
    return 0
