"""The README's figures: tail latency, pauses and rates. Counts are exact, and rates are rounded for their noise."""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.failover import systems as failover
from bench.machine import hardware
from bench.output import table
from bench.peers import command as peers
from bench.peers import systems
from bench.peers.targets import Sample
from bench.sla import cells, goodput
from bench.sla import results as sla
from bench.sla.command import NODES, RATE
from bench.sla.load import KEYS, LIMIT_MS
from bench.storage.maintenance import LIGHT_RATE

Found = Mapping[str, Any]  # the content of a results file

SOURCES = ("sla", "matrix", "maintenance", "sustained", "failover", "peers")
# The name of a system in the failover benchmark -> its title. Each of these syncs and replicates every write.
FAILING_OVER = {
    failover.Dynafast.name: "dynafast, ordinary keys",
    failover.DynafastRedis.name: "dynafast, Redis client",
    failover.Etcd.name: "etcd, defaults",
    failover.RedisTuned.name: "Redis Sentinel, tuned to 2 s",
}
# What is measured, dynafast, the other store, and the load. Every system here syncs each write.
COMPARED = (
    ("3 nodes, ordinary put", systems.THREE, systems.ETCD, "put"),
    ("3 nodes, ordinary get", systems.THREE, systems.ETCD, "get"),
    ("3 nodes, atomic put", systems.ATOMIC, systems.ETCD, "put"),
    ("3 nodes, Redis SET", systems.THREE_REDIS, systems.ETCD, "put"),
    ("1 node, Redis SET", systems.ONE, systems.VALKEY, "SET"),
)


def rounded(number: float, digits: int) -> str:
    """Return *number* with so many significant digits: 14,547 becomes 15,000 with two."""
    return f"{float(f'{number:.{digits}g}'):,.0f}"


def _latency_row(title: str, rate: float, failed: int, tail_ms: float) -> list[object]:
    verdict = ", missed" if failed or tail_ms > LIMIT_MS else ""
    return [title, round(rate), failed, f"{tail_ms:,.0f} ms{verdict}"]


def _latency_rows(results: Mapping[str, Found]) -> Iterator[list[object]]:
    if "latency" in (found := results.get("sla", {})):
        _, failed = sla.counts(found)
        title = f"{NODES} nodes, {KEYS:,} keys: kill, restart, join"
        yield _latency_row(title, found.get("rate", RATE), failed, found["latency"]["p99.9_ms"])
    for size in results.get("maintenance", {}).get("sizes", ()):
        if replace := size.get("replace"):
            title = f"3 nodes, {size['records']:,} keys: node replaced"
            yield _latency_row(title, LIGHT_RATE, replace["failed"], replace["p99.9_ms"])
    if found := results.get("sustained", {}):
        load = min(found["loads"], key=lambda load: load["offered"])  # the other one may be an overload
        title = f"3 nodes, {found['records']:,} keys: read from disk"
        yield _latency_row(title, load["offered"], load["all"]["failed"], load["all"]["p99.9_ms"])


def latency(results: Mapping[str, Found]) -> Iterator[str]:
    """Yield the paragraphs about tail latency."""
    if rows := list(_latency_rows(results)):
        yield "### Tail latency"
        yield f"Dynamo's target is that 99.9 % of requests take at most {LIMIT_MS:.0f} ms."
        yield table(["gets and puts", "per second", "failed", "p99.9"], rows)
    if "matrix" in results:
        summary = cells.summary(results["matrix"]["matrix"])
        yield f"{summary} [One picture](bench/results/{cells.PLOT}) shows them all."
    if "timeline" in results.get("sla", {}):
        yield f"![{sla.PLOT_TITLE}](bench/results/{sla.PLOT})"
    if "goodput" in results.get("sla", {}):
        yield _overload(results["sla"]["goodput"])


def _overload(found: Found) -> str:
    """Say what each store has served in time under the highest load that it was offered."""
    sentences = []
    for name, curve in found["systems"].items():
        point = curve["points"][-1]
        served = rounded(point["goodput"], 3)
        if name == goodput.OURS:
            sentences.append(
                f"When it is offered {point['factor']:g} times its capacity, {name} still completes {served} requests "
                f"a second, each within {goodput.TIMEOUT_MS / 1000:g} s."
            )
        else:
            capacity = rounded(curve["capacity"], 3)
            sentences.append(f"Under such an overload, {name} falls from {capacity} a second to {served}.")
    return " ".join(sentences)


def pauses(found: Found) -> str:
    """Return the table of pauses and lost writes, with its explanation."""
    rows = {row["system"]: row for row in found["rows"]}
    lines = []
    for name, title in FAILING_OVER.items():
        if row := rows.get(name):
            seconds = [f"{row[f'{phase}: pause s']:.2f} s" for phase in ("killed", "cut off")]
            lines.append([title, *seconds, f"{row['writes lost']:,} of {row['acknowledged']:,}"])
    return (
        "### Failover\n\n"
        "One of three machines fails under writes. In the other stores it is the leader, their worst case.\n\n"
        f"{table(['longest pause', 'killed', 'cut off', 'writes lost'], lines)}"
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
    notes = [f"Each store has {found['keys']:,} keys and syncs every write."]
    notes.append("Each cell gives the slowest and the fastest round.")
    notes.append("etcd is linearizable, and ordinary keys are not.")
    if limited:
        notes.append(f"The client may have limited {' and '.join(sorted(limited))}.")
    if len(lines) < len(COMPARED):
        notes.append(f"{len(COMPARED) - len(lines)} of {len(COMPARED)} comparisons have no result.")
    rates = table(["requests per second", "dynafast", "other store"], lines)
    return f"### Throughput\n\n{' '.join(notes)}\n\n{rates}"


def paragraphs(results: Mapping[str, Found]) -> list[str]:
    """Return the README's section, given the results of those `SOURCES` that were measured."""
    parts = list(latency(results))
    parts += [render(results[name]) for name, render in (("failover", pauses), ("peers", speed)) if name in results]
    if parts:
        machines = dict.fromkeys(hardware(found["machine"]) for found in results.values())
        parts.append(f"All servers and clients shared one machine: {' or '.join(machines)}.")
    return parts
