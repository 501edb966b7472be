"""``python -m bench feed``: the cost, delay and rate of the change feed, and of the incremental backups built on it.

Three nodes hold a million keys with values of 100 bytes, which one `put_many` writes. A consumer in its own process
then catches up with them. The delay runs from a put's return to the consumer's receipt of its key, at 1,000 puts a
second. Instructions are counted as by ``python -m bench instructions``, if valgrind is installed.
"""

import argparse
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from bench.copying import feed_backup
from bench.cost import instructions
from bench.load import LoadError
from bench.machine import cpu_s, peak_mb
from bench.output import save, table
from dynafast import Client, DynafastError
from dynafast.core.background.admission import p99
from dynafast.testing import Cluster

FEED = ("--feed", "24h")
KEYS = 1_000_000
VALUE = bytes(100)
RATE = 1000  # puts a second, while the delay is measured
WRITERS = 16  # threads that share them
READY, DONE = b"ready", b"done"  # end the names of the keys that begin and end a phase
CLEAN_S = 300.0


class Row(NamedTuple):
    """One figure. It meets its target if it is at most *limit*; with *floor*, at least."""

    name: str
    value: float
    limit: float | None = None
    floor: bool = False

    def cells(self) -> list[object]:
        """Return the row of the table."""
        if self.limit is None:
            return [self.name, self.value, None, None]
        met = self.value >= self.limit if self.floor else self.value <= self.limit
        target = f"at {'least' if self.floor else 'most'} {self.limit:g}"
        return [self.name, self.value, target, "met" if met else "missed"]


# ---- consumers, each in a process of its own


def _consumer() -> ProcessPoolExecutor:
    return ProcessPoolExecutor(1, mp_context=get_context("spawn"))


def _catch_up(addresses: list[str], cursor: bytes) -> tuple[int, float, float, float]:
    """Read all changes since *cursor*. Return their number, the seconds, the CPU seconds and the peak memory."""
    with Client(addresses) as client:
        begun, used = time.monotonic(), time.process_time()
        count = sum(1 for _ in client.changes(cursor=cursor, follow=False))
        return count, time.monotonic() - begun, time.process_time() - used, peak_mb(os.getpid())


def _follow(addresses: list[str], prefix: bytes) -> list[tuple[bytes, float]]:
    """Return each delivered key with the time of its receipt, from writing `READY` until catching up after `DONE`."""
    received: list[tuple[bytes, float]] = []
    with Client(addresses) as client:
        cursor = client.change_cursor()
        client.put(prefix + READY, b"")
        done, caught_up = False, 0
        for page in client.change_pages(prefix, cursor=cursor):
            now = time.monotonic()
            received += [(change.key, now) for change in page.changes]
            done = done or any(change.key == prefix + DONE for change in page.changes)
            caught_up += done and page.caught_up
            if caught_up == 2:  # such a page vouches for the writes that precede the previous one
                break
    return received


# ---- phases


def count_instructions(baseline: str | None) -> Iterator[Row]:
    """Count a put's instructions with the feed off and on, and with the interpreter *baseline* if there is one."""

    def put(python: str, *options: str) -> int:
        with TemporaryDirectory() as profiles:
            return instructions.measure(python, 3, Path(profiles), options)["put"]

    off, on = put(sys.executable), put(sys.executable, *FEED)
    yield Row("instructions for a put, feed off", off)
    if baseline is not None:
        yield Row("... more than with the baseline, %", 100 * (off / put(baseline) - 1), 1)
    yield Row("instructions for a put, feed on", on)
    yield Row("... more than with the feed off, %", 100 * (on / off - 1), 8)


def load_and_catch_up(cluster: Cluster, client: Client, keys: int) -> Iterator[Row]:
    """Write the keys, and let a consumer read them from the logs."""
    pids = [node.pid for node in cluster.nodes if node.pid]
    cursor = client.change_cursor()
    begun, used = time.monotonic(), cpu_s(pids) + time.process_time()
    client.put_many((b"key-%08d" % number, VALUE) for number in range(keys))
    put_s, put_cpu_s = time.monotonic() - begun, cpu_s(pids) + time.process_time() - used
    with _consumer() as consumer:
        used = cpu_s(pids)
        count, read_s, own_cpu_s, memory = consumer.submit(_catch_up, cluster.addresses, cursor).result()
        read_cpu_s = cpu_s(pids) - used + own_cpu_s
    if count < keys:
        raise LoadError(f"the consumer was given {count:,} changes for {keys:,} keys")
    yield Row("put_many, keys/s", keys / put_s)
    yield Row("... CPU µs per key, nodes and client", 1e6 * put_cpu_s / keys)
    yield Row("a consumer that catches up, keys/s", keys / read_s)
    yield Row("... CPU µs per key, nodes and client", 1e6 * read_cpu_s / keys)
    yield Row("... its rate against put_many", put_s / read_s, 1, floor=True)
    yield Row("... deliveries per write", count / keys, 1.1)
    yield Row("... its peak memory, MB", memory, 150)


