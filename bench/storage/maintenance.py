"""``python -m bench maintenance``: what expiry, a crash, a replacement and a deletion cost as the data grows.

Three nodes with default settings are filled with records of 100 bytes. Each part then does one small thing, and counts
what a node reads or writes for it. That should follow the size of the thing, not the size of the data.
"""

import argparse
import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench import load
from bench.load import Histogram, LoadError, Workload
from bench.machine import cpu_s, io_bytes, settle
from bench.output import progress, save, table
from dynafast import Client
from dynafast._ext.keys import item_key
from dynafast.errors import DynafastError
from dynafast.testing import Cluster, Node

SIZES = (1_000_000, 10_000_000)
RECORD_SIZE = 116  # bytes of key and value
PUT_MANY_MAX = 200_000  # records that the client library writes; the load generator writes the others
EXPIRING = 2000
MISSED = 100
ITEMS_MAX = 1_000_000  # under the one large key
LIGHT_RATE = 500  # requests per second during the replacement
LOAD_S = 2.0  # the light load runs in pieces of this length, until the replacement is done
SETTLE_S = 60.0
WAIT_S = 1800.0
POLL_S = 0.5

Found = dict[str, float]


@dataclass(frozen=True, slots=True)
class Lab:
    """A filled cluster.

    Attributes:
        workload: the records that the load generator has written.
        records: the number of all records.
        put_many_rate: the records per second of `Client.put_many`.
        delete_s: how long to watch a node after a deletion.
    """

    cluster: Cluster
    client: Client
    workload: Workload
    records: int
    put_many_rate: float
    delete_s: float

    def usage(self, node: Node) -> Found:
        """Return what a node has used since its start."""
        pid = node.pid or 0
        return {
            "read_mb": io_bytes(pid, "rchar") / 1e6,
            "written_mb": io_bytes(pid, "wchar") / 1e6,
            "cpu_s": cpu_s([pid]),
            "records_read": self.client.status(at=node.address)["background"]["records_read"],
        }

    def usage_since(self, node: Node, before: Found) -> Found:
        """Return what a node has used since `usage` returned *before*."""
        return {name: number - before[name] for name, number in self.usage(node).items()}

    def settle(self) -> None:
        """Wait until the nodes are idle."""
        settle([node.pid for node in self.cluster.nodes if node.pid], SETTLE_S)


def _count(lab: Lab) -> Found:
    begun = time.monotonic()
    counted = sum(1 for _ in lab.client.scan())
    if counted != lab.records:
        raise LoadError(f"counted {counted} keys of {lab.records}")
    return {"rate": counted / (time.monotonic() - begun)}


def _expire(lab: Lab) -> Found:
    node, keys = lab.cluster.nodes[0], [b"short/%d" % number for number in range(EXPIRING)]

    def is_stored(key: bytes) -> bool:
        return bool(lab.client.ring(key, at=node.address)["here"]["versions"])

    before, begun = lab.usage(node), time.monotonic()
    for key in keys:
        lab.client.put(key, b"v", ttl=2, w=3)
    # GC takes the keys in rounds, seconds apart. A sample meets each round, and costs the node little to watch.
    for key in keys[::-20]:
        while is_stored(key) and time.monotonic() - begun < WAIT_S:
            time.sleep(2 * POLL_S)
    time.sleep(4 * POLL_S)  # for the keys that were not among those watched
    lab.settle()
    return {**lab.usage_since(node, before), "deleted": EXPIRING - sum(map(is_stored, keys))}


def _crash(lab: Lab) -> Found:
    node = lab.cluster.nodes[1]
    node.kill()
    wal = sum(path.stat().st_size for path in node.folder.rglob("[0-9]*.log"))
    for number in range(MISSED):
        lab.client.put(b"missed/%d" % number, b"v")
    begun = time.monotonic()
    node.start()
    lab.cluster.wait_until_clean(WAIT_S)
    seconds = time.monotonic() - begun
    lab.settle()
    return {**lab.usage(node), "seconds": seconds, "wal_mb": wal / 1e6}


