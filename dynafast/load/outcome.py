"""What a benchmark has found, and what that means. The terminal, JSON and the HTML page show the same."""

from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from functools import cached_property
from typing import Any, NamedTuple

from dynafast.load.histogram import Histogram
from dynafast.load.result import FAILED, Result, successes
from dynafast.load.settings import Settings
from dynafast.load.sla import Verdict, ms_text
from dynafast.load.watch import LongWait
from dynafast.text.wording import count_text, latency_text

BUSY_CORES = 0.85  # a worker that uses more has no time to spare
LAG_MIN_MS = 1.0
SILENCE_MIN_S = 0.2  # the generator looks for silent nodes ten times a second
SILENCE_LONG_S = 1.0  # a shorter silence is named only if a target was missed
SILENCE_ADVICE = "Look for a crash, a frozen machine or a broken link."
# An overloaded node can leave a PING waiting too, so a load that was too much proves no fault.
SILENCE_OR_OVERLOAD_ADVICE = (
    "Overload can cause that, so try a lower load. If it remains, look for a crash, a frozen machine or a broken link."
)
HEADER = ("request", "succeeded", "p50 ms", "p99 ms", "p99.9 ms", "max ms")


class Point(NamedTuple):
    """The requests that ended between the point before and *at_s*. The latencies are those of the successful ones."""

    at_s: float
    done: int
    failed: int
    p50_ms: float
    p99_ms: float
    max_ms: float


@dataclass
class Trial:
    """One load, with its verdicts. *waits* and *unread_logs* come from the slow logs, if requests were too slow."""

    settings: Settings
    result: Result
    timeline: list[Point] = field(default_factory=list)
    unconnected: int = 0
    waits: list[LongWait] = field(default_factory=list)
    unread_logs: dict[str, str] = field(default_factory=dict)
    is_interrupted: bool = False
    node_names: tuple[str, ...] = ()

    @cached_property
    def latency(self) -> Histogram:
        """The latency of the requests that succeeded."""
        return successes(self.result.latency)

    @cached_property
    def verdicts(self) -> list[Verdict]:
        """The verdict on each SLA. Without an SLA, all requests must succeed. A wrong value is never allowed.

        An interrupted load meets no target, since its rest might have missed it.
        """
        done, failures = self.result.done, self.result.failed + self.result.unsent
        if self.is_interrupted:
            share = f"{self.result.seconds:.1f} of {self.settings.seconds:g} s"
            verdicts = [Verdict(False, f"No verdict: the load was interrupted after {share}.")]
        elif self.settings.slas:
            verdicts = [sla.judge(self.latency, failures) for sla in self.settings.slas]
        elif done and not failures:
            verdicts = [Verdict(True, "All requests succeeded.")]
        else:
            verdicts = [Verdict(False, f"Only {done:,} of {count_text(done + failures, 'request')} succeeded.")]
        if self.result.wrong:
            verdicts.append(Verdict(False, f"The cluster returned {count_text(self.result.wrong, 'wrong value')}."))
        return verdicts

    @property
    def met(self) -> bool:
        """Whether all targets were met."""
        return all(verdict.met for verdict in self.verdicts)

    @property
    def bottleneck(self) -> str | None:
        """Why the generator itself has limited the result, and the remedy; None if it has not."""
        cores = self.result.client_cores / self.settings.processes
        if cores > BUSY_CORES:
            return f"its processes were {cores:.0%} busy. Raise --processes"
        for percentile in [sla.percentile for sla in self.settings.slas] or [99]:
            lag_ms = self.result.lag.ms(percentile)
            if lag_ms > max(LAG_MIN_MS, self.result.all.ms(percentile) / 2):
                return f"at p{percentile:g}, it sent requests {ms_text(lag_ms)} ms late. Give it an idle machine"
        return None

    @property
    def silent_nodes(self) -> dict[str, float]:
        """The name of each node that has stopped responding -> for how many seconds. The longest comes first."""
        least_s = SILENCE_LONG_S if self.met else SILENCE_MIN_S
        silences = sorted(self.result.silences.items(), key=lambda silence: -silence[1])
        return {self.node_names[node]: round(seconds, 1) for node, seconds in silences if seconds >= least_s}

    @property
    def summary(self) -> str:
        """The rate that was served, and the load that was offered."""
        result = self.result
        load = f"{self.settings.concurrency_at(None):,} in flight"
        if result.offered:
            load = f"{result.offered:,.0f}/s offered"
        return f"{result.rate:,.0f} requests/s for {result.seconds:.1f} s, with {load}"

    @property
    def step(self) -> str:
        """This load as one line of a search."""
        return f"{self.result.offered:,.0f}/s: {min(self.verdicts).text.partition('. ')[0].removesuffix('.')}"

    def kinds(self) -> dict[str, Histogram]:
        """Return the latency of each kind of request that has succeeded."""
        return {kind: one for kind, one in self.result.latency.items() if one and kind != FAILED}

    def rows(self) -> list[tuple[str, ...]]:
        """Return the table under `HEADER`."""
        kinds = self.kinds()
        if len(kinds) > 1:
            kinds["all"] = self.latency
        return [
            (kind, str(len(one)), *(ms_text(one.ms(percentile)) for percentile in (50, 99, 99.9, 100)))
            for kind, one in kinds.items()
        ]

    def notes(self) -> Iterator[str]:
        """Yield what a reader must know besides the table and the verdicts."""
        result = self.result
        if result.failed:
            yield f"{count_text(result.failed, 'request')} failed: {result.errors_text}."
        if result.queued or result.unsent:
            yield (
                f"{count_text(result.queued + result.unsent, 'request')} had to wait, and {result.unsent:,} went "
                f"unsent. At most {self.settings.concurrency_at(result.offered):,} may be in flight (--concurrency)."
            )
        if silent := self.silent_nodes:
            nodes = ", ".join(f"{name} for {seconds:g} s" for name, seconds in silent.items())
            yield f"Stopped responding: {nodes}. {SILENCE_ADVICE if self.met else SILENCE_OR_OVERLOAD_ADVICE}"
        if self.unconnected:
            yield f"{count_text(self.unconnected, 'connection')} could not be made: see dynafast status."
        if result.retries or result.lost_connections:
            yield f"Lost connections: {result.lost_connections:,}. Retries: {result.retries:,}."
        if self.bottleneck:
            yield f"The load generator was a bottleneck: {self.bottleneck}."
        if self.settings.slas and not result.offered:
            yield "Without --rate, the load slows down with the cluster, so the percentiles understate stalls."
        if not self.met and (self.waits or not self.is_interrupted):
            yield from self._causes()

    def _causes(self) -> Iterator[str]:
        was_slow = any(self.latency.max_ms > sla.limit_ms for sla in self.settings.slas)
        if self.waits:
            waits = "; ".join(f"{wait.node} waited {latency_text(wait.ms)} for {wait.cause}" for wait in self.waits)
            yield f"Longest waits in the slow logs: {waits}."
        elif was_slow and not self.unread_logs and not self.silent_nodes:
            yield "The slow logs show no long wait. They miss short ones, and time in the network or in a frozen node."
        for node, reason in self.unread_logs.items():
            yield f"The slow log of {node} could not be read: {reason}."

    def json(self) -> dict[str, Any]:
        """Return the load's metrics and verdicts."""
        return self.result.json() | {
            "met": self.met,
            "verdicts": [verdict._asdict() for verdict in self.verdicts],
            "succeeded": self.latency.json(),
            "bottleneck": self.bottleneck,
            "silent_nodes": self.silent_nodes,
            "waits": [wait._asdict() for wait in self.waits],
            "timeline": [point._asdict() for point in self.timeline],
        }


