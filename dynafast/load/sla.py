"""A latency target such as ``p99.9=300ms``, and the verdict on it."""

import re
from dataclasses import dataclass
from math import ceil, floor, isinf
from typing import NamedTuple, Self

from dynafast.errors import ConfigError
from dynafast.load.histogram import Histogram, share_of
from dynafast.text.wording import count_text

LIMIT_MAX_MS = 120_000  # a histogram cannot tell longer latencies apart
_UNITS_MS = {"us": 0.001, "ms": 1, "s": 1000}
_FORM = re.compile(r"p(\d+(?:\.\d{1,6})?) *= *(\d+(?:\.\d+)?) *(us|ms|s)")


def ms_text(ms: float) -> str:
    """Return a number of milliseconds with about three digits."""
    if ms >= 100:
        return f"{ms:.0f}"
    return f"{ms:.1f}" if ms >= 10 else f"{ms:.2f}"


class Verdict(NamedTuple):
    """Whether a target was met, and a sentence with the reason."""

    met: bool
    text: str


@dataclass(frozen=True, slots=True)
class Sla:
    """At least *percentile* percent of all requests must succeed within *limit_ms*."""

    percentile: float
    limit_ms: float

    @classmethod
    def parse(cls, text: str) -> Self:
        """Return the SLA for a text such as ``p99.9=300ms``. Raises `ConfigError`."""
        found = _FORM.fullmatch(text.strip())
        if found is None:
            raise ConfigError(f"write an SLA as in p99.9=300ms, with the unit us, ms or s; got {text!r}")
        sla = cls(float(found[1]), float(found[2]) * _UNITS_MS[found[3]])
        if not (0 < sla.percentile <= 100 and 0 < sla.limit_ms <= LIMIT_MAX_MS):
            raise ConfigError(f"an SLA needs a percentile up to 100 and a limit up to 120s, both above 0; got {text!r}")
        return sla

    def __str__(self) -> str:
        return f"p{self.percentile:.9g}={self.limit_ms:g}ms"

    @property
    def requests_min(self) -> int:
        """The fewest requests that show the percentile, for example 1,000 for p99.9."""
        return 1 if self.percentile == 100 else ceil(1 / (1 - share_of(self.percentile)))

    def allowed(self, requests: int) -> int:
        """Return how many of so many requests may fail or be too slow."""
        return floor(requests * (1 - share_of(self.percentile)))

    def judge(self, latency: Histogram, failures: int) -> Verdict:
        """Judge the *latency* of the requests that succeeded. *failures* includes requests that were never sent."""
        requests, slow = len(latency) + failures, latency.slower_than(self.limit_ms)
        total, name = count_text(requests, "request"), f"p{self.percentile:.9g}"
        if requests < self.requests_min and slow + failures <= self.allowed(self.requests_min):
            remedy = f"{name} needs at least {self.requests_min:,}. Run for longer, or at a higher rate"
            return Verdict(False, f"SLA {self} not shown: the load had {total}, but {remedy}.")
        ms = latency.ms(self.percentile, failures=failures)
        measured = "too many requests failed" if isinf(ms) else f"{name} is {ms_text(ms)} ms"
        if slow + failures <= self.allowed(requests):
            return Verdict(True, f"SLA {self} met: {measured}.")
        counts = f"Of {total}, {slow:,} exceeded the limit and {failures:,} failed or went unsent"
        return Verdict(False, f"SLA {self} missed: {measured}. {counts}; the SLA allows {self.allowed(requests):,}.")
