"""The calls on a counter. The module `aio` checks their arguments, and the simulator runs them too."""

from contextlib import suppress

from dynafast.client.calls import Call
from dynafast.client.counters.adding import Added, add_to_lane
from dynafast.client.counters.folding import STRICT, fold_if_due
from dynafast.client.counters.layout import ZERO, CounterWindow, Lane, Series, Zero, encode
from dynafast.client.counters.memory import memory_of
from dynafast.client.counters.reading import FIRST_COUNT, survey
from dynafast.client.counters.requests import CHECK_S, CounterSteps, Options, View, left_s, prepare, put, subcall
from dynafast.client.results import PutResult
from dynafast.errors import DynafastError, UnavailableError, WriteUncertainError


def add(call: Call, series: Series, amount: int, options: Options) -> CounterSteps[Added]:
    """Add to the window in which the call has begun. *options* are those of the put."""
    window = yield from _present_window(call, series)
    added = yield from add_to_lane(call, window, amount, options)
    if added.has_opened and series.folds and call.random(series.tuning.ripe_count) < 1:
        yield from _look_after(call, window)
    return added


def add_and_read(
    call: Call, series: Series, amount: int, reads: Options, writes: Options
) -> CounterSteps[tuple[Added, View]]:
    """Rule 12: add, and then read the same window, without this client's later increments to the lane."""
    window = yield from _present_window(call, series)
    _, zero_before = memory_of(call._core).heads.get(window.id) or ({}, Zero())
    added = yield from add_to_lane(call, window, amount, writes)
    began = call.after(0)
    try:
        view = yield from read_back(call, window, reads)
    except DynafastError as error:  # a refusal would say that nothing was counted
        raise WriteUncertainError(f"the increment has been counted, but the count is unknown: {error}") from error
    if series.folds:
        yield from fold_if_due(call, view, call.after(0) - began)

    # A reset in between may have taken the later increments away already.
    if view.zero == zero_before:
        rewind(view, added.lane)
    return added, view


def read_back(call: Call, window: CounterWindow, options: Options) -> CounterSteps[View]:
    """Read the window that an increment went to, even if the next one has begun."""
    view, _ = yield from survey(call, window, options)
    return view


def rewind(view: View, lane: Lane) -> None:
    """Give this client's lane the total that it had just after an increment.

    Concurrent calls of one client then get different counts. If 200 share a put, a limit of 5 admits the first five.
    """
    view.lanes = [*(other for other in view.lanes if other.name != lane.name), lane]


def _present_window(call: Call, series: Series) -> CounterSteps[CounterWindow]:
    began = call.after(0)
    yield from prepare(call, series)
    return series.window_at(memory_of(call._core).time(began))


def _look_after(call: Call, window: CounterWindow) -> CounterSteps[None]:
    """Fold a counter that perhaps nobody reads. One new lane in `Tuning.ripe_count` pays for that."""
    began, part = call.after(0), subcall(call, min(CHECK_S, left_s(call) / 4))
    with suppress(DynafastError):
        view, _ = yield from survey(part, window, {"r": 1}, most=FIRST_COUNT)
        yield from fold_if_due(call, view, call.after(0) - began)


def read(call: Call, series: Series, options: Options, *, previous: bool = False) -> CounterSteps[View]:
    """Read the present window, or the *previous* one, and fold it if that is due. *options* are those of the range."""
    yield from prepare(call, series)
    began = call.after(0)
    view = yield from _survey_at(call, series, options, series.length_ms if previous else 0)
    if series.folds:
        yield from fold_if_due(call, view, call.after(0) - began)
    return view


def read_window(call: Call, window: CounterWindow) -> CounterSteps[View]:
    """Read a given window with the cluster's quorum, and write nothing. The client must have heard from a node."""
    view, _ = yield from survey(call, window, {})
    return view


def _survey_at(call: Call, series: Series, options: Options, ago_ms: int) -> CounterSteps[View]:
    """Read the window of a moment. If the response shows that the client's time was wrong, read the right one."""
    began = call.after(0)
    view, _ = yield from survey(call, series.window_at(memory_of(call._core).time(began) - ago_ms), options)
    window = series.window_at(memory_of(call._core).time(began) - ago_ms)
    if window.start != view.window.start:
        view, _ = yield from survey(call, window, options)
    return view


def reset(call: Call, series: Series, to: int) -> CounterSteps[PutResult]:
    """Rule 9: move the zero to the total that a strict read shows. Nothing is deleted."""
    call._check_may_write()
    yield from prepare(call, series)
    strict = subcall(call, left_s(call))
    try:
        view = yield from _survey_at(strict, series, STRICT, 0)
        window, zero = view.window, encode(next_zero(view, to))
        return (yield from put(strict, window, window.prefix + ZERO, zero, view.zero_context, STRICT))
    except UnavailableError as error:
        error.advice = "A reset needs a quorum of the key's own replicas"
        raise


def next_zero(view: View, to: int) -> Zero:
    """Return the zero with which a view has the value *to*."""
    return Zero(view.zero.generation + 1, view.time, view.total() - to)
