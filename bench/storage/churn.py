"""``python -m bench churn``: how many short-lived keys a second can a store take without falling behind its garbage?

Keys either expire, or are written and deleted. The first run has no limit on its rate. If garbage piles up in it, short
probes search for the highest rate at which the backlog stays flat, and a long run confirms that rate. Each run has a
new store, and ends as soon as it cannot hold any more. The second part measures the latency of other requests while
many keys expire at the same moment. A full run takes about two hours.
"""

import argparse
import itertools
import math
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench.load import Histogram, LoadError
from bench.machine import cpu_s
from bench.output import save, table
from bench.peers import servers
from bench.storage.churn_load import BATCH, CONNECTIONS, Writers, latency_during
from dynafast.config import ClusterConfig
from dynafast.errors import DynafastError
from dynafast.testing import Cluster

SET = b"SET key:%d " + b"v" * 100
LOADS = {"expiring": (SET + b" EX 5",), "deleted": (SET, b"DEL key:%d")}
STORES = {"kvrocks": "Kvrocks", "one": "dynafast, 1 node", "three": "dynafast, 3 nodes"}
PACE_MIN = 0.98  # of the offered rate
GROWTH_MAX = 0.01  # of the rate: a backlog that grows more slowly is flat
BACKLOG_MAX_S = 10  # of writes
STEP_DOWN = 0.85  # after a rate has failed its confirmation
CONFIRMATIONS_MAX = 4
COLLECTED_MAX_S = 1800.0  # after a mass expiry
P99_SLACK_MS = 20


class Plan(NamedTuple):
    """The size of the benchmark."""

    ramp_s: float = 100.0  # before each measurement, since a key becomes overdue only after about 90 s
    probe_s: float = 40.0
    probes: int = 3
    confirm_s: float = 600.0
    keys: int = 1_000_000  # that expire at once


QUICK = Plan(ramp_s=1.0, probe_s=2.0, probes=1, confirm_s=3.0, keys=5_000)


class Store(NamedTuple):
    """A running store. *backlog* returns the overdue garbage of its worst node; None: the store does not tell."""

    addresses: Sequence[str]
    pids: Sequence[int]
    backlog: Callable[[], int] | None


class Trial(NamedTuple):
    """A run at one rate. Rates are in keys a second, and *backlog* has a sample for each second."""

    offered: float
    rate: float
    seconds: float
    failed: int
    cpu_us: float
    backlog: Sequence[int]

    @property
    def growth(self) -> float:
        """By how many keys a second the backlog has grown, from the first half of the run to the second."""
        half = len(self.backlog) // 2
        return (median(self.backlog[half:]) - median(self.backlog[:half])) / (self.seconds / 2) if half else 0.0

    @property
    def is_lost(self) -> bool:
        """Whether a command has failed, or the backlog has passed its limit. Then the rest of the run is of no use."""
        return self.failed > 0 or max(self.backlog, default=0) > BACKLOG_MAX_S * self.rate

    @property
    def holds(self) -> bool:
        """Whether the store has sustained the offered rate."""
        missing = 0 if math.isinf(self.offered) else (PACE_MIN * self.offered - self.rate) * self.seconds
        has_kept_pace = self.rate > 0 and missing <= CONNECTIONS * BATCH  # so many can be in flight
        return has_kept_pace and not self.is_lost and self.growth <= GROWTH_MAX * self.rate


class MassExpiry(NamedTuple):
    """The latency of other requests. *collected_s* is None if garbage was left in the end."""

    before_ms: float
    during_ms: float
    worst_ms: float  # the highest p99 of any period as long as a probe
    failed: int
    collected_s: float | None

    def misses(self) -> Iterator[str]:
        """Yield each way in which the expiry has missed its targets."""
        if self.collected_s is None:
            yield "left garbage"
        if self.failed:
            yield f"made {self.failed:,} requests fail"
        if self.during_ms > self.before_ms + P99_SLACK_MS:
            yield f"added over {P99_SLACK_MS} ms to the p99"


