"""``python -m bench floors``: how far each request is from its floor, the least that its work needs.

The first table has counts, which the machine's load hardly changes. Values have 2 kB, and requests go one at a time.
The floor of a count follows from the guarantees: for example, three replicas store three copies of a value.

The second table has CPU times, and each floor is measured in the same run. That of a request is a server in C which
makes only the necessary sends and fsyncs, plus a write to RocksDB on each replica. These loads have values of 100 bytes
and 50 connections. The floor of background work is RocksDB alone, and that of a client's call is a bare socket.
"""

import argparse
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

from bench.floors import client, counts, rocksdb, times
from bench.floors.rows import Count, Size, Time
from bench.output import save, table
from dynafast import DynafastError

FULL = Size(partitions=1024, calls=600, keys=30_000, seconds=1.0, rounds=3)
QUICK = Size(partitions=16, calls=50, keys=2000, seconds=0.1, rounds=1)

PARTS: Mapping[str, Callable[[Size, rocksdb.RecordCosts], Iterable[Count | Time]]] = {
    "requests": times.requests,
    "redis": counts.redis,
    "native": counts.native,
    "gateway": counts.gateway,
    "light-load": counts.light_load,
    "replacement": counts.replacement,
    "growth": counts.growth,
    "expiry": counts.expiry,
    "client": client.calls,
}


def tables(found_counts: Sequence[Count], found_times: Sequence[Time]) -> str:
    """Return a table of the counts and one of the CPU times. A table without rows is left out."""
    parts = []
    if found_counts:
        rows = [[one.name, one.measured, one.floor, f"{one.target:,g}"] for one in found_counts]
        parts.append(table(["count", "measured", "floor", "target, at most"], rows))
    if found_times:
        rows = [[*one, one.measured / one.floor] for one in found_times]
        parts.append(table(["CPU time", "measured µs", "floor µs", "times the floor"], rows))
    return "\n\n".join(parts)


def missed_targets(found: Iterable[Count]) -> list[str]:
    """Return a line for each count above its target."""
    return [
        f"{one.name}: {one.measured:,.2f}; the target is at most {one.target:,g}"
        for one in found
        if one.measured > one.target
    ]


def run(arguments: Sequence[str]) -> int:
    """Run the command. Its status is 1 if a count misses its target."""
    parser = argparse.ArgumentParser(prog="python -m bench floors", description=__doc__)
    parser.add_argument("--only", action="append", choices=list(PARTS), help="measure this part; may be repeated")
    parser.add_argument("--quick", action="store_true", help="less data, and no expiry, which waits for three minutes")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    size = QUICK if options.quick else FULL
    names = options.only or [name for name in PARTS if not (options.quick and name == "expiry")]
    try:
        store = rocksdb.measure(size.keys)
        rows = [row for name in names for row in PARTS[name](size, store)]
    except DynafastError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    found_counts = [row for row in rows if isinstance(row, Count)]
    found_times = [row for row in rows if isinstance(row, Time)]
    text = tables(found_counts, found_times)
    missed = missed_targets(found_counts)
    print(text, *(f"missed: {line}" for line in missed), sep="\n")
    save(options.json, "floors", arguments, counts=found_counts, times=found_times, text=text, missed=missed)
    return 1 if missed else 0
