"""``python -m bench items``: the CPU time of items and ranges, relative to plain gets and puts.

One client makes one call at a time against three nodes. All kinds of calls take turns, and each figure is the median of
the rounds. Values have 100 bytes. Gets and puts cycle through 100 names; ranges begin at random items.
"""

import argparse
import random
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.load import LoadError
from bench.machine import cpu_s
from bench.output import save, table
from bench.storage.listing import rest
from dynafast import AtomicSortedMap, Client, DynafastError, SortedMap
from dynafast.testing import Cluster

RANGE_COUNT = 100  # items of one range, and of the small key
VALUE = bytes(100)
ITEM_TARGET = 1.2
RANGE_TARGET = 10.0


class Case(NamedTuple):
    """One kind of call.

    Attributes:
        call: makes the call, for the name of a key or item.
        names: those of one round.
        baseline: the case that this one is compared with.
        target: the highest ratio to it that meets the target.
    """

    call: Callable[[bytes], object]
    names: Callable[[], Sequence[bytes]]
    baseline: str | None = None
    target: float | None = None


def name_of(number: int) -> bytes:
    return b"item-%09d" % number


def read_range(items: SortedMap | AtomicSortedMap, start: bytes) -> bool:
    """Read the values of one range, and return whether it was complete."""
    return len(list(items.values(start=start, limit=RANGE_COUNT))) == RANGE_COUNT


def prepare(client: Client, size: int) -> dict[str, Case]:
    """Write the keys and items, and return the cases by name."""
    keys = [name_of(number) for number in range(RANGE_COUNT)]
    client.put_many([(key, VALUE) for key in keys])
    for key in keys:
        client.atomic.put(key, VALUE)
    cases = {
        "get": Case(client.get, keys.copy),
        "put": Case(partial(client.put, value=VALUE, overwrite=True), keys.copy),
        "atomic get": Case(client.atomic.get, keys.copy),
        "atomic put": Case(partial(client.atomic.put, value=VALUE), keys.copy),
    }
    for kind, count in (("", RANGE_COUNT), ("", size), ("atomic ", RANGE_COUNT)):
        items = (client.atomic if kind else client).sorted_map(b"orders/%d" % count)
        items.put_many((name_of(number), VALUE) for number in range(count))
        cases |= _item_cases(items, kind, count)
    return cases


def _item_cases(items: SortedMap | AtomicSortedMap, kind: str, count: int) -> dict[str, Case]:
    spread = [name_of(number * (count // RANGE_COUNT)) for number in range(RANGE_COUNT)]
    put = partial(items.put, overwrite=True) if isinstance(items, SortedMap) else items.put

    def starts() -> list[bytes]:
        return [name_of(random.randint(0, count - RANGE_COUNT)) for _ in range(RANGE_COUNT // 4)]

    return {
        f"{kind}item get, {count:,} items": Case(items.get, spread.copy, f"{kind}get", ITEM_TARGET),
        f"{kind}item put, {count:,} items": Case(partial(put, value=VALUE), spread.copy, f"{kind}put", ITEM_TARGET),
        f"{kind}range of {RANGE_COUNT}, {count:,} items": Case(
            partial(read_range, items), starts, f"{kind}get", RANGE_TARGET
        ),
    }


def cost_us(case: Case, pids: Sequence[int]) -> tuple[float, float]:
    """Run one round, and return the CPU time of a call: on all nodes, and in the client."""
    names = case.names()
    nodes_s = cpu_s(pids)
    client_s = time.thread_time()
    if not all(case.call(name) for name in names):
        raise LoadError("a read did not find what was written")
    return (cpu_s(pids) - nodes_s) / len(names) * 1e6, (time.thread_time() - client_s) / len(names) * 1e6


def measure(cases: dict[str, Case], pids: Sequence[int], rounds: int) -> list[list[object]]:
    """Return the rows of the table."""
    costs: dict[str, list[tuple[float, float]]] = {name: [] for name in cases}
    for _ in range(rounds):
        for name in random.sample(list(cases), len(cases)):
            costs[name].append(cost_us(cases[name], pids))
    rows: list[list[object]] = []
    for name, case in cases.items():
        row: list[object] = [name, *(median(side) for side in zip(*costs[name], strict=True))]
        if case.baseline is None or case.target is None:
            rows.append([*row, None, None, None, None])
            continue
        pairs = list(zip(costs[name], costs[case.baseline], strict=True))
        on_nodes = median(own[0] / other[0] for own, other in pairs)
        in_all = median(sum(own) / sum(other) for own, other in pairs)
        rows.append([*row, on_nodes, in_all, case.target, "met" if max(on_nodes, in_all) <= case.target else "missed"])
    return rows


def run(arguments: Sequence[str]) -> int:
    """Run the command."""
    parser = argparse.ArgumentParser(prog="python -m bench items", description=__doc__)
    parser.add_argument("--items", type=int, help="items of the large key; default a million")
    parser.add_argument("--rounds", type=int, help="default 41")
    parser.add_argument("--quick", action="store_true", help="10,000 items and 9 rounds")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    size = options.items if options.items is not None else 10_000 if options.quick else 1_000_000
    rounds = options.rounds if options.rounds is not None else 9 if options.quick else 41
    if size <= RANGE_COUNT or rounds < 1:
        parser.error(f"--items must be more than {RANGE_COUNT}, and --rounds at least 1")
    try:
        with Cluster(3) as cluster, cluster.client(timeout=30) as client:
            cases = prepare(client, size)
            if not options.quick:
                rest(cluster)
            rows = measure(cases, [node.pid for node in cluster.nodes if node.pid], rounds)
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    text = table(["call", "nodes µs", "client µs", "ratio, nodes", "ratio, with client", "target", "result"], rows)
    print(text)
    save(options.json, "items", arguments, rows=rows, text=text)
    return 0
