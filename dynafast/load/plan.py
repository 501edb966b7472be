"""What the load generator and its worker processes tell each other."""

from dataclasses import dataclass
from typing import NamedTuple

from dynafast.load.target import Target
from dynafast.load.workload import Workload

Pace = tuple[float, float]  # seconds, requests per second
COUNTERS = ("done", "failed", "unsent", "wrong", "retries", "queued", "lost_connections")  # of a driver and a result
STOP = "stop"


class Routes(NamedTuple):
    """For each partition, *replicas* indexes of nodes with 2 bytes each, in the order in which to ask them."""

    table: bytes
    replicas: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """One load.

    Attributes:
        target: the servers.
        workload: the requests.
        routes: if given, requests go to the replicas of their keys, and are retried.
        in_sequence: whether to take each record once, whatever the workload's distribution.
        connections: of all processes to all nodes. If keys choose the nodes, it is rounded up so that all get as many.
        concurrency: the most requests in flight. If keys do not choose the nodes, a multiple of *connections*.
        processes: the number of workers.
        seconds: the length of the load after the warm-up.
        warmup: seconds before the load, which do not count.
        paces: the rates of an open loop, one after the other. The warm-up has the first. Empty: a closed loop.
        timeout: seconds after which a request has failed.
        drain: seconds to wait for responses after the load; None: until each request has ended or timed out.
        tick: seconds between two reports.
        seed: for the random choice of keys.
        requests: end after this many, including those of the warm-up.
    """

    target: Target
    workload: Workload
    routes: Routes | None = None
    in_sequence: bool = False
    connections: int
    concurrency: int
    processes: int = 1
    seconds: float
    warmup: float = 0.0
    paces: tuple[Pace, ...] = ()
    timeout: float = 10.0
    drain: float | None = None
    tick: float = 1.0
    seed: int = 0
    requests: int | None = None

    def share(self, total: int, worker: int) -> int:
        """Return one worker's share of a number."""
        return len(range(worker, total, self.processes))

    def connections_of(self, worker: int) -> int:
        """Return how many connections a worker has."""
        connections = max(1, self.share(self.connections, worker))
        if self.routes or self.target.owners:
            connections += -connections % len(self.target.nodes)
        return connections

    def slots_of(self, worker: int) -> int:
        """Return how many requests a worker may have in flight."""
        if self.routes or self.target.owners:
            return max(1, self.share(self.concurrency, worker))
        return self.connections_of(worker) * (self.concurrency // self.connections)


class Totals(NamedTuple):
    """What a worker reports once, at its end."""

    counters: dict[str, int]
    errors: dict[str, int]
    versions: dict[int, int]
    done_in_time: int  # without the responses that came after the end of the load
    cpu_s: float
    lag: bytes
    extent: int
    silences_ns: dict[int, int]  # by the index of the node


class Report(NamedTuple):
    """What a worker reports at each tick: the packed latencies since its last report, by kind of request."""

    at_s: float
    counts: dict[str, bytes]
    totals: Totals | None = None