@dataclass
class Outcome:
    """All loads of a benchmark. Only a search has several."""

    settings: Settings
    prefix: str
    trials: list[Trial]
    is_interrupted: bool = False

    @property
    def met(self) -> bool:
        """Whether the benchmark has run to its end, and has met its targets."""
        return self.main.met and not self.is_interrupted

    @property
    def main(self) -> Trial:
        """The load to show: one with a wrong value, or else the fastest that met its targets, or else the last."""
        wrong = [trial for trial in self.trials if trial.result.wrong]
        met = [trial for trial in self.trials if trial.met]  # a search only goes up after these
        return (wrong or met or self.trials)[-1]

    def verdicts(self) -> Iterator[Verdict]:
        """Yield the verdicts on the main load, and the result of a search."""
        yield from self.main.verdicts
        rate = self.main.result.offered
        if self.settings.find_rate and self.is_interrupted:
            so_far = f"The highest rate that had met the SLA was {rate:,.0f}/s" if self.main.met else "It has no result"
            yield Verdict(False, f"The search was interrupted. {so_far}.")
        elif self.settings.find_rate and self.main.met:
            capped = (
                " That is the limit of --rate, so the cluster may serve more." if rate == self.settings.rate else ""
            )
            yield Verdict(True, f"Highest rate that met the SLA: {rate:,.0f} requests/s.{capped}")
        elif self.settings.find_rate and not self.main.result.wrong:
            yield Verdict(False, f"No rate met the SLA, down to {rate:,.0f}/s. Lower rates need more --seconds.")

    def notes(self) -> Iterator[str]:
        """Yield the notes on the main load, and on the next higher rate of a search, which show what limits it."""
        yield from self.main.notes()
        higher = [trial for trial in self.trials if (trial.result.offered or 0) > (self.main.result.offered or 0)]
        if higher and self.main.met:
            yield from (f"At {higher[-1].result.offered:,.0f}/s: {note}" for note in higher[-1].notes())

    def json(self) -> dict[str, Any]:
        """Return the metrics of the main load, with the settings, and the steps of a search."""
        found = self.main.json() | {
            "met": self.met,
            "interrupted": self.is_interrupted,
            "workload": asdict(self.settings.workload) | {"prefix": self.prefix},
            "quorums": dict(self.settings.quorums),
            "notes": list(self.notes()),
        }
        if self.settings.find_rate:
            found["found_rate"] = self.main.result.offered if self.met else None
            found["trials"] = [trial.json() for trial in self.trials]
        return found
