"""Sets the share of the event loop that background work gets, from the latency of requests.

Source: Dynamo (SOSP 2007), section 6.5. The paper compares latencies with a preset threshold. No preset fits both one
rack and three continents, so the threshold follows a *baseline*: the latency of times without background work. Each
kind of request has its own. Otherwise puts that wait for a distant zone would hide the delays of all gets.

The controller decides once for each *sample window*. The share halves if more than one request in twenty is over the
threshold of its kind. Otherwise it grows for as long as work waits for it.

Work that never rests leaves no time to measure a baseline, so a *probe* makes that time: all work drops to a trickle,
even work with a larger guarantee. A probe runs whenever requests lack a valid baseline. A node that has had work since
its start has none yet, and a baseline expires in two ways:

* It has permitted more than the smallest share for `BASELINE_LIFE_COUNT` windows. It may be too high, for example if
  it was measured during a spike.
* It has kept the share low for `LOW_MAX_NS`. It may be too low, for example if a near replica has failed and requests
  must wait for a distant one.

While the node is *idle*, with next to no requests, work runs at full speed. The controller then continues where it
left off, so that requests which come in bursts are judged like steady ones.
"""

from collections import defaultdict, deque
from collections.abc import Mapping, Sequence

Latencies = Mapping[str, Sequence[float]]  # in nanoseconds, by kind of request; no kind is empty

SHARE_MIN = 0.1  # with less, streams take longer, and the p99 of requests is no better
TRICKLE = 0.05  # the share during a probe
GROWTH = 1.25  # of the share, with each window
PERCENTILE = 95  # a window has too few requests for a higher one
TOLERANCE = 1.25  # the threshold is so many times the baseline,
SLACK_NS = 1_000_000  # plus this, since any work makes a request wait for a slice
SAMPLES_MIN_COUNT = 20  # of a window
IDLE_NS = 500_000_000  # a node that has fewer requests in this time has nobody to protect
REST_NS = 1_000_000_000  # without work, after which latencies count toward the baseline
LOW_SHARE = 2 * SHARE_MIN
LOW_MAX_NS = 5_000_000_000  # below `LOW_SHARE`, after which the baselines expire
BASELINE_LIFE_COUNT = 100  # windows, so that a probe of two windows takes 2 % of the time at any rate of requests
BASELINE_COUNT = 30  # windows whose latencies are remembered
BASELINE_MIN_COUNT = 7  # with fewer of them, a single outlier sets the threshold
BASELINE_PERCENTILE = 85  # of those, so that chance halves the share too seldom to keep it down


