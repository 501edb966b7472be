"""The CPU time of a request on all servers, beside that of the floor's server and of RocksDB alone."""

from collections.abc import Iterator, Sequence
from functools import partial
from statistics import median
from typing import NamedTuple

from bench import load
from bench.floors import server
from bench.floors.rocksdb import RecordCosts
from bench.floors.rows import Size, Time
from dynafast.testing import Cluster

CONNECTIONS = (50, 1)
STALL_MAX_S = 10


class System(NamedTuple):
    """Running servers."""

    target: load.Target
    pids: Sequence[int]


def _cost_us(system: System, workload: load.Workload, connections: int, seconds: float) -> float:
    # On a busy machine, a short load can end before any of its requests.
    for length in (seconds, STALL_MAX_S):
        result = load.run(
            system.target, workload, connections=connections, seconds=length, warmup=seconds / 4, pids=system.pids
        )
        if (cost_us := result.must_be_right().server_us) is not None:
            return cost_us
    raise load.LoadError(f"no request has ended within {STALL_MAX_S} s")


def _compare(names: Sequence[str], ours: System, floor: System, store: RecordCosts, size: Size) -> Iterator[Time]:
    """Yield the rows of a read and a write, which have these *names*."""
    nodes = len(ours.pids)
    workload = load.Workload(records=size.keys)
    for system in (ours, floor):
        load.fill(system.target, workload, timeout=30)
    for name, kind in zip(names, ("reads", "updates"), strict=True):
        for connections in CONNECTIONS:
            cost_us = partial(_cost_us, workload=workload.only(kind), connections=connections, seconds=size.seconds)
            rounds = [(cost_us(ours), cost_us(floor)) for _ in range(size.rounds)]
            measured_us, floor_us = map(median, zip(*rounds, strict=True))
            # A read finds its record in the node's cache, so only a write needs RocksDB.
            if kind == "updates":
                floor_us += nodes * (store.write_alone if connections == 1 else store.write_in_batch)
            title = f"{name}, {nodes} node{'s' * (nodes > 1)}{', one at a time' * (connections == 1)}"
            yield Time(title, measured_us, floor_us)


def requests(size: Size, store: RecordCosts) -> Iterator[Time]:
    """Yield the rows of Redis commands on one node and on three, and those of the native protocol on three."""
    for nodes in (1, 3):
        with Cluster(nodes, options=("--redis", "127.0.0.1:0")) as cluster, server.running(nodes) as servers:
            floor = System(load.resp([servers.address]), servers.pids)
            pids = [node.pid for node in cluster.nodes if node.pid]
            # As with the floor, one node takes all commands.
            redis = System(load.resp([str(cluster.nodes[0].redis)]), pids)
            yield from _compare(("Redis GET", "Redis SET"), redis, floor, store, size)
            if nodes > 1:
                owners = load.owners(cluster.addresses, load.Workload(records=size.keys))
                native = System(load.native(cluster.addresses, owners=owners, timeout=30_000), pids)
                yield from _compare(("get", "put"), native, floor, store, size)
