"""``python -m bench seats``: how the cost of a join, a leave and a replacement grows with the number of partitions.

Three nodes hold a few records. A fourth joins and leaves, and then one of the three is replaced. The cost is that of
all nodes, from the start of each change until no seat moves and no partition waits to be dropped. Four times the
partitions should write at most five times the bytes. The replacement has no such target, since its cost depends on a
race: until the other nodes hear of the new one, they claim the lost seats themselves, and must then hand them over.
"""

import argparse
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import NamedTuple

from bench.load import LoadError
from bench.machine import cpu_s, io_bytes
from bench.output import save, table
from dynafast import Client
from dynafast.testing import Cluster, Node

PARTITIONS = 1024
FACTOR = 4  # the larger cluster has so many times the partitions
TARGET = 5.0  # and may write so many times the bytes
TARGETED = ("join", "leave")
WAIT_S = 300.0
POLL_S = 0.25
HEAD = ["change", "MB written", "with 4 times the partitions", "ratio", "CPU s", "with 4 times the partitions", "ratio"]


class Cost(NamedTuple):
    """What all nodes have used for one change of the members."""

    written_bytes: int
    cpu_s: float


def _used(nodes: list[Node]) -> dict[int, Cost]:
    """Return what each running process has used so far, by its id."""
    pids = [node.pid for node in nodes if node.running and node.pid]
    return {pid: Cost(io_bytes(pid, "wchar"), cpu_s([pid])) for pid in pids}


def _cost_of(change: Callable[[], object], cluster: Cluster, client: Client, *, members: int) -> Cost:
    """Return the cost of a change that leaves so many *members*. A node that ends counts up to the last poll."""
    before = _used(cluster.nodes)
    change()
    after = _used(cluster.nodes)
    deadline = time.monotonic() + WAIT_S
    while _is_changing(client, cluster.nodes[0], members):
        if time.monotonic() > deadline:
            raise LoadError(f"seats were still moving after {WAIT_S:.0f} s")
        time.sleep(POLL_S)
        after |= {pid: cost for pid, cost in _used(cluster.nodes).items() if cost.written_bytes}
    return Cost(
        sum(cost.written_bytes for cost in after.values()) - sum(cost.written_bytes for cost in before.values()),
        sum(cost.cpu_s for cost in after.values()) - sum(cost.cpu_s for cost in before.values()),
    )


def _is_changing(client: Client, asked: Node, count: int) -> bool:
    """Whether there are not yet *count* members that are all up, or a node has partitions to take or to drop."""
    members = client.status(at=asked.address)["members"]
    if [member["status"] for member in members] != ["up"] * count:
        return True
    statuses = [client.status(at=member["address"]) for member in members]
    return any(status["moving"] or status["dropping"] for status in statuses)


def measure(partitions: int, records: int = 100) -> dict[str, Cost]:
    """Return the cost of a ``join``, a ``leave`` and a ``replacement`` in a cluster with so many partitions."""
    with Cluster(3, partitions=partitions, start_timeout_s=WAIT_S) as cluster, cluster.client(timeout=30) as client:
        client.put_many(((b"%d" % number, b"value") for number in range(records)), w=3)
        costs = {"join": _cost_of(cluster.add_node, cluster, client, members=4)}
        joiner, dead = cluster.nodes[3], cluster.nodes[2]
        costs["leave"] = _cost_of(lambda: client.leave(joiner.name), cluster, client, members=3)
        joiner.wait(WAIT_S)
        dead.stop()
        costs["replacement"] = _cost_of(lambda: cluster.add_node(replace=dead.name), cluster, client, members=3)
    return costs


def growth(partitions: int = PARTITIONS, records: int = 100) -> dict[str, float]:
    """Print the costs of each change. Return how many times the bytes it writes with `FACTOR` times the partitions."""
    small, large = measure(partitions, records), measure(FACTOR * partitions, records)
    print(table(HEAD, rows_of(small, large)))
    return {change: large[change].written_bytes / cost.written_bytes for change, cost in small.items()}


def rows_of(small: Mapping[str, Cost], large: Mapping[str, Cost]) -> list[list[object]]:
    """Return a row for each change, with its costs in both clusters."""
    rows: list[list[object]] = []
    for change, few in small.items():
        many = large[change]
        written = [few.written_bytes / 1e6, many.written_bytes / 1e6, many.written_bytes / few.written_bytes]
        rows.append([change, *written, few.cpu_s, many.cpu_s, many.cpu_s / few.cpu_s])
    return rows


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if the join and the leave meet the target, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench seats", description=__doc__)
    parser.add_argument("--records", type=int, default=100, help="default 100")
    parser.add_argument("--quick", action="store_true", help="16 and 64 partitions")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    ratios = growth(16 if options.quick else PARTITIONS, options.records)
    missed = [f"{change}: {ratios[change]:.1f} times the bytes" for change in TARGETED if ratios[change] > TARGET]
    save(options.json, "seats", arguments, ratios=ratios, missed=missed)
    return 1 if missed else 0