@contextmanager
def started(name: str, port: str) -> Iterator[Store]:
    """Run one of `STORES`, which syncs every write. *port* is dynafast's setting, ``redis`` or ``resp``."""
    if name == "kvrocks":
        with servers.kvrocks(sync=True) as running:
            yield Store([str(running.resp)], running.pids, None)
        return
    count, options = 1 if name == "one" else 3, [f"--{port}", "127.0.0.1:0"]
    with (
        Cluster(count, durability="group", partitions=ClusterConfig().partitions, options=options) as cluster,
        cluster.client(timeout=30) as client,
    ):

        def backlog() -> int:
            reports = (client.status(at=address)["garbage"] for address in cluster.addresses)
            return max(int(garbage["tombstones"] + garbage["expired"] + garbage["unswept"]) for garbage in reports)

        nodes = cluster.nodes
        yield Store([getattr(node, port) for node in nodes], [node.pid for node in nodes if node.pid], backlog)


def _watch(store: Store, writers: Writers, offered: float) -> Iterator[Trial]:
    """Yield once a second how the run has gone since the first call."""
    began, done_before, spent_before_s = time.monotonic(), writers.done, cpu_s(store.pids)
    backlog = []
    for second in itertools.count(1):
        time.sleep(max(0, began + second - time.monotonic()))
        if store.backlog is not None:
            backlog.append(store.backlog())
        took_s, done = time.monotonic() - began, writers.done - done_before
        cpu_us = 1e6 * (cpu_s(store.pids) - spent_before_s) / max(done, 1)
        yield Trial(offered, done / took_s, took_s, writers.failed, cpu_us, tuple(backlog))


def trial(name: str, port: str, load: str, rate: float, seconds: float, *, plan: Plan) -> Trial:
    """Offer *rate* to a new store, and measure for up to *seconds* once garbage collection has begun."""
    writers = Writers(LOADS[load], rate=rate)
    with started(name, port) as store, writers.running(store.addresses):
        if store.backlog is not None:
            time.sleep(plan.ramp_s)
        found = next(
            so_far
            for so_far in _watch(store, writers, rate)
            if so_far.seconds >= seconds or (so_far.seconds >= plan.probe_s and so_far.is_lost)
        )
    print(
        f"{STORES[name]}, {load}: {found.rate:,.0f} of {rate:,.0f} keys/s for {found.seconds:.0f} s, "
        f"{found.failed:,} failed, backlog {found.growth:+,.0f}/s and at most {max(found.backlog, default=0):,}",
        file=sys.stderr,
    )
    return found


def highest_rate(attempt: Callable[[float, float], Trial], plan: Plan) -> Trial | None:
    """Return the long run at the highest rate that held, or None. *attempt* takes a rate and a duration."""
    unlimited = attempt(math.inf, plan.confirm_s)
    if unlimited.holds:
        return unlimited
    if not unlimited.rate:
        return None
    # What the store has collected at full load, it should also collect at a lower one.
    low, high = max(0.0, unlimited.rate - unlimited.growth) if unlimited.growth > 0 else 0.0, unlimited.rate
    for _ in range(plan.probes):
        middle = (low + high) / 2
        low, high = (middle, high) if attempt(middle, plan.probe_s).holds else (low, middle)
    rate = low or high / 2
    for _ in range(CONFIRMATIONS_MAX):
        if (confirmed := attempt(rate, plan.confirm_s)).holds:
            return confirmed
        rate *= STEP_DOWN
    return None


def _fill(store: Store, keys: int, command: bytes) -> float:
    """Write *keys*, and return how many seconds that took."""
    began, writers = time.monotonic(), Writers([command], keys=keys)
    writers.run(store.addresses)
    if writers.failed:
        raise LoadError(f"up to {writers.failed:,} of {keys:,} keys could not be written")
    return time.monotonic() - began


