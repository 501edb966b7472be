"""``python -m bench regions``: what a program waits for in a cluster with two regions, and what crosses between them.

Six nodes talk through a relay on loopback, which delays all bytes between the regions. Rounds with and without that
delay take turns. The bytes of a write include the heartbeats and the anti-entropy of its time.

Atomic changes are timed in turns with those of a cluster without regions, whose three nodes use a relay too.
"""

import argparse
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median

from bench.cost.counters import row
from bench.output import save, table
from dynafast import Client, DynafastError
from dynafast.core.background.admission import p99
from dynafast.sessions.store import Sessions
from dynafast.testing import Cluster

TRIP_MS = 80
DAY_S = 86_400
WRITES_PER_S = 500
VALUE = bytes(1000)

Latencies = dict[str, list[float]]  # of each kind of call, in milliseconds


def visit(client: Client, user: str, latencies: Latencies) -> None:
    """Make the calls of one visitor of a shop."""

    def timed[T](name: str, call: Callable[[], T]) -> T:
        began = time.perf_counter()
        result = call()
        latencies[name].append(1000 * (time.perf_counter() - began))
        return result

    sessions = Sessions(client, prefix="web-session/")
    cart = client.typed("cart/", int).sorted_map(user, ttl=DAY_S, overwrite=True)
    session = sessions.create(b"x" * 500, DAY_S)
    session = timed("session get", partial(sessions.load, session.id))
    session = timed("session put", partial(sessions.save, session, b"y" * 500, DAY_S))
    timed("session delete", partial(sessions.end, session))
    timed("cart change", partial(cart.__setitem__, "tea", 2))
    timed("update", partial(client.update, f"profile/{user}", lambda _old: b"z"))
    timed("counter add", client.counter("views", window=60).add)


def calls(cluster: Cluster, client: Client, rounds: int, visits: int) -> tuple[Latencies, Latencies]:
    """Return the latencies without the delay, and with it."""
    near: Latencies = defaultdict(list)
    far: Latencies = defaultdict(list)
    for number in range(rounds):
        for delay_ms, latencies in ((0, near), (TRIP_MS / 2, far)):
            cluster.delay(delay_ms / 1000, cluster.region("us"))
            for index in range(visits):
                visit(client, f"{number}/{delay_ms}/{index}", latencies)
    return near, far


def increments(clients: dict[str, Client], count: int) -> Latencies:
    """Let the clients take turns to increment new atomic keys."""
    latencies: Latencies = defaultdict(list)
    for number in range(count):
        for name, client in clients.items():
            began = time.perf_counter()
            client.atomic.increment(f"stock/{name}/{number}")
            latencies[name].append(1000 * (time.perf_counter() - began))
    return latencies


def atomic_rows(cluster: Cluster, eu: Client, us: Client, partitions: int, count: int) -> list[list[object]]:
    """Return how long an atomic change takes in the primary, and from the other region."""
    single = Cluster(3, partitions=partitions, network_faults=True, start_timeout_s=120)
    with single, single.client(side=single.nodes) as alone:
        single.wait_until_clean()
        cluster.delay(TRIP_MS / 2000, cluster.region("us"))
        times = increments({"primary": eu, "alone": alone}, 10 * count) | increments({"elsewhere": us}, count)
    primary, alone_ms, elsewhere = (median(times[name]) for name in ("primary", "alone", "elsewhere"))
    return [
        row("atomic change in the primary: median, ms", primary),
        row("atomic change in the primary: that against no regions", primary / alone_ms, most=1.2),
        row("atomic change from elsewhere: distant trips", round((elsewhere - primary) / TRIP_MS), most=1),
    ]


def times_to_show(writer: Client, reader: Client, count: int) -> list[float]:
    """Return for each of *count* writes the milliseconds from its start until the other region shows it."""
    times = []
    for number in range(count):
        began = time.perf_counter()
        writer.put(f"shown/{number}", VALUE)
        while not reader.get(f"shown/{number}").found:
            time.sleep(0.001)
        times.append(1000 * (time.perf_counter() - began))
    return times


def crossing(cluster: Cluster, client: Client, seconds: float, rate: int) -> tuple[int, int]:
    """Write at up to *rate* for a while. Return the writes, and the bytes that have crossed in both directions."""
    network, began, writes = cluster._relayed(), time.monotonic(), 0
    before = network.crossed_bytes()
    while (passed := time.monotonic() - began) < seconds:
        if writes < passed * rate:
            client.put(f"counted/{writes}", VALUE)
            writes += 1
        else:
            time.sleep(0.001)
    return writes, network.crossed_bytes() - before


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench regions", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="few calls and partitions")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    partitions, rounds, visits, seconds = (16, 1, 5, 1) if options.quick else (1024, 10, 100, 20)
    try:
        cluster = Cluster(
            6, regions=["eu", "us"], primary="eu", partitions=partitions, network_faults=True, start_timeout_s=120
        )
        with cluster, cluster.client(side=cluster.region("eu")) as eu, cluster.client(side=cluster.region("us")) as us:
            cluster.wait_until_clean()
            calls(cluster, eu, 1, visits)  # homes settle, and connections open
            near, far = calls(cluster, eu, rounds, visits)
            shown = times_to_show(eu, us, 3 * visits)
            writes, size = crossing(cluster, eu, seconds, WRITES_PER_S)
            cluster.wait_until_clean()
            _, idle_size = crossing(cluster, eu, seconds, 0)
            atomic = atomic_rows(cluster, eu, us, partitions, visits)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    rows = []
    for name, times in far.items():
        rows.append(row(f"{name}: distant trips", round(max(0, median(times) - median(near[name])) / TRIP_MS), most=0))
        rows.append(row(f"{name}: p99, ms", p99(times)))
        rows.append(row(f"{name}: that against no delay", p99(times) / p99(near[name]), most=1.5))
    rows.append(row("p99 until the other region shows a write, ms", p99(shown), most=TRIP_MS / 2 + 50))
    rows.append(row(f"bytes for a write of 1 kB, at {writes / seconds:.0f} a second", size / writes, most=3500))
    rows.append(row("bytes a second without writes", idle_size / seconds))
    rows += atomic
    text = table(["figure", "measured", "target", "result"], rows)
    print(text)
    save(options.json, "regions", arguments, rows=rows, text=text)
    return int(any(one[-1] == "missed" for one in rows))
