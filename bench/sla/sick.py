"""The part "sick" of ``python -m bench sla``: is a sick node worse than a dead one?

Each condition gets a new cluster of three nodes. The Python client and a gateway are under load at the same time, from
before the fault. Requests count from ten seconds after it. Those to the gateway are not retried.
"""

import random
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import trio

from bench import load
from bench.conditions import faults
from bench.output import table
from bench.sla.load import LIMIT_MS, WARMUP_S, GatewayLoad, failures, fill, get_or_put
from dynafast import AsyncClient, lww
from dynafast.testing import Cluster, LoadResult, Node, run_load_async

HEALTHY, DEAD, STARVED, LOSSY, FULL, OVERLOADED = "healthy", "dead", "starved", "lossy", "disk-full", "overloaded"
CONDITIONS = (HEALTHY, DEAD, STARVED, LOSSY, FULL, OVERLOADED)
SICK = (STARVED, LOSSY, FULL)
GATEWAY_SHARE = 0.2  # of the client's rate. The gateway shares the machine's cores with three nodes and the client
LOSS_PERCENT = 20
LOSSY_GROUP = 7411  # any group that no other process of the benchmark is in
P99_FACTOR, P99_SLACK_MS = 2, 20  # by which a sick node's p99 may exceed a dead one's
HEDGED_MAX = {HEALTHY: 0.02, OVERLOADED: 0.1}
LEGEND = (
    "In the next table, one of three nodes has a fault, and requests count from ten seconds after it. A starved node "
    "runs for 30 ms of every 400, and a lossy one loses a fifth of the packets that it sends. In an overloaded "
    "cluster, another client keeps 1,024 writes in flight. The gateway gets a fifth of the Python client's rate at the "
    "same time, without retries. The last column has the extra requests that the client sent because a node was slow."
)

Row = Mapping[str, Any]


class Plan(NamedTuple):
    """The client's requests per second, for how long they count, and from when after the fault."""

    rate: int
    seconds: float = 20.0
    grace_s: float = 10.0


def measure(conditions: Sequence[str], plan: Plan) -> list[Row]:
    """Return a row for each condition and client. Raises `LoadError` if this machine cannot inject a fault."""
    if {LOSSY, FULL}.intersection(conditions):
        faults.isolate()
    rows = []
    for condition in conditions:
        with _cluster(condition) as cluster, closing(GatewayLoad(cluster.dynamodb().address)) as gateway:
            rows += trio.run(_load, cluster, gateway, condition, plan)
    return rows


