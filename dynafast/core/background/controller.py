"""Sets the share of the event loop that background work gets, from the latency of requests.

Source: Dynamo (SOSP 2007), section 6.5. The paper compares latencies with a preset threshold. No preset fits both one
rack and three continents, so the threshold follows the *usual* latency: that of times without background work.

The share halves while requests take longer than that threshold, and otherwise grows for as long as work waits for it.

If it stays low, the work may not be the cause. A *probe* finds out: all work drops to a trickle for a moment,
even work with a larger guarantee. If requests are still slow, the probe measures the usual latency again. For example,
when a near replica fails and requests must wait for a distant one, a stream slows down only for a few seconds. A node
that has had work since its start, such as a replacement, begins with a probe.

While there are next to no requests, work runs at full speed. The verdicts then continue where they left off, so that
requests which come in bursts are judged like steady ones.
"""

from collections import deque
from collections.abc import Sequence

SHARE_MIN = 0.1  # less makes a move slower, but hardly helps requests: they then wait for the news of its seats
TRICKLE = 0.05  # the share during a probe
GROWTH = 1.25  # of the share, with each verdict
PERCENTILE = 95  # a verdict rests on too few requests for a higher one
TOLERANCE = 1.25  # the threshold is so many times the usual latency,
SLACK_NS = 1_000_000  # plus this, since any work makes a request wait for a slice
SAMPLES_MIN_COUNT = 20  # for a verdict
ALONE_NS = 500_000_000  # a node that has fewer requests in this time has nobody to protect
REST_NS = 1_000_000_000  # without work, after which latencies count as usual
LOW_SHARE = 2 * SHARE_MIN
BLAMELESS_NS = 5_000_000_000  # below `LOW_SHARE`, after which a probe begins
USUAL_COUNT = 30  # verdicts whose latencies are remembered
USUAL_MIN_COUNT = 7  # with fewer of them, a single outlier sets the threshold
USUAL_PERCENTILE = 85  # of those, so that chance halves the share too seldom to keep it down


def percentile(samples: Sequence[float], percent: int) -> float:
    """Return the smallest of *samples* (at least one) that *percent* of 100 do not exceed."""
    return sorted(samples)[(percent * len(samples) + 99) // 100 - 1]


class Controller:
    """The feedback loop of one node.

    Attributes:
        alone: whether the node has next to no requests.
    """

    def __init__(self, now_ns: int) -> None:
        self._share = 1.0  # by the last verdict
        self.alone = False
        self._usual: deque[float] = deque(maxlen=USUAL_COUNT)
        self._resting_ns = now_ns - REST_NS  # since when there has been next to no work
        self._low_ns = now_ns  # since when work has been kept below `LOW_SHARE`
        self._probed: int | None = None  # how many verdicts the probe has taken; None: there is none
        self._begin(now_ns)

    @property
    def share(self) -> float:
        """The part of the event loop's time that requests can bear, up to 1."""
        if self.alone:
            return 1.0
        return TRICKLE if self.is_probing else self._share

    @property
    def is_probing(self) -> bool:
        """Whether all work should keep to `TRICKLE`, whatever is guaranteed to it."""
        return self._probed is not None and not self.alone

    def observe(self, now_ns: int, latencies: Sequence[float], *, worked_ns: int, was_held: bool) -> None:
        """Take what has happened since the last call. *was_held*: background work had to wait for its share."""
        self._latencies += latencies
        self._worked_ns += worked_ns
        self._was_held |= was_held
        if self._share >= LOW_SHARE:
            self._low_ns = now_ns
        if len(self._latencies) >= SAMPLES_MIN_COUNT:
            if not (self.alone and self._has_worked(now_ns)):  # else these requests have met work at full speed
                self._share = min(1.0, max(SHARE_MIN, self._judge(now_ns)))
            self.alone = False
            self._begin(now_ns)
        elif now_ns - self._begun_ns >= ALONE_NS:
            self.alone = True
            self._begin(now_ns)

    def _begin(self, now_ns: int) -> None:
        self._latencies: list[float] = []
        self._begun_ns, self._worked_ns, self._was_held = now_ns, 0, False

    def _has_worked(self, now_ns: int) -> bool:
        return self._was_held or self._worked_ns >= TRICKLE / 2 * (now_ns - self._begun_ns)

    def _is_tolerable(self, latency_ns: float) -> bool:
        return latency_ns <= TOLERANCE * percentile(self._usual or [0], USUAL_PERCENTILE) + SLACK_NS

    def _judge(self, now_ns: int) -> float:
        """Return the next share. An unused one shrinks, so that new work starts gently."""
        latency_ns = percentile(self._latencies, PERCENTILE)
        if not self._has_worked(now_ns):
            self._low_ns, self._probed = now_ns, None
            if now_ns - self._resting_ns >= REST_NS:
                self._usual.append(latency_ns)
            return self._share / GROWTH
        self._resting_ns = now_ns
        if self._probed is not None:
            self._continue_probe(now_ns, latency_ns, self._probed)
            return SHARE_MIN
        if self._is_tolerable(latency_ns):
            return self._share * GROWTH if self._was_held else self._share
        if len(self._usual) < USUAL_MIN_COUNT or now_ns - self._low_ns >= BLAMELESS_NS:
            self._probed = 0
            return SHARE_MIN
        return min(self._share, self._worked_ns / (now_ns - self._begun_ns)) / 2

    def _continue_probe(self, now_ns: int, latency_ns: float, probed: int) -> None:
        self._probed = probed + 1
        if probed == 0:  # these requests have still met the work that was in flight
            return
        if probed == 1 and not self._is_tolerable(latency_ns):
            self._usual.clear()
        else:
            self._usual.append(latency_ns)
        if len(self._usual) >= USUAL_MIN_COUNT:
            self._low_ns, self._probed = now_ns, None
