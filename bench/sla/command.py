"""``python -m bench sla``: the paper's promise (section 2.2), 99.9 % of requests in 300 ms, while machines fail.

The part "matrix" is the default, and takes about three minutes. It runs every kind of call, through Python, the Redis
ports, HTTP and the gateway, beside each fault of one machine, three times in a row. The keys have that machine as
their home. It shows the longest call of each pair, and ``python -m bench report`` draws them as one picture.

In the part "changes", five nodes get 500 requests per second from dynafast's own client. Each request is timed from the
moment at which it was due. Meanwhile a node is killed and started again, and a sixth node joins.

In the part "sick", one of three nodes is dead, starved of CPU, losing packets or out of disk space, and last all are
overloaded. Each of these conditions is a part too. "lossy" and "disk-full" need root, iproute2 and nftables.

The part "goodput" offers up to three times the capacity to dynafast and to etcd, which must be installed, and counts
the requests that succeed within their timeout.
"""

import argparse
import random
import sys
from functools import partial
from pathlib import Path
from typing import Any

import trio

from bench.load import LoadError
from bench.output import save
from bench.sla import cells, goodput, matrix, results, sick
from bench.sla.load import LIMIT_MS, WARMUP_S, fill, get_or_put
from dynafast import AsyncClient, lww
from dynafast.load.sla import Sla
from dynafast.testing import Cluster, LoadResult, run_load_async

NODES = 5
RATE = 500
PROMISE = Sla(99.9, LIMIT_MS)
MATRIX, CHANGES, GOODPUT, SICK = "matrix", "changes", "goodput", "sick"
PARTS = (MATRIX, CHANGES, GOODPUT, SICK, *sick.CONDITIONS)


def measure(seconds: float = 60.0, *, rate: int = RATE, seed: int = 1) -> LoadResult:
    """Start a cluster, run the load with the three changes, and return the results of the requests."""
    with Cluster(NODES) as cluster:
        return trio.run(_load, cluster, seconds, rate, random.Random(seed))


async def _load(cluster: Cluster, seconds: float, rate: int, rng: random.Random) -> LoadResult:
    victim = cluster.nodes[1]
    events = {seconds / 6: victim.kill, seconds / 3: victim.start, seconds / 2: cluster.add_node}
    async with AsyncClient(cluster.addresses, resolver=lww) as client:
        await fill(client, rng)
        send = partial(get_or_put, client, rng)
        return await run_load_async(send, rate=rate, seconds=seconds, events=events, warmup=WARMUP_S)


def is_kept(result: LoadResult) -> bool:
    """Whether the promise was kept, and no request failed at all."""
    return not result.failed and not result.problems and PROMISE.judge(result.latency, result.failed).met


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if all targets were met, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench sla", description=__doc__)
    lengths = "length of the load of changes; default 60. Those of goodput take a twelfth, and those of sick a third"
    parser.add_argument("--seconds", type=float, help=lengths)
    parser.add_argument("--rate", type=int, default=RATE, help=f"requests per second; default {RATE}")
    parser.add_argument("--quick", action="store_true", help="each fault once, for a second; a load of 12 seconds")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--only", action="append", choices=PARTS, help="run this part instead; repeatable")
    parser.add_argument("--nodes", type=int, default=3, help="for the matrix; at least 3, the default")
    parser.add_argument("--fault", action="append", choices=matrix.FAULTS, help="for the matrix; default: all")
    parser.add_argument("--system", action="append", choices=goodput.SYSTEMS, help="for goodput; default: both")
    options = parser.parse_args(arguments)
    seconds = options.seconds or (12.0 if options.quick else 60.0)
    parts = options.only or [MATRIX]
    if options.nodes < 3:
        parser.error("--nodes must be at least 3, so that the cluster can spare one")
    found: dict[str, Any] = {}
    missed = []
    if MATRIX in parts:
        plan = matrix.QUICK if options.quick else matrix.Plan()
        found["matrix"] = matrix.measure(options.nodes, list(dict.fromkeys(options.fault or matrix.FAULTS)), plan)
        print(f"{cells.as_table(found['matrix'])}\n\n{cells.summary(found['matrix'])}", flush=True)
        missed += cells.missed_targets(found["matrix"])
    if CHANGES in parts:
        result = measure(seconds, rate=options.rate)
        text = f"{result}\n\n{PROMISE.judge(result.latency, result.failed).text}"
        print(text, flush=True)
        found.update(results.summarize(result), rate=options.rate, text=text)
        if not is_kept(result):
            missed.append(f"the promise of {LIMIT_MS:.0f} ms was broken")
    if GOODPUT in parts:
        try:
            found["goodput"] = goodput.measure(options.system or list(goodput.SYSTEMS), goodput.Plan(seconds / 12))
        except LoadError as error:
            missed.append(f"the goodput was not measured: {error}")
        else:
            print(f"\n{goodput.text(found['goodput'])}", flush=True)
            missed += goodput.missed_targets(found["goodput"])
    if conditions := [part for part in sick.CONDITIONS if part in parts or SICK in parts]:
        try:
            found["sick"] = sick.measure(conditions, sick.Plan(options.rate, seconds / 3))
        except LoadError as error:
            missed.append(f"sick nodes were not measured: {error}. --only chooses the parts")
        else:
            print(f"\n{sick.as_table(found['sick'])}")
            missed += sick.missed_targets(found["sick"])
    save(options.json, "sla", arguments, kept=not missed, limit_ms=LIMIT_MS, **found)
    for line in missed:
        print(line, file=sys.stderr)
    return 1 if missed else 0