def percentile(samples: Sequence[float], percent: int) -> float:
    """Return the smallest of *samples* (at least one) that *percent* of 100 do not exceed."""
    return sorted(samples)[(percent * len(samples) + 99) // 100 - 1]


def _threshold_ns(latency_ns: float) -> float:
    return TOLERANCE * latency_ns + SLACK_NS


class _Baseline:
    """The latency of one kind of request without background work.

    Attributes:
        life: for how many more windows it may permit work; it has expired at 0 or less.
    """

    def __init__(self) -> None:
        self._windows: deque[float] = deque(maxlen=BASELINE_COUNT)
        self.life = BASELINE_LIFE_COUNT

    @property
    def is_valid(self) -> bool:
        return self.life > 0 and len(self._windows) >= BASELINE_MIN_COUNT

    @property
    def latency_ns(self) -> float:
        return percentile(self._windows or [0], BASELINE_PERCENTILE)

    def record(self, latency_ns: float) -> None:
        """Add a window without work. If the baseline has expired, the window either renews it or begins a new one."""
        if self.life <= 0:
            self.life = BASELINE_LIFE_COUNT
            if max(latency_ns, self.latency_ns) > _threshold_ns(min(latency_ns, self.latency_ns)):
                self._windows.clear()
        self._windows.append(latency_ns)


class Controller:
    """The feedback loop of one node.

    Attributes:
        is_idle: whether the node has next to no requests.
    """

    def __init__(self, now_ns: int) -> None:
        self._share = 1.0  # by the last window
        self.is_idle = False
        self._baselines: defaultdict[str, _Baseline] = defaultdict(_Baseline)
        self._resting_ns = now_ns - REST_NS  # since when there has been next to no work
        self._low_ns = now_ns  # since when work has been kept below `LOW_SHARE`
        self._probed: int | None = None  # how many windows the probe has taken; None: there is none
        self._begin_window(now_ns)

    @property
    def share(self) -> float:
        """The part of the event loop's time that requests can bear, up to 1."""
        if self.is_idle:
            return 1.0
        return TRICKLE if self.is_probing else self._share

    @property
    def is_probing(self) -> bool:
        """Whether all work should keep to `TRICKLE`, whatever is guaranteed to it."""
        return self._probed is not None and not self.is_idle

    def observe(self, now_ns: int, latencies: Latencies, *, worked_ns: int, was_held: bool) -> None:
        """Take what has happened since the last call. *was_held*: background work had to wait for its share."""
        for kind, samples in latencies.items():
            self._latencies.setdefault(kind, []).extend(samples)
            self._count += len(samples)
        self._worked_ns += worked_ns
        self._was_held |= was_held
        if self._share >= LOW_SHARE:
            self._low_ns = now_ns
        if self._count >= SAMPLES_MIN_COUNT:
            if not (self.is_idle and self._has_worked(now_ns)):  # else these requests have met work at full speed
                self._share = min(1.0, max(SHARE_MIN, self._judge(now_ns)))
            self.is_idle = False
            self._begin_window(now_ns)
        elif now_ns - self._begun_ns >= IDLE_NS:
            self.is_idle = True
            self._begin_window(now_ns)

    def _begin_window(self, now_ns: int) -> None:
        self._latencies: dict[str, list[float]] = {}
        self._begun_ns, self._count, self._worked_ns, self._was_held = now_ns, 0, 0, False

    def _has_worked(self, now_ns: int) -> bool:
        return self._was_held or self._worked_ns >= TRICKLE / 2 * (now_ns - self._begun_ns)

    def _judge(self, now_ns: int) -> float:
        """Return the next share. An unused one shrinks, so that new work starts gently."""
        if not self._has_worked(now_ns):
            self._low_ns, self._probed = now_ns, None
            if now_ns - self._resting_ns >= REST_NS:
                self._record_baselines()
            return self._share / GROWTH
        self._resting_ns = now_ns
        if self._probed is not None:
            return self._continue_probe(now_ns, self._probed)
        used_share = self._worked_ns / (now_ns - self._begun_ns)
        is_slow = self._are_many(self._count_slow())
        for baseline in self._baselines.values():
            if is_slow and now_ns - self._low_ns >= LOW_MAX_NS:
                baseline.life = 0
            elif used_share > SHARE_MIN and not is_slow:
                baseline.life -= 1
        if self._are_many(self._count_without_baseline(over_ns=SLACK_NS)):  # faster ones are below any threshold
            self._probed = 0
        if is_slow:
            return min(self._share, used_share) / 2
        return self._share * GROWTH if self._was_held and self._probed is None else self._share

    def _continue_probe(self, now_ns: int, probed: int) -> float:
        """Return the share for after the probe. Work starts gently again if a baseline is new."""
        self._probed = probed + 1
        if probed == 0:  # these requests have still met the work that was in flight
            return self._share
        self._record_baselines()
        if self._are_many(self._count_without_baseline()):
            return SHARE_MIN
        self._low_ns, self._probed = now_ns, None
        return self._share

    def _record_baselines(self) -> None:
        for kind, samples in self._latencies.items():
            self._baselines[kind].record(percentile(samples, PERCENTILE))

    def _are_many(self, count: int) -> bool:
        """Whether *count* requests are enough to set the window's `PERCENTILE`."""
        return 100 * count > (100 - PERCENTILE) * self._count

    def _count_slow(self) -> int:
        """Count the window's requests that are over the threshold of a valid baseline."""
        count = 0
        for kind, samples in self._latencies.items():
            if (baseline := self._baselines[kind]).is_valid:
                count += _count_over(samples, _threshold_ns(baseline.latency_ns))
        return count

    def _count_without_baseline(self, over_ns: float = -1) -> int:
        """Count the window's requests that took over *over_ns*, and whose kind has no valid baseline."""
        lacking = (samples for kind, samples in self._latencies.items() if not self._baselines[kind].is_valid)
        return sum(_count_over(samples, over_ns) for samples in lacking)


def _count_over(samples: Sequence[float], limit_ns: float) -> int:
    return len([sample for sample in samples if sample > limit_ns])