def mass_expiry(store: Store, plan: Plan) -> MassExpiry:
    """Let all keys expire in the same millisecond, and time other requests until their garbage is gone."""
    fill_s = 10 * _fill(store, plan.keys // 10, SET.replace(b"key:", b"live:"))  # an estimate
    expiry = time.time() + 2 * (fill_s + plan.probe_s)
    _fill(store, plan.keys, SET + b" PXAT %d" % (1000 * expiry))
    if (rest_s := expiry - plan.probe_s - time.time()) < 0:
        raise LoadError("the keys were not written in time for their expiry: run this on an idle machine")
    time.sleep(rest_s)
    period = partial(latency_during, store.addresses[0], plan.probe_s)
    before, failed = period()
    during, worst_ms, collected_s = Histogram(), 0.0, None
    while collected_s is None and time.time() < expiry + COLLECTED_MAX_S:
        latency, errors = period()
        during.merge(latency)
        worst_ms, failed = max(worst_ms, latency.ms(99)), failed + errors
        if time.time() >= expiry + plan.ramp_s and not (store.backlog and store.backlog()):
            collected_s = time.time() - expiry
    return MassExpiry(before.ms(99), during.ms(99), worst_ms, failed, collected_s)


def _rates_table(rates: dict[tuple[str, str], Trial | None], plan: Plan) -> str:
    rows = []
    for (name, load), held in rates.items():
        cells = [min(held.rate, held.offered), held.cpu_us, max(held.backlog, default=None)] if held else [None] * 3
        rows.append([STORES[name], load, *cells])
    return table(["store", "keys", f"keys/s for {plan.confirm_s:g} s", "CPU µs per key", "largest backlog"], rows)


def _expiry_table(expiries: dict[str, MassExpiry], plan: Plan) -> str:
    head = [f"{plan.keys:,} keys expire", "p99 ms before", "during", f"in the worst {plan.probe_s:g} s", "failed"]
    return table([*head, "no backlog after s"], [[STORES[name], *found] for name, found in expiries.items()])


def run(arguments: list[str]) -> int:
    """Run the command. Return 1 if no rate held, or a mass expiry missed its target; 2 if a store did not run."""
    parser = argparse.ArgumentParser(prog="python -m bench churn", description=__doc__)
    parser.add_argument("--only", action="append", choices=STORES, help="a store to measure; default: all")
    parser.add_argument("--part", action="append", choices=[*LOADS, "mass-expiry"], help="default: all")
    parser.add_argument("--port", choices=["redis", "resp"], default="redis", help="of dynafast; default: redis")
    parser.add_argument("--confirm", type=float, metavar="SECONDS", help="length of the long runs; default 600")
    parser.add_argument("--quick", action="store_true", help="only check that it runs: too short for any backlog")
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args(arguments)
    plan = QUICK if options.quick else Plan()
    plan = plan._replace(confirm_s=options.confirm or plan.confirm_s)
    rates: dict[tuple[str, str], Trial | None] = {}
    expiries: dict[str, MassExpiry] = {}
    problems = []
    for part in options.part or [*LOADS, "mass-expiry"]:
        for name in options.only or STORES:
            try:
                if part in LOADS:
                    rates[name, part] = highest_rate(partial(trial, name, options.port, part, plan=plan), plan)
                elif name != "kvrocks":  # it does nothing at the moment of expiry
                    with started(name, options.port) as store:
                        expiries[name] = mass_expiry(store, plan)
            except (LoadError, DynafastError, OSError) as error:
                problems.append(f"Not measured: {STORES[name]}, {part}: {error}.")
    paragraphs = [_rates_table(rates, plan)] if rates else []
    if expiries:
        paragraphs.append(_expiry_table(expiries, plan))
    if options.quick:
        paragraphs.append("These runs ended before any garbage was due, so they do not show what a store sustains.")
    text = "\n\n".join([*paragraphs, *problems])
    print(text)
    missed = [f"{STORES[name]}, {load}: no rate held" for (name, load), held in rates.items() if held is None]
    missed += [f"{STORES[name]}: the mass expiry {miss}" for name, found in expiries.items() for miss in found.misses()]
    save(options.json, "churn", arguments, text=text, missed=missed)
    for line in missed:
        print(f"missed: {line}", file=sys.stderr)
    return 2 if problems else 1 if missed else 0
