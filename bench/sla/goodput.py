"""The part "goodput" of ``python -m bench sla``: how much is served in time when too much is offered?

Three nodes of dynafast, and then of etcd, get half gets and half overwrites over many connections. A closed loop
measures the capacity, and an open loop then offers multiples of it. Each load gets a new cluster, so that it inherits
no backlog. Every request tells the server its timeout, and none is retried. It counts as goodput if it succeeds within
that timeout from when it was due. The generator has a slot for every request, so it never protects the servers.
"""

import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from math import ceil
from pathlib import Path
from typing import Any, NamedTuple

from bench import load
from bench.load import LoadError, Target, Workload
from bench.output import table
from bench.peers.servers import etcd_nodes
from dynafast.config import ClusterConfig
from dynafast.load.result import successes
from dynafast.testing import Cluster

OURS, ETCD = "dynafast", "etcd"
NODES = 3
CONNECTIONS = 96
CLOSED_DEPTH = 4  # requests in flight on each connection while the capacity is measured
TIMEOUT_MS = 1000
OPEN_FOR_S = 3600.0  # the generator would close a connection with an older request, and so fail the others on it
FACTORS = (0.5, 1.0, 1.5, 2.0, 3.0)
SHARE_MIN = 0.8  # of the capacity: the least goodput of dynafast at or above it
PLOT = "sla-goodput.svg"
PLOT_TITLE = "Goodput against offered load"

Found = Mapping[str, Any]  # the result of `measure`


class Plan(NamedTuple):
    """For how long each load counts, after a warm-up of half that; the multiples of the capacity; the keys."""

    seconds: float = 5.0
    factors: Sequence[float] = FACTORS
    records: int = 10_000


@contextmanager
def _dynafast(workload: Workload) -> Iterator[Target]:
    """Run a cluster with default settings. Each request goes to its key's home, as with the client library."""
    with Cluster(NODES, partitions=ClusterConfig().partitions) as cluster:
        load.fill(load.native(cluster.addresses), workload)
        yield load.native(cluster.addresses, owners=load.owners(cluster.addresses, workload), timeout=TIMEOUT_MS)


@contextmanager
def _etcd(workload: Workload) -> Iterator[Target]:
    """Run a cluster with default settings. Each request goes to the leader, and has a gRPC deadline."""
    with etcd_nodes(NODES) as running:
        leader = running.target(workload)
        load.fill(leader, workload)
        target = load.etcd([f"{host}:{port}" for host, port in leader.nodes], timeout_ms=TIMEOUT_MS)
        yield replace(target, owners=bytes(2 * workload.records))  # with owners, requests take the connections in turn


SYSTEMS: Mapping[str, Callable[[Workload], AbstractContextManager[Target]]] = {OURS: _dynafast, ETCD: _etcd}


def measure(systems: Sequence[str], plan: Plan) -> Found:
    """Return the capacity of each system, and a point for each offered load. Raises `LoadError`."""
    if ETCD in systems and shutil.which("etcd") is None:
        raise LoadError("etcd is not installed: see bench/peers/README.md, or pass --system dynafast")
    workload = Workload(records=plan.records, keys="uniform", reads=50, updates=50, size_min=1000, size_max=1000)
    curves = {}
    for name in systems:
        with SYSTEMS[name](workload) as target:
            capacity = _capacity(target, workload, plan.seconds)
        points = []
        for factor in plan.factors:
            with SYSTEMS[name](workload) as target:
                points.append({"factor": factor, **offer(target, workload, factor * capacity, plan.seconds)})
        curves[name] = {"capacity": capacity, "points": points}
    return {"seconds": plan.seconds, "records": plan.records, "systems": curves}


def _capacity(target: Target, workload: Workload, seconds: float) -> float:
    result = load.run(target, workload, connections=CONNECTIONS, depth=CLOSED_DEPTH, seconds=seconds)
    if result.wrong or not result.rate:
        raise LoadError(f"the capacity could not be measured: {result.errors_text or 'no request has ended'}")
    return result.rate


def offer(target: Target, workload: Workload, rate: float, seconds: float) -> dict[str, Any]:
    """Run an open loop, and return what became of the requests that were due after its warm-up, per second."""
    warmup = seconds / 2
    result = load.run(
        target,
        workload,
        connections=CONNECTIONS,
        depth=ceil(rate * (warmup + seconds) / CONNECTIONS) + 1,
        paces=[(seconds, rate)],
        warmup=warmup,
        timeout=OPEN_FOR_S,
        drain=TIMEOUT_MS / 1000,
    )
    if result.wrong:
        raise LoadError(f"{result.wrong:,} responses had a wrong value")
    succeeded = successes(result.latency)
    in_time = len(succeeded) - succeeded.slower_than(TIMEOUT_MS)
    return {
        "offered": rate,
        "goodput": in_time / seconds,
        "missed": (result.done + result.failed + result.unsent - in_time) / seconds,
        "p50_ms": succeeded.ms(50) if succeeded else None,
        "errors": result.errors,
        "unsent": result.unsent,
        "client_cores": result.client_cores,
    }


def text(found: Found) -> str:
    """Return the results as Markdown."""
    legend = (
        f"Next, {NODES} nodes get half gets and half overwrites of 1 kB, on {found['records']:,} keys and over "
        f"{CONNECTIONS} connections. The capacity is the rate with {CONNECTIONS * CLOSED_DEPTH} requests in flight, "
        f"and larger batches can exceed it. An open loop then offers multiples of it for {found['seconds']:g} s each, "
        f"without retries. Goodput counts the successes within the timeout of {TIMEOUT_MS / 1000:g} s, and the median "
        "includes late ones. The load generator shares the cores with the servers."
    )
    if ETCD in found["systems"]:
        legend += " Both stores sync every write. etcd is linearizable, and ordinary keys are not."
    head = ["store", "capacity/s", "offered/s", "goodput/s", "% of capacity", "p50 ms", "generator's cores"]
    rows = []
    for name, curve in found["systems"].items():
        for point in curve["points"]:
            rates = [round(rate) for rate in (curve["capacity"], point["offered"], point["goodput"])]
            share = round(100 * point["goodput"] / curve["capacity"])
            rows.append([name, *rates, share, point["p50_ms"], point["client_cores"]])
    return f"{legend}\n\n{table(head, rows)}"


def missed_targets(found: Found) -> Iterator[str]:
    """Yield a line for each target that dynafast has missed."""
    curve = found["systems"].get(OURS, {"points": ()})
    for point in curve["points"]:
        name, share = f"{point['factor']:g} times the capacity", point["goodput"] / curve["capacity"]
        if point["factor"] < 1 and point["missed"]:
            yield f"{name}: {point['missed']:,.1f} requests a second failed or were late; the target is none"
        if point["factor"] >= 1 and share < SHARE_MIN:
            yield f"{name}: the goodput is {share:.0%} of the capacity; the target is at least {SHARE_MIN:.0%}"


def draw(directory: Path, found: Found) -> None:
    """Plot each store against its own capacity, so that the shapes of the curves can be compared."""
    from bench import plot  # matplotlib is slow to import

    lines = {
        f"{name}, capacity {curve['capacity']:,.0f}/s": [
            (point["factor"], 100 * point["goodput"] / curve["capacity"]) for point in curve["points"]
        ]
        for name, curve in found["systems"].items()
    }
    x, y = "offered load, in multiples of the store's capacity", "served in time, in % of its capacity"
    plot.curves(directory / PLOT, lines, x=x, y=y, title=PLOT_TITLE, log_y=False)