@contextmanager
def _cluster(condition: str) -> Iterator[Cluster]:
    """Run three nodes, the last of which is prepared for its fault."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if condition == FULL:
            stack.enter_context(faults.small_disk(directory / "n3" / "data"))
        cluster = stack.enter_context(Cluster(3, folder=directory))
        if condition == LOSSY:
            node = cluster.nodes[-1]
            node.stop()
            node.command = ("setpriv", f"--regid={LOSSY_GROUP}", "--keep-groups", *node.command)
            node.start()
            cluster.wait_until_up()
        yield cluster


@contextmanager
def _dead(node: Node) -> Iterator[None]:
    node.kill()
    yield


@contextmanager
def _lossy(_node: Node) -> Iterator[None]:
    with faults.sent_by(LOSSY_GROUP) as match, faults.dropped(match, percent=LOSS_PERCENT):
        yield


_FAULTS: Mapping[str, Callable[[Node], AbstractContextManager[object]]] = {
    HEALTHY: nullcontext,
    DEAD: _dead,
    STARVED: lambda node: faults.starved([node.pid] if node.pid else []),
    LOSSY: _lossy,
    FULL: lambda node: faults.filled(node.folder / "data"),
    OVERLOADED: nullcontext,
}


def _saturate(cluster: Cluster, seconds: float) -> None:
    """Keep 1,024 other writes in flight, from another process."""
    writes = load.Workload(reads=0, updates=0, inserts=100)
    load.run(load.native(cluster.addresses), writes, connections=64, depth=16, seconds=seconds, warmup=0)


async def _load(cluster: Cluster, gateway: GatewayLoad, condition: str, plan: Plan) -> list[Row]:
    rng = random.Random(1)
    results: dict[str, LoadResult] = {}
    grace_s = min(plan.grace_s, WARMUP_S) if condition in (HEALTHY, OVERLOADED) else plan.grace_s

    async def timed(name: str, send: Callable[[int], Awaitable[None]], rate: float) -> None:
        results[name] = await run_load_async(send, rate=rate, seconds=plan.seconds, warmup=WARMUP_S + grace_s)

    async with AsyncClient(cluster.addresses, resolver=lww) as client:
        await fill(client, rng)
        hedging = client._core.hedging
        with ExitStack() as fault:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(timed, "Python", partial(get_or_put, client, rng), plan.rate)
                nursery.start_soon(timed, "gateway", partial(gateway.get_or_put, rng), plan.rate * GATEWAY_SHARE)
                await trio.sleep(WARMUP_S)
                fault.enter_context(_FAULTS[condition](cluster.nodes[-1]))
                if condition == OVERLOADED:
                    nursery.start_soon(trio.to_thread.run_sync, _saturate, cluster, grace_s + plan.seconds)
                await trio.sleep(grace_s)
                requests, hedges = hedging.requests, hedging.hedges
        hedged = (hedging.hedges - hedges) / max(hedging.requests - requests, 1)
    return [_row(condition, "Python", results["Python"], hedged), _row(condition, "gateway", results["gateway"], None)]


def _row(condition: str, client: str, result: LoadResult, hedged: float | None) -> Row:
    latency = result.latency.json() | {"count": result.requests}
    return {"condition": condition, "client": client, "hedged": hedged, **failures(result), **latency}


def _dead_p99(rows: Sequence[Row], row: Row) -> float | None:
    """Return the p99 that a sick node's row is compared with."""
    dead = (one["p99_ms"] for one in rows if one["condition"] == DEAD and one["client"] == row["client"])
    return next(dead, None) if row["condition"] in SICK else None


def as_table(rows: Sequence[Row]) -> str:
    """Return the results as Markdown."""
    head = ["client", "condition", "requests", "failed", "p50 ms", "p99", "p99.9", "p99 / dead", "hedged"]
    lines = []
    for row in sorted(rows, key=lambda row: row["client"]):
        dead_ms = _dead_p99(rows, row)
        cells = [row[name] for name in ("client", "condition", "count", "failed", "p50_ms", "p99_ms", "p99.9_ms")]
        cells.append("" if dead_ms is None else f"{row['p99_ms'] / dead_ms:.1f}")
        cells.append("" if row["hedged"] is None else f"{100 * row['hedged']:.1f} %")
        lines.append(cells)
    return table(head, lines)


def missed_targets(rows: Sequence[Row]) -> Iterator[str]:
    """Yield a line for each target that was missed. An overloaded cluster has a target only for hedging."""
    for row in rows:
        name, dead_ms = f"{row['client']}, {row['condition']}", _dead_p99(rows, row)
        hedged, hedged_max = row["hedged"], HEDGED_MAX.get(row["condition"])
        if hedged is not None and hedged_max is not None and hedged >= hedged_max:
            yield f"{name}: {hedged:.1%} of the requests were hedged; the target is under {hedged_max:.0%}"
        if row["condition"] == OVERLOADED:
            continue
        if row["failed"]:
            yield f"{name}: {row['failed']:,} failed, the first with {row['failures'][0]}"
        if row["p99.9_ms"] >= LIMIT_MS:
            yield f"{name}: p99.9 is {row['p99.9_ms']:.0f} ms; the target is under {LIMIT_MS:.0f} ms"
        if dead_ms is not None and row["p99_ms"] > (most_ms := max(P99_FACTOR * dead_ms, dead_ms + P99_SLACK_MS)):
            yield f"{name}: p99 is {row['p99_ms']:.0f} ms; the target is at most {most_ms:.0f} ms"
