"""The requests that all calls on a counter share: the first contact, the check of the key, ranges and puts."""

from collections.abc import Generator
from dataclasses import dataclass, field
from math import inf
from typing import Any

from dynafast._ext.client.messages import Request
from dynafast._ext.clock import MAX_OFFSET_MS, to_ms
from dynafast.client.calls import Call, Step
from dynafast.client.counters import layout
from dynafast.client.counters.layout import BASE, MARK, NEVER, ZERO, Base, CounterWindow, Fold, Lane, Series, Zero
from dynafast.client.counters.memory import memory_of
from dynafast.client.results import PutResult
from dynafast.errors import AccessDeniedError, BadRequestError, DynafastError, RefusedError
from dynafast.protocol import Op

CHECK_S = 1.0  # the longest wait for a read on which the call does not depend
CHECK_PAUSE_S = 60.0  # until a check that has failed is repeated
MOMENT_S = 0.001

_NO_FOLD = Fold()

type CounterSteps[T] = Generator[Step, Any, T]
Options = dict[str, object]


@dataclass(slots=True)
class View:
    """What a range has shown of a window.

    Attributes:
        lanes: in the order of their ends.
        reach: no lane that ends by then is missing from the end of *lanes*; `NEVER` if the range is complete.
        time: the cluster's time at the last response.
        is_sloppy: whether a response has counted a fallback, or was degraded.
    """

    window: CounterWindow
    base: Base = field(default_factory=dict)
    zero: Zero = field(default_factory=Zero)
    base_context: bytes | None = None
    zero_context: bytes | None = None
    lanes: list[Lane] = field(default_factory=list)
    reach: int = NEVER
    time: int = 0
    is_sloppy: bool = False

    def take(self, name: bytes, values: list[bytes], context: bytes | None) -> None:
        """Add an item with its siblings. Raises RefusedError if no counter has written it."""
        kind = name[len(self.window.prefix) :]
        try:
            if kind == BASE:
                self.base, self.base_context = layout.read_base(values), context
            elif kind == ZERO:
                self.zero, self.zero_context = layout.read_zero(values), context
            else:
                self.lanes.append(self.window.read_lane(name, values, context))
        except TypeError, ValueError:
            raise layout.foreign_item(self.window.series, name) from None

    def fold(self, era: str) -> Fold:
        """Return what the base says of an era."""
        return self.base.get(era, _NO_FOLD)

    def sum(self, era: str, after: int, until: int) -> int:
        """Add up the lanes of an era that end in a period."""
        return sum(lane.total for lane in self.lanes if lane.era == era and after < lane.end <= until)

    def unfolded(self) -> list[Lane]:
        """Return the lanes that the base does not cover."""
        return [lane for lane in self.lanes if lane.end > self.fold(lane.era).sealed]

    def total(self) -> int:
        """Return the sum of all increments, including those before a reset."""
        return sum(fold.total for fold in self.base.values()) + sum(lane.total for lane in self.unfolded())

    def value(self) -> int:
        """Return the count."""
        return self.total() - self.zero.total


def left_s(call: Call) -> float:
    """Return the seconds that a call has left, or a moment if it has none."""
    return max(call._deadline - call.after(0), MOMENT_S)


def subcall(call: Call, timeout_s: float) -> Call:
    """Return a part of a call that has a timeout of its own, and ignores the client's default quorums."""
    part = Call(call._core, call._owner)
    part._limit(timeout_s)
    return part


def prepare(call: Call, series: Series) -> CounterSteps[None]:
    """Learn the cluster's time, and check that the key has no other items. Both take a request only the first time."""
    core, key = call._core, series.items.head
    if not core.time:
        yield from call._done(None, Request(Op.PING))  # the HELLO brings the time
        if not core.time:
            raise RefusedError("the node's clock is wrong: see dynafast status", code="clock-ahead")
    memory = memory_of(core)
    next_check = memory.next_checks.get(key, -inf)
    if call.after(0) >= next_check:
        next_check = inf if (yield from _check_key(call, series)) else call.after(CHECK_PAUSE_S)
        # The response may have begun a new era.
        memory = memory_of(core)
    memory.next_checks.keep(key, next_check)


def _check_key(call: Call, series: Series) -> CounterSteps[bool]:
    """Raise an error if the key's last item is not a counter's. Return False if no replica has responded in time.

    An increment must not depend on a read, so that is no error.
    """
    part = subcall(call, min(CHECK_S, left_s(call) / 4))
    try:
        page = yield from part.raw_range(series.items, {"r": 1, "reverse": True, "limit": 1})
    except AccessDeniedError, BadRequestError:  # the put would fail too
        raise
    except DynafastError:
        return False
    memory_of(call._core).hear(to_ms(page.time))
    for name, _, _ in page.rows:
        if not name.startswith(MARK):
            raise layout.foreign_item(series, name)
    return True


def scan(
    call: Call, window: CounterWindow, options: Options, after: int, *, most: int = NEVER, pages: int = NEVER
) -> CounterSteps[View]:
    """Read the lanes that end *after* a time, the base and the zero. Stop at *most* lanes, or so many *pages*."""
    view, page_count = View(window), window.series.tuning.page_count
    options = {**options, "prefix": window.prefix, "start": window.after(after), "limit": min(most, page_count)}
    while True:
        page = yield from call.raw_range(window.series.items, options)
        view.time, view.is_sloppy = to_ms(page.time), view.is_sloppy or page.degraded or page.fallbacks > 0
        memory_of(call._core).hear(view.time)
        for name, versions, context in page.rows:
            view.take(name, [version[4] for version in versions], context)
        pages -= 1
        if page.cursor is None:
            return view
        if len(view.lanes) >= most or not pages:
            view.reach = view.lanes[-1].end - 1 if view.lanes else after  # further lanes may have the same end
            return view
        options["cursor"] = page.cursor


def put(
    call: Call,
    window: CounterWindow,
    name: bytes,
    value: bytes,
    context: bytes | None,
    options: Options,
    *,
    has_second_try: bool = False,
    is_second_try: bool = False,
) -> CounterSteps[PutResult]:
    """Write an item of a window. `Exchange` describes the two flags."""
    core = call._core
    if window.expiry < NEVER:
        options = {**options, "ttl": ttl_ms(window, memory_of(core).time(), to_ms(core.time))}
    exchange = call._writing(PutResult, window.series.items.head + name, value, context, options, None)
    exchange.has_second_try = has_second_try
    exchange.is_second_try = is_second_try
    written = yield from exchange
    memory_of(core).hear(to_ms(written._told()))
    return written


def ttl_ms(window: CounterWindow, now: int, stamp: int) -> int:
    """Rule 10: all items of a window expire together. A TTL counts from the put's *stamp*, unless that is far off."""
    return max(1, window.expiry - (stamp if abs(stamp - now) <= MAX_OFFSET_MS else now))