def delay(cluster: Cluster, client: Client, seconds: int, *, kill: bool) -> Iterator[Row]:
    """Write at a steady rate while a consumer follows. With *kill*, a node dies halfway, and restarts at the end."""
    prefix = b"killed-" if kill else b"steady-"
    killer = threading.Timer(seconds / 2, cluster.nodes[-1].kill if kill else lambda: None)
    with _consumer() as consumer:
        following = consumer.submit(_follow, cluster.addresses, prefix)
        _await(lambda: following.done() or bool(client.get(prefix + READY).versions), "the consumer has not started")
        killer.start()
        try:
            acknowledged = _write_steadily(client, prefix, seconds * RATE)
        finally:
            killer.join()
            client.put(prefix + DONE, b"")
        received = [(key, at) for key, at in following.result() if key in acknowledged]
    first = dict(reversed(received))
    if len(first) < len(acknowledged):
        raise LoadError(f"the consumer has missed {len(acknowledged) - len(first):,} writes")
    delays_ms = [1000 * (first[key] - at) for key, at in acknowledged.items()]
    rate = len(acknowledged) / (max(acknowledged.values()) - min(acknowledged.values()))
    yield Row(f"delay from acknowledgement to consumer{', a node is killed' * kill}: p99, ms", p99(delays_ms), 100)
    yield Row("... puts/s", rate)
    yield Row("... deliveries per write", len(received) / len(acknowledged), None if kill else 1.1)
    if kill:
        cluster.nodes[-1].start()
        cluster.wait_until_clean(CLEAN_S)


def _write_steadily(client: Client, prefix: bytes, count: int) -> dict[bytes, float]:
    """Return key -> the time at which its put has returned."""
    begun, acknowledged = time.monotonic(), {}

    def write(first: int) -> None:
        for number in range(first, count, WRITERS):
            time.sleep(max(0.0, begun + number / RATE - time.monotonic()))
            client.put(key := b"%b%08d" % (prefix, number), VALUE)
            acknowledged[key] = time.monotonic()

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(write, range(WRITERS)))
    return acknowledged


def back_up(cluster: Cluster, keys: int) -> Iterator[Row]:
    """Compare an increment with a full backup."""
    found = feed_backup.measure(cluster, keys)
    limit = 2 if keys >= KEYS else None  # the number of changes is fixed
    yield Row(f"a backup after {feed_backup.CHANGES:,} changes, s", found["increment_seconds"])
    yield Row("... its bytes, % of a full backup", found["bytes_percent"], limit)
    yield Row("... its records read, % of a full backup", found["records_percent"], limit)


def replace_node(cluster: Cluster, client: Client, keys: int) -> Iterator[Row]:
    """Replace a node, which has a replica of every key, and count the changes that the feed then has."""
    cursor, node = client.change_cursor(), cluster.nodes[-1]
    node.kill()
    cluster.start_timeout_s = CLEAN_S
    cluster.add_node(replace=node.name)
    cluster.wait_until_clean()
    count = sum(1 for _ in client.changes(cursor=cursor, follow=False))
    yield Row("deliveries caused by replacing a node, % of its keys", 100 * count / keys, 1)


def _await(condition: Callable[[], bool], failure: str) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        if time.monotonic() > deadline:
            raise LoadError(failure)
        time.sleep(0.05)


def measure(keys: int, seconds: int) -> Iterator[Row]:
    """Run all phases on one cluster."""
    with Cluster(3, options=FEED) as cluster, cluster.client(timeout=30) as client:
        yield from load_and_catch_up(cluster, client, keys)
        yield from back_up(cluster, keys)
        yield from delay(cluster, client, seconds, kill=False)
        yield from delay(cluster, client, seconds, kill=True)
        yield from replace_node(cluster, client, keys)


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench feed", description=__doc__)
    parser.add_argument("--keys", type=int, help="default a million")
    parser.add_argument("--seconds", type=int, help="of each measurement of the delay; default 10")
    parser.add_argument("--baseline", metavar="PYTHON", help="interpreter of a version without the feed, to count too")
    parser.add_argument("--no-instructions", action="store_true", help="skip the counts, which take a minute each")
    parser.add_argument("--quick", action="store_true", help="20,000 keys, 3 seconds, and --no-instructions")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    keys = options.keys if options.keys is not None else 20_000 if options.quick else KEYS
    seconds = options.seconds if options.seconds is not None else 3 if options.quick else 10
    if keys < 1000 or seconds < 1:
        parser.error("--keys must be at least 1000, and --seconds at least 1")
    phases = [measure(keys, seconds)]
    if not (options.quick or options.no_instructions):
        if shutil.which("callgrind_control") is None:
            print("valgrind is not installed, so instructions are not counted", file=sys.stderr)
        else:
            phases.append(count_instructions(options.baseline))
    rows, failure = [], ""
    try:
        for row in (row for phase in phases for row in phase):
            print(f"{row.name}: {row.value:,.2f}", file=sys.stderr)
            rows.append(row.cells())
    except DynafastError as error:  # the rows so far are kept
        print(f"error: {error}", file=sys.stderr)
        if not rows:
            return 1
        failure = f"\n\nThe run ended early: {error}"
    text = table([f"{keys:,} keys on three nodes", "measured", "target", "result"], rows) + failure
    print(text)
    save(options.json, "feed", arguments, rows=rows, text=text)
    return int(bool(failure))
