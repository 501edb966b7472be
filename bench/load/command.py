"""``python -m bench load``: runs one load, or measures latency against load, on a new cluster or a running one.

With --at it overwrites the keys from key-000000000000 on, and leaves them there. Beside real data, use dynafast bench.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from bench import load
from bench.conditions import disks
from bench.load import YCSB, Result, Target, Workload, fill, native, owners, resp
from bench.load.crews import crews
from bench.load.show import plots, tables
from bench.output import progress, save
from dynafast.config import DURABILITIES
from dynafast.errors import ConfigError, DynafastError
from dynafast.load.workload import DISTRIBUTIONS
from dynafast.protocol.address import split_addresses
from dynafast.testing import Cluster

FRACTIONS = (0.1, 0.25, 0.5, 0.65, 0.8, 0.9, 0.95)  # the loads of --curve, as parts of the saturation rate
QUICK_FRACTIONS = (0.25, 0.5, 0.8)


def parser() -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench load", description=__doc__)
    where = parser.add_argument_group("the cluster: a new one, unless --at names a running one")
    where.add_argument("--at", metavar="HOST:PORT", action="append", help="a node of a test cluster; repeatable")
    where.add_argument("--protocol", choices=("native", "resp"), default="native", help="resp: that of redis clients")
    where.add_argument("--pid", type=int, action="append", default=[], help="with --at: process to measure; repeatable")
    where.add_argument("--nodes", type=int, default=3, help="number of nodes; default 3")
    where.add_argument("--workers", type=int, default=0, help="run each node as a machine with this many workers")
    where.add_argument("--replicas", type=int, help="N; default 3, or the number of nodes if that is smaller")
    where.add_argument("--durability", choices=DURABILITIES, default="group")
    where.add_argument("--partitions", type=int, default=1024, help="Q; default 1024")
    disks.add_options(parser)
    what = parser.add_argument_group("the requests")
    what.add_argument("--workload", choices=sorted(YCSB), help="a workload of YCSB: kinds of requests, keys and sizes")
    what.add_argument("--reads", type=float, metavar="PERCENT", help="share of gets, the others are puts; default 50")
    what.add_argument("--keys", choices=DISTRIBUTIONS)
    what.add_argument("--theta", type=float, help="skew of ycsb, zipfian and latest keys; default 0.99")
    what.add_argument("--size", metavar="BYTES|MIN-MAX", help="size of values; default 100")
    what.add_argument("--records", type=int, help="number of records; default 100,000")
    what.add_argument("--no-fill", action="store_true", help="with --at: use the records of an earlier run")
    for name in ("r", "w", "dw"):
        what.add_argument(f"--{name}", type=int, help="option of each request; default: that of the cluster")
    what.add_argument("--route", choices=("any", "owner"), default="any", help="owner: ask a node that serves the key")
    how = parser.add_argument_group("the load")
    how.add_argument("--connections", type=int, default=50)
    how.add_argument("--depth", type=int, default=1, help="requests under way on each connection")
    how.add_argument("--processes", type=int, default=1, help="processes of the load generator")
    how.add_argument("--rate", type=float, help="open loop with this many requests per second; default: closed loop")
    how.add_argument("--curve", action="store_true", help="measure open loops at several parts of the saturation rate")
    how.add_argument("--seconds", type=float, help="length of each load; default 10")
    how.add_argument("--warmup", type=float, help="seconds before that, which do not count; default 1")
    how.add_argument("--seed", type=int, default=0)
    parser.add_argument("--quick", action="store_true", help="a short load on few records, to see that it works")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--plot", type=Path, metavar="FOLDER", help="where to write SVG plots")
    return parser


def workload_of(options: argparse.Namespace) -> Workload:
    """Return the workload that the options name."""
    workload = YCSB[options.workload] if options.workload else Workload()
    if options.reads is not None:
        workload = replace(workload, reads=options.reads, updates=100 - options.reads, inserts=0, changes=0)
    workload = replace(
        workload,
        keys=options.keys or workload.keys,
        theta=workload.theta if options.theta is None else options.theta,
        records=options.records or (2_000 if options.quick else workload.records),
    )
    return workload.sized(options.size) if options.size else workload


@dataclass(frozen=True, slots=True)
class Served:
    """The target of the load, the ids of the processes that serve it, and the disks of a new cluster."""

    target: Target
    pids: list[int]
    disk: disks.Disks | None = None


@contextmanager
def serving(options: argparse.Namespace, workload: Workload) -> Iterator[Served]:
    """Return the cluster that the options name, or start a new one for the length of a ``with`` statement."""
    quorums = {name: getattr(options, name) for name in ("r", "w", "dw") if getattr(options, name)}

    def target(addresses: Sequence[str]) -> Target:
        if options.protocol == "resp":
            return resp(addresses)
        table = owners(addresses, workload) if options.route == "owner" else b""
        return native(addresses, owners=table, **quorums)

    if (options.at or options.workers) and (options.memory or options.evict or options.read_delay):
        raise ConfigError("--memory, --evict and --read-delay need a new cluster of nodes: omit --at and --workers")
    if options.at:
        yield Served(target([address for text in options.at for address in split_addresses(text)]), options.pid)
        return
    replicas = options.replicas or min(options.nodes, 3)
    front = ["--resp", "127.0.0.1:0"] if options.protocol == "resp" else []
    if options.workers:
        founding = ["--replicas", str(replicas), "--partitions", str(options.partitions)]
        common = ["--durability", options.durability, *front]
        with crews(options.nodes, workers=options.workers, founding=founding, options=common) as found:
            yield Served(target(found.resp or found.addresses), list(found.pids))
        return
    cluster = Cluster(
        options.nodes,
        replicas=replicas,
        durability=options.durability,
        partitions=options.partitions,
        options=[*front, "--memory", str(options.memory)] if options.memory else front,
    )
    with disks.running(cluster, evict=options.evict, delay_ms=options.read_delay) as disk:
        addresses = [node.resp for node in cluster.nodes if node.resp] or cluster.addresses
        yield Served(target(addresses), [node.pid for node in cluster.nodes if node.pid], disk)


def measure(options: argparse.Namespace, served: Served, workload: Workload, rate: float | None, what: str) -> Result:
    """Run one load as the options say: an open loop if there is a *rate*, else a closed loop."""
    seconds = options.seconds or (1.0 if options.quick else 10.0)
    with progress(what, seconds) as on_tick, served.disk.cold() if served.disk else nullcontext():
        return load.run(
            served.target,
            workload,
            connections=options.connections,
            depth=options.depth,
            processes=options.processes,
            seconds=seconds,
            warmup=(0.2 if options.quick else 1.0) if options.warmup is None else options.warmup,
            paces=[(seconds, rate)] if rate else [],
            pids=served.pids,
            seed=options.seed,
            on_tick=on_tick,
        )


def _run(arguments: list[str]) -> int:
    """Run the loads, print the results and write them. Return 1 if an answer was wrong or a request failed, else 0."""
    options = parser().parse_args(arguments)
    workload = workload_of(options)
    found: list[tuple[str, Result]] = []
    with serving(options, workload) as served:
        if not options.no_fill:
            with progress(f"writing {workload.records:,} records", requests=workload.records) as on_tick:
                fill(served.target, workload, processes=options.processes, on_tick=on_tick)
        if options.curve:
            found = list(_curve(options, served, workload))
        else:
            name = f"{options.rate:,.0f}/s" if options.rate else f"{options.connections} x {options.depth}"
            found.append((name, measure(options, served, workload, options.rate, name)))
    loads = [{"load": name, **result.json()} for name, result in found]
    print(tables(loads))
    save(options.json, "load", arguments, workload=_fields(workload), loads=loads)
    if options.plot:
        plots(options.plot, "load", loads)
    errors = {name: result.errors for name, result in found if result.failed}
    if errors:
        print(f"requests failed: {errors}", file=sys.stderr)
    return 1 if errors else 0


def _curve(options: argparse.Namespace, served: Served, workload: Workload) -> Iterator[tuple[str, Result]]:
    full = measure(options, served, workload, None, "closed loop")
    yield "closed loop", full
    for fraction in QUICK_FRACTIONS if options.quick else FRACTIONS:
        name = f"{100 * fraction:.0f} %"
        yield name, measure(options, served, workload, max(1.0, full.rate * fraction), name)


def _fields(workload: Workload) -> dict[str, Any]:
    return {name: getattr(workload, name) for name in Workload.__dataclass_fields__}


def run(arguments: list[str]) -> int:
    """Run the command. An error of the cluster or the load is printed as one line."""
    try:
        return _run(arguments)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
