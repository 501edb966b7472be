"""``python -m bench counters``: what counters cost on three nodes, and how they recover from many short-lived clients.

CPU times are measured as in ``items``. The lanes of the short-lived clients end within seconds, and are deleted seconds
after their seal. The size of each fold is the library's own.
"""

import argparse
import random
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from unittest.mock import patch

from bench.cost.items import VALUE, Case, cost_us, name_of
from bench.load import LoadError
from bench.output import save, table
from dynafast import Client, Counter, DynafastError
from dynafast.client.calls import Call
from dynafast.client.counters import calls
from dynafast.client.counters.folding import fold_if_due
from dynafast.client.counters.layout import Series, Tuning
from dynafast.client.counters.requests import CounterSteps, View
from dynafast.testing import Cluster

KEYS = 100
LANES = 16
THREADS = 16
FOLDING_MAX_S = 300.0
NO_FOLDS = Tuning(lease_min_ms=200, lease_max_ms=200, ripe_count=10**9)
EARLY_FOLDS = Tuning(delay_ms=1000, pause_s=0.1, ripe_count=1)


def add_as_new_client(client: Client, key: bytes, tuning: Tuning) -> None:
    """Add 1 in a lane of its own, as a process does that has just started."""
    client._core.counters = None
    Counter(Series(key, 0, tuning), client._run).add(timeout=2)


def cpu_ratios(client: Client, pids: Sequence[int], rounds: int) -> dict[str, float]:
    """Return the nodes' CPU time for each call of a counter, as a multiple of that for a put or a get."""
    keys = [name_of(number) for number in range(KEYS)]
    for key in keys:
        client.put(key, VALUE, overwrite=True)
        for _ in range(LANES):
            add_as_new_client(client, b"many/" + key, Tuning(lease_min_ms=3_600_000))

    def add(prefix: bytes, key: bytes) -> bool:
        client.counter(prefix + key).add()
        return True

    cases = {
        "put": Case(partial(client.put, value=VALUE, overwrite=True), keys.copy),
        "get": Case(client.get, keys.copy),
        "add": Case(partial(add, b"one/"), keys.copy, "put"),
        "first add": Case(partial(add, b"new/"), lambda: [random.randbytes(8) for _ in keys], "put"),
        "value of 1": Case(lambda key: client.counter(b"one/" + key).value(), keys.copy, "get"),
        "value of many": Case(lambda key: client.counter(b"many/" + key).value() == LANES, keys.copy, "get"),
    }
    for case in cases.values():
        cost_us(case, pids)
    costs = [
        {name: cost_us(cases[name], pids)[0] for name in random.sample(list(cases), len(cases))} for _ in range(rounds)
    ]
    return {
        name: median(cost[name] / cost[case.baseline] for cost in costs)
        for name, case in cases.items()
        if case.baseline
    }


def rate(increment: Callable[[], object], read: Callable[[], int], seconds: float) -> float:
    """Return the increments a second that the threads make together. All must have been counted."""
    before, began = read(), time.monotonic()

    def work(_: int) -> int:
        count = 0
        while time.monotonic() < began + seconds:
            increment()
            count += 1
        return count

    with ThreadPoolExecutor(THREADS) as pool:
        total = sum(pool.map(work, range(THREADS)))
    took = time.monotonic() - began
    if read() != before + total:
        raise LoadError(f"{total:,} increments have added {read() - before:,}")
    return total / took


def hot_key(client: Client, seconds: float) -> tuple[float, float]:
    """Return the increments a second on one key: of a counter, and of an atomic key."""
    counter, increment = client.counter("hot"), partial(client.atomic.increment, "hot")
    rounds = [
        (rate(counter.add, counter.value, seconds), rate(increment, partial(increment, 0), seconds)) for _ in range(3)
    ]
    return median(own for own, _ in rounds), median(atomic for _, atomic in rounds)


@contextmanager
def timed_folds() -> Iterator[list[float]]:
    """Yield a list that gets the milliseconds which each call spends on folding."""
    times: list[float] = []

    def timed(call: Call, view: View, read_s: float) -> CounterSteps[None]:
        began = time.monotonic()
        yield from fold_if_due(call, view, read_s)
        times.append(1000 * (time.monotonic() - began))

    with patch.object(calls, "fold_if_due", timed):
        yield times


def folding(client: Client, clients: int) -> tuple[int, float]:
    """Return the bytes that remain of many short-lived clients, and the milliseconds of the longest read until then."""
    for _ in range(clients):
        add_as_new_client(client, b"jobs", NO_FOLDS)
    counter, items = Counter(Series(b"jobs", 0, EARLY_FOLDS), client._run), client.sorted_map(b"jobs")
    deadline, longest_s = time.monotonic() + FOLDING_MAX_S, 0.0
    while len(left := list(items.items(limit=2, reverse=True))) > 1:
        if time.monotonic() > deadline:
            raise LoadError(f"the counter was not folded within {FOLDING_MAX_S:.0f} s")
        began = time.monotonic()
        if (value := counter.value()) != clients:
            raise LoadError(f"{clients:,} increments have added {value:,}")
        longest_s = max(longest_s, time.monotonic() - began)
    return sum(len(name) + len(value) for name, value in left), 1000 * longest_s


def row(name: str, figure: float, *, most: float | None = None, least: float | None = None) -> list[object]:
    """Return a figure with its target and the verdict."""
    if most is not None:
        return [name, figure, f"at most {most:g}", "met" if figure <= most else "missed"]
    if least is not None:
        return [name, figure, f"at least {least:g}", "met" if figure >= least else "missed"]
    return [name, figure, None, None]


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench counters", description=__doc__)
    parser.add_argument("--quick", action="store_true", help="200 short-lived clients, and fewer and shorter rounds")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    clients, rounds, seconds = (200, 1, 0.1) if options.quick else (10_000, 9, 0.5)
    try:
        with Cluster(3) as cluster, cluster.client(timeout=30) as client:
            ratios = cpu_ratios(client, [node.pid for node in cluster.nodes if node.pid], rounds)
            own, atomic = hot_key(client, seconds)
            with timed_folds() as folds_ms:
                size, longest_ms = folding(client, clients)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    rows = [
        row("nodes' CPU, add against put", ratios["add"], most=1.2),
        row("the same for a client's first add to a key", ratios["first add"]),
        row("nodes' CPU, value of 1 lane against get", ratios["value of 1"], most=2.5),
        row(f"nodes' CPU, value of {LANES} lanes against get", ratios["value of many"], most=2.5),
        row(f"adds a second, one key and {THREADS} threads", own),
        row("the same against atomic.increment", own / atomic, least=2),
        row(f"bytes after {clients:,} clients", size, most=1000),
        row("longest fold, ms", max(folds_ms), most=100),
        row("longest read with its fold, ms", longest_ms),
    ]
    text = table(["figure", "measured", "target", "result"], rows)
    print(text)
    save(options.json, "counters", arguments, rows=rows, text=text)
    return 0