def _replace(lab: Lab) -> Found:
    cluster, latency, failed = lab.cluster, Histogram(), 0
    dead = cluster.nodes[2]
    target = load.native([node.address for node in cluster.nodes[:2]])
    dead.kill()
    while any(row["alive"] for row in lab.client.status()["members"] if row["name"] == dead.name):
        time.sleep(POLL_S)

    def replace() -> float:
        begun = time.monotonic()
        cluster.add_node(replace=dead.name)
        return time.monotonic() - begun

    with ThreadPoolExecutor(1) as pool:
        replacement = pool.submit(replace)
        while not replacement.done():
            result = load.run(target, lab.workload, warmup=0, paces=[(LOAD_S, LIGHT_RATE)], seed=len(latency))
            latency.merge(result.all)
            failed += result.failed
        seconds = replacement.result()
    used_s = cpu_s([cluster.nodes[2].pid or 0])
    cluster.wait_until_clean(WAIT_S)
    rate = lab.records / seconds
    return {
        "seconds": seconds,
        "rate": rate,
        "by_put_many": rate / lab.put_many_rate,
        "cpu_us": used_s / lab.records * 1e6,
        "p99.9_ms": latency.ms(99.9),
        "failed": failed,
    }


def _delete(lab: Lab) -> Found:
    node = lab.cluster.nodes[0]
    before = lab.usage(node)
    lab.client.delete(b"many/0")
    time.sleep(lab.delete_s)
    used = lab.usage_since(node, before)
    return {**used, "seconds": lab.delete_s, "by_data": used["written_mb"] * 1e6 / (lab.records * RECORD_SIZE)}


def write_without_hints(cluster: Cluster, keys: Sequence[bytes]) -> tuple[Node, Node]:
    """Kill the last node, write items of one key, and kill the node with their hints. Return that one and the survivor.

    The hints are at the coordinator, which the client chooses by the ring, whatever address it was given.
    """
    *others, last = cluster.nodes
    last.kill()
    with cluster.client(timeout=30) as client:
        for key in keys:
            client.put(key, b"v")

        def hints(node: Node) -> int:
            return sum(row["count"] for row in client.status(at=node.address)["hints"])

        survivor, coordinator = sorted(others, key=hints)
    coordinator.kill()
    return coordinator, survivor


