"""The README's two tables. Both compare stores that give the same guarantee, and round to what the noise allows."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from bench.output import table
from bench.peers import command as peers
from bench.peers import systems
from bench.peers.targets import Sample
from bench.shop import results as shop
from bench.shop.outages import OUTAGES
from bench.shop.stores import Dynafast, RedisSentinel

Found = Mapping[str, Any]  # the content of a results file

FAULTS = ("killed", "frozen", "restart", "starved", "two-of-three")  # by their names in `OUTAGES`
# What is measured, dynafast, the other store, and the load. Every system here syncs each write.
COMPARED = (
    ("one node, SET", systems.ONE, systems.KVROCKS, "SET"),
    ("one node, SET", systems.ONE, systems.VALKEY, "SET"),
    ("one node, pipelined SET", systems.ONE, systems.VALKEY, "SET, pipeline 16"),
    ("three nodes, linearizable put", systems.ATOMIC, systems.ETCD, "put"),
    ("three nodes, linearizable get", systems.ATOMIC, systems.ETCD, "get"),
)


def rounded(number: float, digits: int) -> str:
    """Return *number* with so many significant digits: 14,547 becomes 15,000 with two."""
    return f"{float(f'{number:.{digits}g}'):,.0f}"


def _counted(count: int, name: str) -> str:
    return f"{rounded(count, 1)} {name.removesuffix('s') if count == 1 else name}"


def _pages(row: shop.Row) -> str:
    counts = [_counted(row[name], name) for name in ("failed", "slow", "stale", *shop.HARM) if row[name]]
    return ", ".join(counts) or "none"


def availability(found: Found) -> str:
    """Return the table of the shop's pages, with its explanation."""
    rows = {(row["fault"], row["store"]): row for row in found["rows"]}
    titles = {outage.name: outage.title for outage in OUTAGES}
    stores = (Dynafast.name, RedisSentinel.name)
    lines = [
        [title, *(_pages(rows[title, store]) for store in stores)]
        for title in map(titles.__getitem__, FAULTS)
        if all((title, store) in rows for store in stores)
    ]
    return (
        f"A [Django shop](docs/reference/benchmarks.md#a-web-shop) serves {found['visitors']} visitors through a fault "
        f"of {found['fault_s']:g} s. Both stores sync each write on two machines. Redis runs with Sentinel, tuned to "
        "fail over after 2 s. The faults always hit its primary, which is its worst case. The table counts the pages "
        f"that failed or took over {shop.SLOW_S:g} s in one run, rounded to one digit.\n\n"
        f"{table(['machines', 'dynafast', 'Redis'], lines)}\n\n"
        "One machine of three is too few for either store. dynafast refuses at once, so its visitors try more pages. "
        "With `degrade=True`, it serves from that machine."
    )


def _rate(rounds: Sequence[Sample]) -> str:
    """Return the lowest and the highest rate of the rounds."""
    rates = sorted(one["rate"] or 0.0 for one in rounds)
    return " to ".join(dict.fromkeys(rounded(rate, 2) for rate in (rates[0], rates[-1])))


def speed(found: Found) -> str:
    """Return the table of request rates, with its explanation. It leaves out a load that failed in some round."""
    lines, limited = [], set()
    for title, ours, theirs, measure in COMPARED:
        ran = [found["systems"].get(system.label(found["keys"]), {}).get(measure, ()) for system in (ours, theirs)]
        if all(rounds and all(rounds) for rounds in ran):
            names = ("dynafast", theirs.name.partition(",")[0])
            version = re.search(r"\d+\.\d+", found.get("versions", {}).get(theirs.program, ""))
            other = f"{names[1]} {version[0]}" if version else names[1]
            lines.append([title, _rate(ran[0]), f"{other}: {_rate(ran[1])}"])
            busy = [(peers.middle(rounds, "client_cores") or 0) >= peers.BUSY for rounds in ran]
            limited |= {name for name, is_busy in zip(names, busy, strict=True) if is_busy}
    notes = [f"Each store has {found['keys']:,} keys and syncs every write. A range spans the rounds of one run."]
    if limited:
        notes.append(f"The benchmark's client may have been the bottleneck for {' and '.join(sorted(limited))}.")
    if len(lines) < len(COMPARED):
        notes.append(f"{len(COMPARED) - len(lines)} of {len(COMPARED)} comparisons have no result.")
    return f"{' '.join(notes)}\n\n{table(['requests per second', 'dynafast', 'other store'], lines)}"
