"""`LoadResult`: what `run_load` has measured, and the assertion of an SLA."""

from collections import Counter
from collections.abc import Iterator
from math import ceil

from dynafast.load.histogram import Histogram
from dynafast.load.sla import Sla, ms_text
from dynafast.text.wording import count_text

PERIODS_MAX = 12  # rows of the table
SLICES_PER_PERIOD = 5  # a plot needs more points than the table has rows
MESSAGE_MAX = 200


class LoadResult:
    """The outcome of all calls of a load. As text, it is a table of latency over time, with the events and errors.

    Attributes:
        requests: how many calls were due.
        errors: name of an exception class -> how many calls raised it. Calls that had not ended when the load timed
            out are under "unfinished", and those that had not begun under "unsent".
        first_errors: name of an exception class -> the first such exception.
        events: (seconds from the start, name) of each event that was run.
        problems: why the load can meet no SLA, one sentence each: an assertion failed, an event came after the load,
            or the load ended early.
    """

    def __init__(self, rate: float, requests: int) -> None:
        self.requests = requests
        self.errors: Counter[str] = Counter()
        self.first_errors: dict[str, Exception] = {}
        self.events: list[tuple[float, str]] = []
        self.problems: list[str] = []
        self._assertion: AssertionError | None = None  # the first
        self.latency = Histogram()  # of the calls that succeeded
        self._rate = rate
        self._period_calls = ceil(rate * ceil(requests / rate / PERIODS_MAX))
        self._period_count = ceil(requests / self._period_calls)
        self._slices = [Histogram() for _ in range(self._period_count * SLICES_PER_PERIOD)]

    @property
    def failed(self) -> int:
        """How many calls did not succeed."""
        return self.requests - len(self.latency)

    def percentile_ms(self, percentile: float) -> float:
        """Return the milliseconds within which *percentile* percent of all calls succeeded; infinity if fewer did."""
        if not 0 <= percentile <= 100:
            raise ValueError(f"a percentile must be from 0 to 100, got {percentile}")
        return self.latency.ms(percentile, failures=self.failed)

    def assert_sla(self, sla: str, *more: str) -> None:
        """Raise AssertionError unless all targets were met. Write each as in ``"p99.9=300ms"``.

        Calls that did not succeed count as too slow. It also fails if there were too few calls for a percentile, or if
        the load has any `problems`.
        """
        __tracebackhide__ = True  # pytest shows the test's line instead
        verdicts = [Sla.parse(text).judge(self.latency, self.failed) for text in (sla, *more)]
        reasons = [verdict.text for verdict in verdicts if not verdict.met] + self.problems
        if reasons:
            raise AssertionError("\n".join([*reasons, "", self._table()])) from self._assertion

    def __repr__(self) -> str:
        return f"<LoadResult of {count_text(self.requests, 'call')}, {self.failed:,} failed>"

    def __str__(self) -> str:
        return "\n".join([self._table(), *self.problems])

    def _table(self) -> str:
        lines = ["".join(f"{cell:>9}" for cell in cells) + f"  {events}".rstrip() for *cells, events in self._rows()]
        for name, count in self.errors.most_common():
            example = f", first: {self.first_errors[name]!s:.{MESSAGE_MAX}}" if name in self.first_errors else ""
            lines.append(f"{count:,} {name}{example}")
        return "\n".join(lines)

    def _rows(self) -> Iterator[tuple[object, ...]]:
        yield "due from", "calls", "failed", "p50 ms", "p99 ms", "max ms", "events" if self.events else ""
        period_s, last = self._period_calls / self._rate, self._period_count - 1
        for index in range(self._period_count):
            latency = Histogram().merge(*self._slices[index * SLICES_PER_PERIOD : (index + 1) * SLICES_PER_PERIOD])
            calls = min(self._period_calls, self.requests - index * self._period_calls)
            events = [f"{name} at {at_s:.1f} s" for at_s, name in self.events if min(at_s // period_s, last) == index]
            yield f"{index * period_s:.0f} s", *_cells(calls, latency), ", ".join(events)
        yield "all", *_cells(self.requests, self.latency), ""

    def _timeline(self) -> Iterator[tuple[float, int, Histogram]]:
        """Yield for each slice when its first call was due, how many were due, and the latencies of the successes."""
        first = 0
        for number, latency in enumerate(self._slices, 1):
            end = min(ceil(number * self._period_calls / SLICES_PER_PERIOD), self.requests)
            if end > first:
                yield first / self._rate, end - first, latency
            first = end

    def _add(self, index: int, took_s: float, error: Exception | None) -> None:
        """Count the call with this index, from 0."""
        if error is None:
            for histogram in (self.latency, self._slices[index * SLICES_PER_PERIOD // self._period_calls]):
                histogram.add([(round(took_s * 1e9), 1)])
        else:
            self.errors[type(error).__name__] += 1
            self.first_errors.setdefault(type(error).__name__, error)

    def _note_assertion(self, error: BaseException, place: str, earlier: BaseException | None) -> None:
        """Make a problem of the first failed assertion. *place* names the call or the thread that *error* has ended."""
        if self._assertion is None:
            self._assertion = find_assertion(error, earlier)
            if self._assertion is not None:
                text = f"{self._assertion!s:.{MESSAGE_MAX}}" or "it has no message"
                self.problems.append(f"An assertion failed in {place}, which no SLA allows: {text}")


def find_assertion(error: BaseException, earlier: BaseException | None) -> AssertionError | None:
    """Return a failed assertion, wherever it is in *error*.

    The *earlier* exception is none of the load's: its caller is handling it.
    """
    return next((one for one in _related(error, earlier) if isinstance(one, AssertionError)), None)


def _related(error: BaseException, without: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception, the members of groups, and the exceptions that have led to any of them."""
    found, seen = [error], {id(error), id(without)}
    for one in found:  # grows meanwhile
        yield one
        members = one.exceptions if isinstance(one, BaseExceptionGroup) else ()
        for other in (*members, one.__cause__, None if one.__suppress_context__ else one.__context__):
            if other is not None and id(other) not in seen:
                seen.add(id(other))
                found.append(other)


def _cells(calls: int, latency: Histogram) -> list[object]:
    return [calls, calls - len(latency), *(ms_text(latency.ms(p)) if latency else "-" for p in (50, 99, 100))]
