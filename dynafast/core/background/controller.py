"""Sets the share of the event loop that background work gets, from the latency of requests.

Source: Dynamo (SOSP 2007), section 6.5. The paper compares latencies with a preset threshold. No preset fits both one
rack and three continents, so the threshold follows the *usual* latency: that of times without background work.

The share halves while requests take longer than that threshold, and otherwise grows for as long as work waits for it.
If backing off does not help, the work is not the cause. Then those latencies count as usual too, and the share grows
again. For example, when a near replica fails and requests must wait for a distant one, a stream slows down only for a
few seconds.
"""

from collections import deque
from collections.abc import Sequence

SHARE_MIN = 0.05
GROWTH = 1.25  # of the share, with each verdict
PERCENTILE = 95  # a verdict rests on too few requests for a higher one
TOLERANCE = 1.25  # the threshold is so many times the usual latency,
SLACK_NS = 1_000_000  # plus this, since any work makes a request wait for a slice
SAMPLES_MIN_COUNT = 20  # for a verdict
ALONE_NS = 500_000_000  # a node that has fewer requests in this time has nobody to protect
REST_NS = 1_000_000_000  # without work, after which latencies count as usual
LOW_SHARE = 4 * SHARE_MIN
BLAMELESS_NS = 5_000_000_000  # below `LOW_SHARE`, after which the latencies at the smallest share count as usual
USUAL_COUNT = 30  # verdicts whose latencies are remembered
USUAL_PERCENTILE = 85  # of those, so that chance halves the share too seldom to keep it down


def percentile(samples: Sequence[float], percent: int) -> float:
    """Return the smallest of *samples* (at least one) that *percent* of 100 do not exceed."""
    return sorted(samples)[(percent * len(samples) + 99) // 100 - 1]


class Controller:
    """The feedback loop of one node.

    Attributes:
        share: the part of the event loop's time that requests can bear, up to 1.
        alone: whether the node has next to no requests.
    """

    def __init__(self, now_ns: int) -> None:
        self.share = 1.0
        self.alone = False
        self._usual: deque[float] = deque(maxlen=USUAL_COUNT)
        self._resting_ns = now_ns - REST_NS  # since when there has been next to no work
        self._low_ns = now_ns  # since when work has been kept below `LOW_SHARE`
        self._begin(now_ns)

    def observe(self, now_ns: int, latencies: Sequence[float], *, worked_ns: int, was_held: bool) -> None:
        """Take what has happened since the last call. *was_held*: background work had to wait for its share."""
        self._latencies += latencies
        self._worked_ns += worked_ns
        self._was_held |= was_held
        if self.share >= LOW_SHARE:
            self._low_ns = now_ns
        if len(self._latencies) >= SAMPLES_MIN_COUNT:
            self.share, self.alone = min(1.0, max(SHARE_MIN, self._judge(now_ns))), False
            self._begin(now_ns)
        elif now_ns - self._begun_ns >= ALONE_NS:
            self.share, self.alone = 1.0, True
            self._begin(now_ns)

    def _begin(self, now_ns: int) -> None:
        self._latencies: list[float] = []
        self._begun_ns, self._worked_ns, self._was_held = now_ns, 0, False

    def _judge(self, now_ns: int) -> float:
        """Return the next share. An unused one shrinks, so that new work starts gently."""
        used = self._worked_ns / (now_ns - self._begun_ns)
        latency_ns = percentile(self._latencies, PERCENTILE)
        if used < SHARE_MIN / 2 and not self._was_held:
            self._low_ns = now_ns
            if now_ns - self._resting_ns >= REST_NS:
                self._usual.append(latency_ns)
            return self.share / GROWTH
        self._resting_ns = now_ns
        if self.share == SHARE_MIN and now_ns - self._low_ns >= BLAMELESS_NS:
            self._usual.append(latency_ns)
        if latency_ns > TOLERANCE * percentile(self._usual or [0], USUAL_PERCENTILE) + SLACK_NS:
            return min(self.share, used) / 2
        return self.share * GROWTH if self._was_held else self.share
