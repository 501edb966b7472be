"""``python -m bench sla``: the paper's promise (section 2.2), 99.9 % of requests in 300 ms, while nodes come and go.

Five nodes get 500 requests per second from dynafast's own client. Each request is timed from the moment at which it was
due. Meanwhile a node is killed and started again, and a sixth node joins. A request has failed if the client gives up.
The results have the latency over time, which ``python -m bench report`` plots.

Then one of three nodes is dead, starved of CPU, losing packets or out of disk space, and last all are overloaded.
The parts "lossy" and "disk-full" need root, iproute2 and nftables.

The part "frozen" freezes nodes under load. The part "goodput" offers up to three times the capacity to dynafast and to
etcd, which must be installed, and counts the requests that succeed within their timeout.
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
from bench.sla import frozen, goodput, results, sick
from bench.sla.load import LIMIT_MS, WARMUP_S, fill, get_or_put
from dynafast import AsyncClient, lww
from dynafast.load.sla import Sla
from dynafast.testing import Cluster, LoadResult, run_load_async

NODES = 5
RATE = 500
PROMISE = Sla(99.9, LIMIT_MS)
CHANGES, FROZEN, GOODPUT = "changes", "frozen", "goodput"
PARTS = (CHANGES, FROZEN, GOODPUT, *sick.CONDITIONS)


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
    lengths = "length of the first load; default 60. Those of goodput take a twelfth, and the others a third"
    parser.add_argument("--seconds", type=float, help=lengths)
    parser.add_argument("--rate", type=int, default=RATE, help=f"requests per second; default {RATE}")
    parser.add_argument("--quick", action="store_true", help="a load of 12 seconds")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--only", action="append", choices=PARTS, help="run only this part; repeatable")
    parser.add_argument("--system", action="append", choices=goodput.SYSTEMS, help="for goodput; default: both")
    options = parser.parse_args(arguments)
    seconds, parts = options.seconds or (12.0 if options.quick else 60.0), options.only or PARTS
    found: dict[str, Any] = {}
    missed = []
    if CHANGES in parts:
        result = measure(seconds, rate=options.rate)
        text = f"{result}\n\n{PROMISE.judge(result.latency, result.failed).text}"
        print(text, flush=True)
        found.update(results.summarize(result), rate=options.rate, text=text)
        if not is_kept(result):
            missed.append(f"the promise of {LIMIT_MS:.0f} ms was broken")
    if FROZEN in parts:
        found["frozen"] = frozen.measure(options.rate, seconds / 3)
        print(f"\n{frozen.text(found['frozen'])}", flush=True)
        missed += frozen.missed_targets(found["frozen"]["rows"])
    if GOODPUT in parts:
        try:
            found["goodput"] = goodput.measure(options.system or list(goodput.SYSTEMS), goodput.Plan(seconds / 12))
        except LoadError as error:
            missed.append(f"the goodput was not measured: {error}")
        else:
            print(f"\n{goodput.text(found['goodput'])}", flush=True)
            missed += goodput.missed_targets(found["goodput"])
    if conditions := [part for part in parts if part in sick.CONDITIONS]:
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
