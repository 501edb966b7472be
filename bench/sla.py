"""``python -m bench sla``: the paper's promise (section 2.2), 99.9 % of requests in 300 ms, while nodes come and go.

Five nodes get 500 requests per second from dynafast's own client. Each request is timed from the moment at which it was
due. Meanwhile a node is killed and started again, and a sixth node joins. A request has failed if the client gives up.

Then one of three nodes is dead, starved of CPU, losing packets or out of disk space, and last all are overloaded.
The parts "lossy" and "disk-full" need root, iproute2 and nftables.
"""

import argparse
import random
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import trio

from bench import sla_sick
from bench.load import LoadError
from bench.output import save
from bench.sla_load import LIMIT_MS, WARMUP_S, Outcome, at_rate, fill, get_or_put
from dynafast import AsyncClient, lww
from dynafast.testing import Cluster

NODES = 5
RATE = 500
CHANGES = "changes"
PARTS = (CHANGES, *sla_sick.CONDITIONS)


def measure(seconds: float = 60.0, *, rate: int = RATE, seed: int = 1) -> Outcome:
    """Start a cluster, run the load with the three changes, and return the results of the requests."""
    with Cluster(NODES) as cluster:
        return trio.run(_load, cluster, seconds, rate, random.Random(seed))


async def _load(cluster: Cluster, seconds: float, rate: int, rng: random.Random) -> Outcome:
    outcome = Outcome()
    async with AsyncClient(cluster.addresses, resolver=lww) as client:
        await fill(client, rng)
        send = partial(get_or_put, client, rng)
        await at_rate(send, rate, Outcome(), seconds=WARMUP_S)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_changes, cluster, seconds, outcome)
            await at_rate(send, rate, outcome, seconds=seconds)
    return outcome


async def _changes(cluster: Cluster, seconds: float, outcome: Outcome) -> None:
    """Kill a node after a sixth of the time, start it again after a third, and let another node join after half."""
    start = trio.current_time()

    async def step(fraction: float, what: str, change: Callable[[], object]) -> None:
        await trio.sleep_until(start + seconds * fraction)
        outcome.events.append((trio.current_time() - start, what))
        await trio.to_thread.run_sync(change)

    victim = cluster.nodes[1]
    await step(1 / 6, f"{victim.name} killed", victim.kill)
    await step(1 / 3, f"{victim.name} started", victim.start)
    await step(1 / 2, "a node joins", cluster.add_node)


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if all targets were met, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench sla", description=__doc__)
    parser.add_argument("--seconds", type=float, help="length of the first load; default 60. The others take a third")
    parser.add_argument("--rate", type=int, default=RATE, help=f"requests per second; default {RATE}")
    parser.add_argument("--quick", action="store_true", help="a load of 12 seconds")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--only", action="append", choices=PARTS, help="run only this part; repeatable")
    options = parser.parse_args(arguments)
    seconds, parts = options.seconds or (12.0 if options.quick else 60.0), options.only or PARTS
    found: dict[str, Any] = {}
    missed = []
    if CHANGES in parts:
        outcome = measure(seconds, rate=options.rate)
        print(outcome, flush=True)
        found.update(
            failures=outcome.failures, events=outcome.events, latency=outcome.latency.json(), text=str(outcome)
        )
        if not outcome.kept:
            missed.append(f"the promise of {LIMIT_MS:.0f} ms was broken")
    if conditions := [part for part in parts if part != CHANGES]:
        try:
            found["sick"] = sla_sick.measure(conditions, sla_sick.Plan(options.rate, seconds / 3))
        except LoadError as error:
            missed.append(f"sick nodes were not measured: {error}. --only chooses the parts")
        else:
            print(f"\n{sla_sick.as_table(found['sick'])}")
            missed += sla_sick.missed_targets(found["sick"])
    save(options.json, "sla", arguments, kept=not missed, limit_ms=LIMIT_MS, **found)
    for line in missed:
        print(line, file=sys.stderr)
    return 1 if missed else 0
