"""Measures one operation on several stores, which take turns."""

import base64
import gc
import random
import resource
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from statistics import median
from typing import NamedTuple

from bench.breadth.stores import Store
from bench.load import LoadError
from bench.machine import IDLE_CORES, children, cpu_s, io_bytes

SIZES = {"100 B": 100, "20 kB": 20_000, "1 MB": 1_000_000}
SETTLE_S = 0.02
SETTLE_COUNT_MAX = 25
# A job that takes more CPU time than this is measured only once.
LONG_S = 1.0

_NOISE = base64.b64encode(random.Random(0).randbytes(1_500_000))


class Job(NamedTuple):
    """*run* does *count* operations. *prepare* comes before each run, and is not measured."""

    run: Callable[[], object]
    count: int = 1
    prepare: Callable[[], object] | None = None


# Prepares a store for an operation. What it leaves on the stack ends after the measurement.
SetUp = Callable[[Store, ExitStack], Job]
Operations = dict[str, SetUp]


class Cost(NamedTuple):
    """The CPU time of all servers and of the client, and the bytes that the servers write to the disk."""

    server_us: float
    client_us: float
    disk_bytes: float


def text(size: int) -> bytes:
    """Return ASCII that differs from call to call, and hardly compresses."""
    start = random.randrange(len(_NOISE) - size)
    return _NOISE[start : start + size]


def expect(found: int, wanted: int, what: str) -> None:
    """Raise LoadError if an operation has not done its work."""
    if found != wanted:
        raise LoadError(f"expected {wanted:,} {what}, but got {found:,}")


def _client_s() -> float:
    """Return the CPU time of this process, and of the commands that it has run."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return time.process_time() + ended.ru_utime + ended.ru_stime


def _settle(pids: Sequence[int]) -> None:
    """Wait briefly for the work that follows a load, such as the writes of a third replica."""
    for _ in range(SETTLE_COUNT_MAX):
        before = cpu_s(pids)
        time.sleep(SETTLE_S)
        if cpu_s(pids) - before < SETTLE_S * IDLE_CORES:
            return


def _cost_of(action: Callable[[], object], pids: Sequence[int]) -> Cost:
    written = sum(io_bytes(pid, "write_bytes") for pid in pids)
    server_s = cpu_s(pids)
    client_s = _client_s()
    action()
    client_s = _client_s() - client_s
    server_s = cpu_s(pids) - server_s
    return Cost(1e6 * server_s, 1e6 * client_s, sum(io_bytes(pid, "write_bytes") for pid in pids) - written)


def _turn(store: Store, job: Job, turn_s: float) -> Cost:
    """Repeat a job until it has used *turn_s* of CPU time, and return the cost of one operation."""
    # Lua scripts run in a process that a node starts.
    pids = [*store.pids, *(child for pid in store.pids for child in children(pid))]
    end_s = cpu_s(pids) + _client_s() + turn_s
    runs = 0

    def is_due() -> bool:
        return not runs or cpu_s(pids) + _client_s() < end_s

    def repeat() -> None:
        nonlocal runs
        while is_due():
            job.run()
            runs += 1
        _settle(pids)

    costs = []
    if job.prepare is None:
        costs.append(_cost_of(repeat, pids))
    else:
        while is_due():
            job.prepare()
            costs.append(_cost_of(job.run, pids))
            runs += 1
    return Cost(*(sum(column) / runs / job.count for column in zip(*costs, strict=True)))


def measure(set_up: SetUp, stores: Sequence[Store], *, turns: int, turn_s: float) -> list[Cost]:
    """Return the median cost of an operation on each store."""
    with ExitStack() as stack:
        jobs = [set_up(store, stack) for store in stores]
        _settle([pid for store in stores for pid in store.pids])
        # Otherwise a client would pay for a collection of this program's own objects.
        gc.freeze()
        stack.callback(gc.unfreeze)
        warm_ups = [_turn(store, job, turn_s * store.warm_up) for store, job in zip(stores, jobs, strict=True)]
        samples: list[list[Cost]] = [[] for _ in stores]
        for _ in range(turns):
            for store, job, first, costs in zip(stores, jobs, warm_ups, samples, strict=True):
                is_long = (first.server_us + first.client_us) * job.count > 1e6 * LONG_S
                costs.append(first if is_long else _turn(store, job, turn_s))
    return [Cost(*map(median, zip(*costs, strict=True))) for costs in samples]
