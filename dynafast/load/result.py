"""What a load has measured."""

from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from dynafast.load.histogram import Histogram
from dynafast.load.plan import COUNTERS, Totals

FAILED = "failed"  # in place of their kind, for the requests that failed or were never sent


def successes(kinds: dict[str, Histogram]) -> Histogram:
    """Return the latency of all requests that succeeded."""
    return Histogram().merge(*(histogram for kind, histogram in kinds.items() if kind != FAILED))


@dataclass(frozen=True, slots=True)
class Tick:
    """The progress of a load at one moment.

    Attributes:
        at_s: seconds since the end of the warm-up.
        done, failed: the number of requests since then.
        latency: that of the requests that have ended since the tick before. The last tick includes unsent ones.
        kinds: the same for each kind of request, and for `FAILED`.
    """

    at_s: float
    done: int
    failed: int
    latency: Histogram
    kinds: dict[str, Histogram]


@dataclass(kw_only=True)
class Result:
    """The results of a load. Their size does not depend on the number of requests.

    Attributes:
        seconds: how long the load took.
        offered: requests per second that were due; None in a closed loop.
        rate: successful requests per second.
        done, failed: the numbers of requests that succeeded, and that failed.
        unsent: requests that were due, but still waited for a free slot at the end.
        queued: requests that were sent after such a wait.
        wrong: responses with a wrong value, including those of the warm-up. The others count as failed too.
        retries: attempts of routed requests that failed in a way that another node might not.
        lost_connections: connections that were closed before the end.
        errors: why requests failed -> how many.
        versions: number of values that a get has found -> number of such gets. 16 stands for 16 or more.
        latency: that of each kind of request. Those under `FAILED` count with the time until they were given up.
        lag: in an open loop, how late the generator sent requests although a slot was free.
        client_cores: CPU time of the workers per second.
        extent: a number above those of all records that were inserted, or taken in sequence.
        silences: index of a node -> the longest time in seconds for which it has not responded, even to a PING.
    """

    seconds: float = 0.0
    offered: float | None = None
    rate: float = 0.0
    done: int = 0
    failed: int = 0
    unsent: int = 0
    queued: int = 0
    wrong: int = 0
    retries: int = 0
    lost_connections: int = 0
    errors: dict[str, int] = field(default_factory=dict)
    versions: dict[int, int] = field(default_factory=dict)
    latency: dict[str, Histogram] = field(default_factory=dict)
    lag: Histogram = field(default_factory=Histogram)
    client_cores: float = 0.0
    extent: int = 0
    silences: dict[int, float] = field(default_factory=dict)

    @property
    def all(self) -> Histogram:
        """The latency of all requests, including failed and unsent ones."""
        return Histogram().merge(*self.latency.values())

    @property
    def errors_text(self) -> str:
        """The reasons of failures with their counts, the most frequent first."""
        return ", ".join(f"{reason} ({count:,})" for reason, count in Counter(self.errors).most_common())

    def add_totals(self, totals: Totals, seconds: float) -> None:
        """Add the totals of a worker that has run for *seconds*."""
        for name, count in totals.counters.items():
            setattr(self, name, getattr(self, name) + count)
        self.errors = dict(Counter(self.errors) + Counter(totals.errors))
        self.versions = dict(Counter(self.versions) + Counter(totals.versions))
        self.lag.merge(Histogram.unpack(totals.lag))
        self.extent = max(self.extent, totals.extent)
        for node, silence_ns in totals.silences_ns.items():
            self.silences[node] = max(self.silences.get(node, 0), silence_ns / 1e9)
        self.seconds = max(self.seconds, seconds)
        if seconds:
            self.rate += totals.done_in_time / seconds
            self.client_cores += totals.cpu_s / seconds

    def json(self) -> dict[str, Any]:
        """Return the results as JSON objects."""
        names = ("seconds", "offered", "rate", *COUNTERS, "errors", "versions", "client_cores")
        latency = {kind: histogram.json() for kind, histogram in self.latency.items() if histogram}
        return {name: getattr(self, name) for name in names} | {"latency": latency}
