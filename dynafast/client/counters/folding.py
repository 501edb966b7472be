"""Folds ended lanes into the base, and deletes them later (rules 6 and 7 of docs/internals/counters.md).

The client has no thread, so a caller pays for each fold. Its work and its time are bounded, and its errors ignored.
"""

from contextlib import suppress
from math import inf
from typing import NamedTuple

from dynafast._ext.client.messages import Request
from dynafast.client.calls import Call
from dynafast.client.counters.layout import (
    BASE,
    Base,
    CounterWindow,
    Fold,
    Lane,
    Tuning,
    encode_base,
    era_name,
    is_later_era,
)
from dynafast.client.counters.memory import memory_of
from dynafast.client.counters.reading import survey
from dynafast.client.counters.requests import CounterSteps, Options, View, left_s, put, scan, subcall
from dynafast.errors import DynafastError, RefusedError
from dynafast.protocol import Op, is_uint

FOLD_S = 0.1  # the time for a fold, unless the cluster has proved slower
FOLD_MAX_S = 3.0
TRIPS = 20  # a fold may take so many times as long as the read before it, or as a round trip between two members
LEAST_TRIPS = 6  # between members, for the horizon and a seal
TRASH_PAGES = 2  # in which a fold looks for lanes to delete; tombstones can fill them until GC has run
STRICT: Options = {"sloppy": False}


class Horizon(NamedTuple):
    """Every write that was acknowledged by *time* is on one of the key's *replicas* (rule 5)."""

    time: int
    era: str
    replicas: int


def fold_if_due(call: Call, view: View, read_s: float) -> CounterSteps[None]:
    """Fold a window if the *view*, whose read has taken *read_s* seconds, shows that this is worth it.

    A fold needs all members, however far away they are. A call that has too little time for that does not begin one.
    """
    memory, window = memory_of(call._core), view.window
    tuning = window.series.tuning
    if call.after(0) < memory.next_folds.get(window.id, -inf) or not is_due(view):
        return
    memory.next_folds.keep(window.id, call.after(tuning.pause_s))
    most_s = left_s(call) / 2
    limit_s = min(max(FOLD_S, memory.fold_s, TRIPS * read_s), FOLD_MAX_S, most_s)
    part = subcall(call, limit_s)
    try:
        call._check_may_write()
        trip_s = yield from ask_longest_trip(part)
        if LEAST_TRIPS * trip_s > most_s:
            return
        if TRIPS * trip_s > limit_s:
            limit_s = min(TRIPS * trip_s, most_s)
            part = subcall(call, limit_s)
        horizon = yield from ask_horizon(part)
        if horizon is not None and (yield from seal(part, window, horizon)):
            memory.next_folds.pop(window.id, None)
    except DynafastError:
        memory.fold_s = 0.0 if part.has_time(0) else 2 * limit_s  # a slow disk must not prevent all folds


def is_due(view: View) -> bool:
    """Whether enough lanes have ended for a seal, or sealed ones have waited long enough for their deletion."""
    tuning = view.window.series.tuning
    has_trash = any(one.old and abs(view.time - one.since) >= tuning.delay_ms for one in view.base.values())
    return has_trash or sum(lane.end <= view.time for lane in view.unfolded()) >= tuning.ripe_count


def ask_longest_trip(call: Call) -> CounterSteps[float]:
    """Return the seconds of a round trip from a node to the most distant member."""
    trip_ms = (yield from call._done(None, Request(Op.PING))).get("trip_ms")
    return trip_ms / 1000 if is_uint(trip_ms) else 0.0


def ask_horizon(call: Call) -> CounterSteps[Horizon | None]:
    """Return the cluster's horizon, or None if it has none now."""
    with suppress(RefusedError):
        match (yield from call._done(None, Request(Op.HORIZON))):
            case {"time_ms": time, "era": era, "replicas": replicas} if all(map(is_uint, (time, era, replicas))):
                return Horizon(time, era_name(call._core.cluster or b"", era), replicas)
    return None


def seal(call: Call, window: CounterWindow, horizon: Horizon) -> CounterSteps[bool]:
    """Rules 6 and 7: add the lanes up to the horizon to the base, and delete those that were sealed long ago.

    Return whether work is left for the next call.
    """
    tuning, reads = window.series.tuning, read_by_all(horizon.replicas)
    view, start = yield from survey(call, window, reads, era=horizon.era, most=tuning.folded_count)
    base = _with_eras(view, horizon.era)
    for era, one in base.items():
        if one.sealed >= start and not is_later_era(era, horizon.era):
            base[era] = sealed(one, era, view, horizon.time)
    swept = memory_of(call._core).swept
    if not any(one.old for one in base.values()):
        swept.pop(window.id, None)  # a lane may have arrived late, or its deletion may have failed
    doomed: list[Lane] = []
    if any(not one.old or abs(view.time - one.since) >= tuning.delay_ms for one in base.values()):
        after = swept.get(window.id, 0)
        trash = yield from scan(call, window, reads, after, most=tuning.deleted_count, pages=TRASH_PAGES)
        doomed = [lane for lane in trash.lanes if lane.end <= deletable(base.get(lane.era, Fold()), view.time, tuning)]
        base = {era: _awaiting_deletion(one, era, trash, view.time) for era, one in base.items()}
    if doomed or base != view.base:
        writes = written_to_all(horizon.replicas)
        yield from put(call, window, window.prefix + BASE, encode_base(base), view.base_context, writes)
    if doomed:
        removals = [(lane.name, lane.context) for lane in doomed]
        yield from call._remove(window.series.items, removals, {}, left_s(call))
        swept.keep(window.id, next((lane for lane in trash.lanes if lane not in doomed), doomed[-1]).end - 1)
    return start < view.reach < horizon.time or len(doomed) >= tuning.deleted_count


def read_by_all(replicas: int) -> Options:
    """Return the options of a seal's reads. An acknowledged increment may be on a single replica."""
    return {**STRICT, "r": replicas}


def written_to_all(replicas: int) -> Options:
    """Return the options of a seal's put. No replica may delete a lane without having the base that covers it."""
    return {**STRICT, "w": replicas, "dw": replicas}


def sealed(one: Fold, era: str, view: View, horizon: int) -> Fold:
    """Return a fold that reaches as far as the horizon and the view do."""
    end = max(one.sealed, min(horizon, view.reach))
    return one._replace(sealed=end, total=one.total + view.sum(era, one.sealed, end))


def deletable(one: Fold, now: int, tuning: Tuning) -> int:
    """Rule 7: return the time by which lanes must end to be deleted. A copy of the cluster needs a lane or its base."""
    return one.old if now >= one.since + tuning.delay_ms else 0


def _awaiting_deletion(one: Fold, era: str, trash: View, now: int) -> Fold:
    """Once the old lanes of an era have been found, let all those that are sealed by now wait for their turn."""
    delay_ms = trash.window.series.tuning.delay_ms
    if one.since >= now + delay_ms:  # the time has been set back
        return one._replace(since=now)
    if one.old and (now < one.since + delay_ms or trash.reach < one.old):
        return one
    if trash.reach < one.sealed or any(lane.era == era and lane.end <= one.sealed for lane in trash.lanes):
        return one._replace(old=one.sealed, since=now)
    return one._replace(old=0)


def _with_eras(view: View, present: str) -> Base:
    """Return the base with an empty fold for each era that it lacks. Readers then begin with the first lane."""
    return dict.fromkeys(sorted({present, *(lane.era for lane in view.lanes)}), Fold()) | view.base
