"""``python -m bench breadth``: the CPU time of each operation through each interface, on small and large inputs.

One node is compared with what a user would pick instead: Kvrocks with redis-py, dynalite or etcd. Kvrocks and etcd sync
each write, as the node does, and dynalite keeps its data in memory. A row has the CPU time of all server processes for
one operation. In the groups client, feed and listing, it includes the client's. The stores take turns, and a figure is
the median of its turns. The exit status is 1 if an operation fails, or if more than 20 cost over 3 times their peer's.
"""

import argparse
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

import redis

from bench.breadth import client, gateway, listing, redis_port, results, stores, web
from bench.breadth.measuring import Cost, Operations, measure
from bench.breadth.stores import Store
from bench.dynamodb import DYNALITE
from bench.output import save
from dynafast.errors import DynafastError

KEYS = 200_000
QUICK_KEYS = 2_000
FAILURES = (DynafastError, redis.RedisError, subprocess.CalledProcessError, OSError)


class Peer(NamedTuple):
    """Another store, and the programs that it needs."""

    name: str
    start: Callable[[ExitStack], Store]
    programs: tuple[str, ...]


KVROCKS = Peer("Kvrocks", stores.kvrocks, ("kvrocks",))
REDIS_PY = KVROCKS._replace(name="Kvrocks, redis-py")
REDIS_CLI = Peer("Kvrocks, redis-py, redis-cli", stores.kvrocks, ("kvrocks", "redis-cli"))


class Group(NamedTuple):
    """Operations that share their servers. *ours* starts a cluster of some size."""

    name: str
    operations: Operations
    peer: Peer
    ours: Callable[[ExitStack, int], Store] = stores.nodes
    counts_client: bool = False


def groups(keys: int) -> list[Group]:
    """Return all groups. The largest listings have so many *keys*."""
    dynalite = Peer("dynalite", stores.dynalite, ("node", str(DYNALITE / "cli.js")))
    return [
        Group("string", redis_port.strings(), KVROCKS),
        Group("collection", redis_port.collections(), KVROCKS),
        Group("batch", redis_port.batches(), KVROCKS),
        Group("limited", redis_port.of_tenants(), KVROCKS, stores.nodes_with_limits),
        Group("keyspace", listing.keyspace(keys), KVROCKS),
        Group("client", client.calls(), REDIS_PY, counts_client=True),
        Group("feed", client.feed(), REDIS_PY, stores.nodes_with_feed, counts_client=True),
        Group("listing", listing.scans_and_commands(keys), REDIS_CLI, counts_client=True),
        Group("dynamodb", gateway.requests(), dynalite, stores.gateway),
        Group("http", web.requests(), Peer("etcd", stores.etcd, ("etcd",)), stores.web),
    ]


def _selected(keys: int, pattern: re.Pattern[str]) -> Iterator[Group]:
    for group in groups(keys):
        operations = {name: one for name, one in group.operations.items() if pattern.search(f"{group.name}: {name}")}
        if operations:
            yield group._replace(operations=operations)


def _row(group: Group, operation: str, costs: dict[str, Cost]) -> dict[str, Any]:
    times = {name: cost.server_us + (cost.client_us if group.counts_client else 0) for name, cost in costs.items()}
    return {
        "group": group.name,
        "operation": operation,
        "peer": group.peer.name,
        "ours_us": times["ours"],
        "peer_us": times.get("peer"),
        "ratio": times["ours"] / times["peer"] if "peer" in times else None,
        "three_nodes_us": times.get("three_nodes"),
        "costs": {name: cost._asdict() for name, cost in costs.items()},
    }


def _measure_group(group: Group, options: argparse.Namespace) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the rows of a group, and a line for each operation that failed."""
    rows = []
    failures = []
    with ExitStack() as stack:
        running = {"ours": group.ours(stack, 1)}
        if not options.alone:
            running["peer"] = group.peer.start(stack)
        if options.three_nodes:
            running["three_nodes"] = group.ours(stack, 3)
        for name, set_up in group.operations.items():
            try:
                costs = measure(set_up, list(running.values()), turns=options.turns, turn_s=options.turn_ms / 1000)
            except FAILURES as error:
                output = getattr(error, "stderr", None) or b""
                failures.append(f"{group.name}: {name} failed: {error} {output.decode(errors='replace')}".strip())
            else:
                rows.append(_row(group, name, dict(zip(running, costs, strict=True))))
    return rows, failures


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench breadth", description=__doc__)
    parser.add_argument("--only", metavar="REGEX", default="", help="selects by 'GROUP: OPERATION', as 'Lua|^http'")
    parser.add_argument("--list", action="store_true", help="print the names of the operations, and measure nothing")
    parser.add_argument("--alone", action="store_true", help="leave out the peers")
    parser.add_argument("--three-nodes", action="store_true", help="also measure three nodes, which keep three copies")
    parser.add_argument("--keys", type=int, default=KEYS, help=f"of the largest listings; default {KEYS}")
    parser.add_argument("--turns", type=int, default=3, help="of each store for each operation; default 3")
    parser.add_argument("--turn-ms", type=float, default=50, help="the CPU time of a turn; default 50")
    parser.add_argument("--quick", action="store_true", help=f"one turn of 2 ms, and {QUICK_KEYS} keys")
    parser.add_argument("--json", type=Path, metavar="FILE")
    return parser


def run(arguments: Sequence[str]) -> int:
    """Run the command, and return its exit status."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if options.quick:
        vars(options).update(turns=1, turn_ms=2, keys=QUICK_KEYS)
    if options.turns < 1 or options.turn_ms <= 0 or options.keys < 100:
        parser.error("--turns and --turn-ms must be positive, and --keys at least 100")
    try:
        selected = list(_selected(options.keys, re.compile(options.only)))
    except re.error as error:
        parser.error(f"--only needs a regular expression: {error}")
    if not selected:
        parser.error("no operation matches --only: --list prints their names")
    if options.list:
        print("\n".join(f"{group.name}: {name}" for group in selected for name in group.operations))
        return 0
    needed = {program for group in selected for program in group.peer.programs if not options.alone}
    if absent := sorted(one for one in needed if not (Path(one).is_file() or shutil.which(one))):
        parser.error(f"not installed: {', '.join(absent)}. See bench/peers/README.md, or pass --alone")
    rows = []
    failures = []
    for group in selected:
        try:
            measured, failed = _measure_group(group, options)
        except FAILURES as error:
            measured, failed = [], [f"the servers of the group {group.name} failed: {error}"]
        if measured:
            print(results.details(measured), end="\n\n", flush=True)
        rows += measured
        failures += failed
    missed = results.missed(rows, failures)
    print(results.summary(rows))
    for line in missed:
        print(f"error: {line}", file=sys.stderr)
    save(options.json, "breadth", arguments, rows=rows, missed=missed)
    return int(bool(missed))