def _large(lab: Lab) -> Found:
    """Fill one key with items. Then a node misses some of them, whose hints wait at a node that is down."""
    client, third = lab.client, lab.cluster.nodes[-1]
    count = min(ITEMS_MAX, lab.records)
    client.put_many((item_key(b"large", b"%07d" % number), b"v") for number in range(count))
    lab.cluster.wait_until_clean(WAIT_S)
    lab.settle()
    keys = [item_key(b"large", b"%07d+" % (number * count // MISSED)) for number in range(MISSED)]
    coordinator, survivor = write_without_hints(lab.cluster, keys)
    survivor_before = lab.usage(survivor)
    begun = time.monotonic()
    third.start()
    while any(not client.ring(key, at=third.address)["here"]["versions"] for key in reversed(keys)):
        if time.monotonic() - begun > WAIT_S:
            raise LoadError("anti-entropy has not repaired the items")
        time.sleep(POLL_S)
    found = {**lab.usage(third), "seconds": time.monotonic() - begun, "items": count}
    found["peer_read"] = lab.usage_since(survivor, survivor_before)["records_read"]
    coordinator.start()
    lab.cluster.wait_until_clean(WAIT_S)
    before = [lab.usage(node) for node in lab.cluster.nodes]
    listed = sum(1 for _ in client.scan())
    read = sum(
        lab.usage_since(node, used)["records_read"] for node, used in zip(lab.cluster.nodes, before, strict=True)
    )
    return {**found, "scanned": read - listed}


PARTS: Mapping[str, Callable[[Lab], Found]] = {
    "count": _count,
    "expire": _expire,
    "crash": _crash,
    "replace": _replace,
    "delete": _delete,
    "large": _large,
}
# (part, field) -> its row in the table.
ROWS = {
    ("fill", "rate"): "`put_many`: records/s",
    ("count", "rate"): "list all keys: keys/s",
    ("expire", "deleted"): f"{EXPIRING:,} values expire: deleted from a node",
    ("expire", "read_mb"): "… MB that the node reads",
    ("expire", "records_read"): "… records that it reads",
    ("expire", "cpu_s"): "… its CPU seconds",
    ("crash", "seconds"): f"a node is killed and misses {MISSED} puts: seconds until replicas agree",
    ("crash", "read_mb"): "… MB that it reads",
    ("crash", "wal_mb"): "… MB of its write-ahead log",
    ("crash", "records_read"): "… records that it reads",
    ("replace", "seconds"): f"a node is replaced beside {LIGHT_RATE} requests/s: seconds",
    ("replace", "rate"): "… records/s",
    ("replace", "by_put_many"): "… times the rate of `put_many`",
    ("replace", "cpu_us"): "… CPU µs per record at the new node",
    ("replace", "p99.9_ms"): "… p99.9 of the requests, ms",
    ("replace", "failed"): "… failed requests",
    ("delete", "seconds"): "one key is deleted: seconds watched",
    ("delete", "written_mb"): "… MB that a node writes",
    ("delete", "by_data"): "… times the size of the data",
    ("large", "items"): "items under one key",
    ("large", "seconds"): f"… a node is killed and misses {MISSED} of them: seconds until it has them",
    ("large", "records_read"): "… records that it reads, with the start",
    ("large", "cpu_s"): "… its CPU seconds, with the start",
    ("large", "peer_read"): "… records that its peer reads",
    ("large", "scanned"): "… records that a scan of all keys reads but does not list",
}


def measure(records: int, parts: Sequence[str], delete_s: float) -> dict[str, Any]:
    """Fill a cluster with so many *records*, and run the *parts* on it in turn, until one fails."""
    many = min(PUT_MANY_MAX, records // 2)
    workload = Workload(records=records - many)
    with Cluster(3, partitions=1024) as cluster, cluster.client(timeout=30) as client:
        cluster.start_timeout_s = WAIT_S
        with progress("filling", requests=workload.records) as on_tick:
            load.fill(load.native(cluster.addresses, w=3, timeout=30_000), workload, timeout=30, on_tick=on_tick)
        begun = time.monotonic()
        client.put_many((b"many/%d" % number, os.urandom(100)) for number in range(many))
        lab = Lab(cluster, client, workload, records, many / (time.monotonic() - begun), delete_s)
        cluster.wait_until_clean()
        found: dict[str, Any] = {"records": records, "fill": {"rate": lab.put_many_rate}}
        for part in parts:
            print(f"{records:,} records: {part}", file=sys.stderr, flush=True)
            lab.settle()
            try:
                found[part] = PARTS[part](lab)
            except DynafastError as error:
                return found | {"error": f"{part}: {error}"}
        return found


def tables(sizes: Sequence[Mapping[str, Any]]) -> str:
    """Return the results as Markdown, with a column for each size."""
    rows = [
        [title, *(one.get(part, {}).get(field) for one in sizes)]
        for (part, field), title in ROWS.items()
        if any(part in one for one in sizes)
    ]
    errors = [f"Failed with {one['records']:,} records: {one['error']}" for one in sizes if "error" in one]
    return "\n\n".join([table(["", *(f"{one['records']:,} records" for one in sizes)], rows), *errors])


def verdicts(sizes: Sequence[Mapping[str, Any]]) -> Iterator[tuple[str, bool]]:
    """Yield each result with its target, and whether that is met. Larger sizes are compared with the first too."""
    for one in sizes:
        judged = list(_judge(one))
        if one is not sizes[0]:
            judged += _judge_growth(one, sizes[0])
        for result, target, met in judged:
            yield f"{one['records']:,} records: {result}; the target is {target}", met


def _judge(one: Mapping[str, Any]) -> Iterator[tuple[str, str, bool]]:
    """Yield the results of one size, each with its target and whether that is met."""
    if found := one.get("expire"):
        result = f"expiry deletes {found['deleted']:,} records, and reads {found['read_mb']:.1f} MB"
        yield result, f"all {EXPIRING:,}, and under 30 MB", found["deleted"] == EXPIRING and found["read_mb"] < 30
    if found := one.get("crash"):
        limit_mb = 20 + 2 * found["wal_mb"]
        target = f"under {limit_mb:.1f} MB, which is 20 MB plus twice the WAL"
        yield f"a restart reads {found['read_mb']:.1f} MB", target, found["read_mb"] < limit_mb
        yield f"replicas agree {found['seconds']:.1f} s after a restart", "under 15 s", found["seconds"] < 15
    if found := one.get("replace"):
        speed = found["by_put_many"]
        yield f"a replacement is {speed:.2f} times as fast as put_many", "at least 3 times", speed >= 3
        result = f"during a replacement, {found['failed']:,} requests fail, and p99.9 is {found['p99.9_ms']:.0f} ms"
        yield result, "no failure, and under 300 ms", not found["failed"] and found["p99.9_ms"] < 300
    if found := one.get("delete"):
        yield f"a deletion writes {found['by_data']:.2f} times the data", "under 0.5", found["by_data"] < 0.5


def _judge_growth(one: Mapping[str, Any], first: Mapping[str, Any]) -> Iterator[tuple[str, str, bool]]:
    """Yield how the results of one size compare with those of the *first*, as `_judge` does."""
    shared = one.keys() & first.keys()
    for part, field in (("expire", "read_mb"), ("crash", "read_mb"), ("delete", "written_mb")):
        if part in shared:
            measured = one[part][field]
            limit = 2 * first[part][field]
            target = f"at most {limit:.1f}, twice that of the smallest size"
            yield f"{part}, {field} is {measured:.1f}", target, measured <= limit
    if "replace" in shared:
        rate = one["replace"]["rate"]
        least = 0.7 * first["replace"]["rate"]
        target = f"at least {least:,.0f}, which is 0.7 of the smallest size's rate"
        yield f"a replacement streams {rate:,.0f} records/s", target, rate >= least


def run(arguments: list[str]) -> int:
    """Run the command. Return 0 if every part ran and met its targets, else 1."""
    parser = argparse.ArgumentParser(prog="python -m bench maintenance", description=__doc__)
    parser.add_argument("--records", type=int, action="append", help="repeatable; default 1000000 and 10000000")
    parser.add_argument("--only", action="append", choices=PARTS, help="a part; repeatable; default all")
    parser.add_argument("--delete-seconds", type=float, help="how long to watch after the deletion; default 600")
    parser.add_argument("--quick", action="store_true", help="10,000 records, and 2 s after the deletion")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    counts = sorted(set(options.records or ([10_000] if options.quick else SIZES)))
    if counts[0] < 2:
        parser.error("--records must be at least 2")
    parts = [part for part in PARTS if not options.only or part in options.only]
    sizes = [measure(count, parts, options.delete_seconds or (2 if options.quick else 600)) for count in counts]
    targets = dict(verdicts(sizes))
    print(tables(sizes), end="\n\n")
    print(table(["target", ""], [[target, "met" if met else "missed"] for target, met in targets.items()]))
    save(options.json, "maintenance", arguments, sizes=sizes, targets=targets, text=tables(sizes))
    return 0 if all(targets.values()) and not any("error" in one for one in sizes) else 1
