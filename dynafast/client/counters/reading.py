"""Reads the lanes and the base of a window so that they fit together (rule 4 of docs/internals/counters.md)."""

from dynafast.client.calls import Call
from dynafast.client.counters.layout import NEVER, Base, CounterWindow, Zero
from dynafast.client.counters.memory import memory_of
from dynafast.client.counters.requests import CounterSteps, Options, View, scan
from dynafast.errors import RefusedError, UnavailableError

FIRST_COUNT = 64  # lanes that a client reads before it knows the base, which may cover them
TRIES = 3


def survey(
    call: Call,
    window: CounterWindow,
    options: Options,
    *,
    era: str | None = None,
    most: int = NEVER,
) -> CounterSteps[tuple[View, int]]:
    """Rule 4: read the zero, then the lanes that end after the base's seal, and then the base again.

    Return the view, and the time after which it lists the lanes. With a remembered base this is one request. *era* is
    the cluster's era, if the caller knows better than the client.
    """

    def start_of(base: Base) -> int:
        return first_unfolded(base, era or memory_of(call._core).era)  # each response can bring a new era

    known = memory_of(call._core).heads.get(window.id)
    base, zero = known or ({}, Zero())
    start = start_of(base)
    view = yield from scan(call, window, options, start, most=most if known else min(most, FIRST_COUNT), pages=1)
    if not (view.reach == NEVER and is_same_zero(view.zero, zero) and is_listed(start_of(view.base), start)):
        for _ in range(TRIES):
            head = view if view.reach == NEVER else (yield from scan(call, window, options, NEVER))
            start = start_of(head.base)
            view = yield from _scan_after_head(call, head, options, start, most)
            if is_listed(start_of(view.base), start):
                break
        else:
            raise UnavailableError("the replicas of the counter keep differing: try again")
    memory = memory_of(call._core)
    memory.heads.keep(window.id, (view.base, view.zero))
    if view.fold(memory.era).sealed > view.time + window.series.tuning.margin_ms:
        raise RefusedError(
            "the counter was folded at a time that is still in the future, so it misses new increments:"
            " upgrade all nodes before you run dynafast reset-clock, and delete the counter's items to start again",
            code="future-time",
        )
    return view, start


def _scan_after_head(call: Call, head: View, options: Options, start: int, most: int) -> CounterSteps[View]:
    """Return the zero of *head*, with lanes and a base that were read afterwards."""
    view = yield from scan(call, head.window, options, start, most=most)
    if view.reach < NEVER:
        last = yield from scan(call, head.window, options, NEVER)
        view.base, view.base_context, view.is_sloppy = last.base, last.base_context, view.is_sloppy or last.is_sloppy
    view.zero, view.zero_context, view.is_sloppy = head.zero, head.zero_context, view.is_sloppy or head.is_sloppy
    return view


def first_unfolded(base: Base, era: str) -> int:
    """Return the time after which lanes must be read. A base that lacks the present *era* may come from the future."""
    return min(fold.sealed for fold in base.values()) if era in base else 0


def is_listed(needed: int, start: int) -> bool:
    """Whether a range from *start* has all lanes that the base needs. It lacks some if the seal has gone back."""
    return start <= needed


def is_same_zero(found: Zero, known: Zero) -> bool:
    """Whether the zero is older than the lanes. A newer one may take away an increment that they lack."""
    return found == known
