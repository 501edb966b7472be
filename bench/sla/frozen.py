"""The part "frozen" of ``python -m bench sla``: does a request wait for a machine that hangs?

Of three nodes, one is frozen (SIGSTOP) for a tenth of the load, and later another one for three tenths. In a full run
that is 2 and 6 seconds, so the peers suspect at least the second node. Every request counts, including those that were
in flight when a node froze. One Python client makes three kinds of call, and a gateway is under load at the same time.
"""

import random
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial
from typing import Any

import trio

from bench.output import table
from bench.sla.load import KEYS, LIMIT_MS, WARMUP_S, GatewayLoad, failures, fill, get_or_put
from bench.sla.sick import GATEWAY_SHARE
from dynafast import AsyncClient, lww
from dynafast.testing import Cluster, LoadResult, run_load_async

PLAIN, UPDATE, ATOMIC, GATEWAY = "get and overwrite", "update", "atomic increment", "gateway"
SHARES = {PLAIN: 1.0, UPDATE: 0.2, ATOMIC: 0.2, GATEWAY: GATEWAY_SHARE}  # of the rate
LIMITS_MS = {PLAIN: 150.0, UPDATE: LIMIT_MS, ATOMIC: LIMIT_MS, GATEWAY: LIMIT_MS}  # for the p99.9
FREEZES = ((0.1, 0.1), (0.5, 0.3))  # the start and the length of each, as shares of the load

Found = Mapping[str, Any]  # the result of `measure`


def measure(rate: int, seconds: float) -> Found:
    """Start a cluster, run the loads, and return the lengths of the freezes and a row for each kind of call."""
    with Cluster(3) as cluster, closing(GatewayLoad(cluster.dynamodb().address)) as gateway:
        results = trio.run(_load, cluster, gateway, rate, seconds)
    rows = [_row(calls, rate * share, results[calls]) for calls, share in SHARES.items()]
    return {"seconds": seconds, "freezes_s": [length * seconds for _, length in FREEZES], "rows": rows}


async def _load(cluster: Cluster, gateway: GatewayLoad, rate: int, seconds: float) -> dict[str, LoadResult]:
    rng = random.Random(1)
    results: dict[str, LoadResult] = {}
    freezes: dict[float, Callable[[], object]] = {}
    for node, (start, length) in zip(cluster.nodes, FREEZES, strict=False):
        freezes |= {start * seconds: node.pause, (start + length) * seconds: node.resume}

    async def timed(calls: str, send: Callable[[int], Awaitable[object]]) -> None:
        events = freezes if calls == PLAIN else None
        results[calls] = await run_load_async(
            send, rate=rate * SHARES[calls], seconds=seconds, warmup=WARMUP_S, events=events
        )

    async with AsyncClient(cluster.addresses, resolver=lww) as client:
        await fill(client, rng)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(timed, PLAIN, partial(get_or_put, client, rng))
            nursery.start_soon(timed, UPDATE, lambda number: client.update(f"cart-{number % KEYS}", _with_item))
            nursery.start_soon(timed, ATOMIC, lambda number: client.atomic.increment(f"visits-{number % KEYS}"))
            nursery.start_soon(timed, GATEWAY, partial(gateway.get_or_put, rng))
    return results


def _with_item(cart: bytes | None) -> bytes:
    return (cart or b"") + b"milk;"


def _row(calls: str, rate: float, result: LoadResult) -> dict[str, Any]:
    latency = result.latency.json() | {"count": result.requests}
    return {"calls": calls, "rate": rate, "problems": result.problems, **failures(result), **latency}


def text(found: Found) -> str:
    """Return the results as Markdown."""
    first_s, second_s = found["freezes_s"]
    legend = (
        f"In the next table, one of three nodes freezes for {first_s:g} s, and later another for {second_s:g} s. "
        f"All four loads run together for {found['seconds']:g} s, and every request counts."
    )
    fields = ("calls", "count", "failed", "p50_ms", "p99_ms", "p99.9_ms", "max_ms")
    rows = [[*(row[name] for name in fields), LIMITS_MS[row["calls"]]] for row in found["rows"]]
    return f"{legend}\n\n{table(['calls', 'requests', 'failed', 'p50 ms', 'p99', 'p99.9', 'max', 'target'], rows)}"


def missed_targets(rows: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield a line for each target that was missed."""
    for row in rows:
        name, limit_ms = f"{row['calls']}, frozen node", LIMITS_MS[row["calls"]]
        yield from (f"{name}: {problem.removesuffix('.')}" for problem in row["problems"])
        if row["failed"]:
            yield f"{name}: {row['failed']:,} failed, the first with {row['failures'][0]}"
        if row["p99.9_ms"] > limit_ms:
            yield f"{name}: p99.9 is {row['p99.9_ms']:,.0f} ms; the target is at most {limit_ms:.0f} ms"
