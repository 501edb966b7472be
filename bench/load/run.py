"""Runs loads with `dynafast.load`, keeps their ticks, and measures the CPU time of the servers."""

import dataclasses
import math
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

from bench.load.target import ETCD
from bench.machine import cpu_s
from dynafast.load.errors import LoadError
from dynafast.load.generator import generating
from dynafast.load.plan import Pace, Plan
from dynafast.load.result import Result as GeneratorResult
from dynafast.load.result import Tick
from dynafast.load.target import Target
from dynafast.load.workload import Workload

FILL_MAX_S = 1800.0


@dataclass(kw_only=True)
class Result(GeneratorResult):
    """The results of a load.

    Attributes:
        server_cores: CPU time of the servers per second; None if no process ids were given.
        ticks: the progress, tick by tick.
    """

    server_cores: float | None = None
    ticks: list[Tick] = field(default_factory=list)

    @property
    def server_us(self) -> float | None:
        """Processor time of the servers per request, in microseconds."""
        return self.server_cores / self.rate * 1e6 if self.server_cores is not None and self.rate else None

    def json(self) -> dict[str, object]:
        """Return the results as JSON objects. Of the ticks, only some percentiles are included."""
        return super().json() | {
            "server_cores": self.server_cores,
            "server_us": self.server_us,
            "all": self.all.json(),
            "ticks": [
                [tick.at_s, tick.done, tick.failed, tick.latency.ms(50), tick.latency.ms(99), tick.latency.ms(99.9)]
                for tick in self.ticks
            ],
        }

    def must_be_right(self, *, what: str = "the load") -> Result:
        """Return self. Raises `LoadError` if a request has failed or an answer was wrong."""
        if self.failed:
            raise LoadError(f"{what}: {self.failed} of {self.failed + self.done} requests failed: {self.errors}")
        return self


def fill(
    target: Target,
    workload: Workload,
    *,
    processes: int = 1,
    depth: int = 64,
    timeout: float = 10.0,
    strict: bool = True,
    on_tick: Callable[[Tick], None] | None = None,
) -> Result:
    """Write each record of the workload once. If *strict*, raises `LoadError` unless all of them were written."""
    nodes = len(target.nodes)
    connections = math.ceil(processes / nodes) * nodes * 2
    # Limit the bytes under way, for the memory of client and servers, and for etcd's window of 64 kB.
    largest = workload.size_max + 200
    bound = 40_000 if target.codec == ETCD else 8 << 20
    depth = max(1, min(depth, bound // largest))
    # A node that changes an atomic key for the first time needs one trip more, and clients ask the same node later.
    owners = target.owners if target.codec.endswith(":ATOMIC") else b""
    plan = Plan(
        target=dataclasses.replace(target, owners=owners),
        workload=workload.only("updates"),
        in_sequence=True,
        connections=connections,
        concurrency=connections * depth,
        processes=processes,
        seconds=FILL_MAX_S,
        timeout=timeout,
        requests=workload.records,
    )
    result = _measure(plan, pids=(), on_tick=on_tick)
    if strict and result.done != workload.records:
        raise LoadError(f"wrote {result.done} of {workload.records} records: {result.errors or 'not in time'}")
    return result


def run(
    target: Target,
    workload: Workload,
    *,
    connections: int = 50,
    depth: int = 1,
    processes: int = 1,
    seconds: float = 10.0,
    requests: int | None = None,
    warmup: float = 1.0,
    paces: Sequence[Pace] = (),
    pids: Iterable[int] = (),
    timeout: float = 10.0,
    drain: float | None = None,
    tick: float = 1.0,
    seed: int = 0,
    on_tick: Callable[[Tick], None] | None = None,
) -> Result:
    """Run a load on records that `fill` has written, and return the results.

    Args:
        target: the servers.
        workload: the requests.
        connections: the number of connections, of all processes to all nodes. If the target has owners, each node gets
            the same number, so there may be some more; the number of requests under way stays the same.
        depth: the largest number of requests under way on each connection.
        processes: the number of processes of the load generator.
        seconds: the length of the load after the warm-up. With *paces*, their sum counts instead.
        requests: end earlier, after this many requests, including those of the warm-up.
        warmup: seconds before the load, which do not count.
        paces: for an open loop: (seconds, requests per second), one after the other. The warm-up has the first pace.
            Empty: a closed loop.
        pids: the processes of the servers, to measure their processor time.
        timeout: seconds after which a request has failed.
        drain: seconds to wait for responses after the load; None: until each request has ended or timed out.
        tick: seconds between two ticks.
        seed: for the random choice of keys.
        on_tick: called with each tick.

    Raises:
        LoadError: the processes did not start, or could not connect.
    """
    plan = Plan(
        target=target,
        workload=workload,
        connections=connections,
        concurrency=connections * depth,
        processes=processes,
        seconds=sum(pace[0] for pace in paces) if paces else seconds,
        warmup=warmup,
        paces=tuple(paces),
        timeout=timeout,
        drain=drain,
        tick=tick,
        seed=seed,
        requests=requests,
    )
    return _measure(plan, pids=tuple(pids), on_tick=on_tick)


def _measure(plan: Plan, *, pids: tuple[int, ...], on_tick: Callable[[Tick], None] | None) -> Result:
    ticks = []
    with generating(plan) as generator:
        time.sleep(max(0.0, generator.begins_at - time.monotonic()))
        used_s, begun = cpu_s(pids), time.monotonic()
        for tick in generator.ticks():
            ticks.append(tick)
            if on_tick:
                on_tick(tick)
        cores = (cpu_s(pids) - used_s) / (time.monotonic() - begun)
    return Result(**vars(generator.result), server_cores=cores if pids else None, ticks=ticks)
