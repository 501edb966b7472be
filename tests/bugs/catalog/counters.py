"""The injected bugs of counters, by the numbers of their rules in docs/internals/counters.md."""

from collections.abc import Callable
from typing import Any

from dynafast._ext.client.exchange import Wait, advance
from dynafast._ext.clock import to_ms
from dynafast._ext.request.view import Peer
from dynafast.client.calls import Call
from dynafast.client.counters import adding, calls, folding, layout, reading, requests
from dynafast.client.counters.adding import Increments
from dynafast.client.counters.layout import NEVER, CounterWindow, Fold, Lane, Series, StoredFold
from dynafast.client.counters.requests import CounterSteps, Options, View
from dynafast.client.results import PutResult
from dynafast.core.cluster import identity
from dynafast.core.requests import horizon
from dynafast.core.requests.horizon import Horizon
from dynafast.sim.bugs.patches import Bug, Function, applied, around, expecting, instead, nothing, showing, skipped


def _in_a_new_lane(
    send: Function, call: Call, window: CounterWindow, key: bytes, batch: Increments, *rest: object
) -> object:
    batch.lane = None
    return send(call, window, key, batch, *rest)


def _with_the_same_number(restart: Function, batch: Increments, lane: Lane, tombstone: bytes) -> object:
    return restart(batch, lane._replace(number=lane.number - 1), tombstone)


def _by_the_response(window: CounterWindow, lane: Lane, written: PutResult) -> bool:
    return window.start <= to_ms(written._told()) <= lane.end


def _with_the_first_base(scan: Function, call: Call, head: View, *rest: object) -> CounterSteps[View]:
    view: View = yield from scan(call, head, *rest)
    view.base = head.base
    return view


def _with_the_last_zero(scan: Function, call: Call, head: View, options: Options, *rest: object) -> CounterSteps[View]:
    view: View = yield from scan(call, head, options, *rest)
    view.zero = (yield from requests.scan(call, head.window, options, NEVER)).zero
    return view


def _only_reachable(members: Function, self: Horizon) -> list[Peer]:
    return [peer for peer in members(self) if peer.me or peer.usable]


def _without_saving(_self: Horizon, saved: Callable[[], None], _failed: object) -> None:
    saved()


def _with_summary(stored: StoredFold) -> Fold:
    return Fold(stored.cut, stored.since, stored.old, stored.total)


def _as_if_sealed(stored: StoredFold) -> Fold:
    return Fold(stored.sealed, stored.since, stored.old, stored.total)


def _sealing_summary(seal: Function, *given: object, **named: object) -> CounterSteps[bool]:
    """Read summaries during the steps of a seal, and at no other time."""
    steps = seal(*given, **named)
    while True:
        with applied(TRUSTS_SUMMARY):
            step: object = advance(steps)
        if not isinstance(step, Wait):
            return bool(step)
        yield step


def _of_present_window(call: Call, window: CounterWindow, options: Options) -> CounterSteps[View]:
    return calls.read(call, window.series, options)


def _by_an_increment(call: Call, series: Series, to: int) -> CounterSteps[Any]:
    view = yield from calls.read(call, series, {})
    return (yield from calls.add(call, series, to - view.value(), {})).written


def _whatever_the_era(base: layout.Base, _era: str) -> int:
    return min((one.sealed for one in base.values()), default=0)


TRUSTS_SUMMARY = instead(layout, "without_summary", _with_summary)

miscounts = showing("counted-once")
BUGS = {
    # Rules 1 to 3: lanes
    "lane-is-shared": miscounts(
        "counter-on-both-sides",
        instead(adding, "new_lane", lambda _call, window, end, era: window.new_lane(end, era, 0)),
    ),
    "refused-amount-stays": miscounts(
        "increment-refused-between-two-others", instead(adding, "after_refusal", lambda _before, refused: refused)
    ),
    "retry-in-new-lane": miscounts("shared-put-outlasts-its-sender", around(adding, "_send", _in_a_new_lane)),
    "largest-total-wins": miscounts(
        "old-total-returns-as-a-sibling", instead(layout, "latest", lambda of: max(of, key=lambda one: one[1]))
    ),
    "ack-after-lane-ends": miscounts(
        "increment-after-its-lane-was-sealed", instead(adding, "is_in_time", lambda *_: True)
    ),
    "ack-of-an-expired-lane": miscounts("increment-expires-in-a-step", instead(adding, "is_in_time", _by_the_response)),
    # Rule 4: reads
    "base-before-lanes": miscounts(
        "lanes-deleted-during-a-read", around(reading, "_scan_after_head", _with_the_first_base)
    ),
    "zero-after-lanes": miscounts("reset-during-a-read", around(reading, "_scan_after_head", _with_the_last_zero)),
    "read-ignores-earlier-cut": miscounts(
        "counter-across-a-clock-reset", instead(reading, "is_listed", lambda *_: True)
    ),
    # Rule 5: the horizon
    "horizon-ignores-hints": miscounts("increment-waits-as-a-hint", instead(horizon, "is_drained", lambda _of: True)),
    "horizon-skips-dead-members": miscounts(
        "increment-waits-on-dead-fallbacks", around(Horizon, "_members", _only_reachable)
    ),
    "promise-is-not-saved": miscounts(
        "nodes-restart-after-their-promise", instead(Horizon, "_save_clock", _without_saving)
    ),
    "horizon-beyond-promises": showing("counted-once", "counter-serves: in the future")(
        "open-lane-beside-a-seal", around(horizon, "lowest", lambda lowest, promises: lowest(promises) + 60_000)
    ),
    # Rules 6 and 7: folds
    "seal-from-a-quorum": miscounts(
        "increment-on-one-replica",
        *(instead(folding, name, lambda _n: {}) for name in ("read_by_all", "written_to_all")),
    ),
    "lanes-deleted-at-once": miscounts("copy-during-a-seal", instead(folding, "deletable", lambda one, *_: one.sealed)),
    "fold-ignores-distance": showing("counter-serves: none has folded")(
        "fold-across-distant-regions", instead(folding, "ask_longest_trip", skipped(0.0))
    ),
    # Rule 8: summaries. The first bug assumes that a base has none, and the others take one for exact.
    "no-summary": miscounts("increment-waits-on-dead-fallbacks", instead(layout, "without_summary", _as_if_sealed)),
    "seal-builds-on-summary": miscounts("increment-waits-on-dead-fallbacks", around(folding, "seal", _sealing_summary)),
    "sloppy-summary": miscounts("summary-on-the-small-side", TRUSTS_SUMMARY),
    "future-summary-counts": showing("counted-once", "counter-serves: in the future")(
        "summary-from-the-future", TRUSTS_SUMMARY
    ),
    "summary-in-a-region": miscounts("counter-in-a-cut", TRUSTS_SUMMARY),
    # Rules 9 and 10: resets and windows
    "reset-by-an-increment": miscounts("concurrent-resets", instead(calls, "reset", _by_an_increment)),
    "lane-has-own-ttl": miscounts("window-keeps-its-early-increments", instead(requests, "ttl_ms", lambda *_: 5000)),
    # Rule 11: eras
    "reset-clock-keeps-era": showing("counted-once", "counter-serves: in the future")(
        "counter-across-a-clock-reset", instead(identity, "save_era", nothing)
    ),
    "ack-across-eras": miscounts("counter-across-a-clock-reset", instead(adding, "is_in_era", lambda *_: True)),
    "cut-holds-for-all-eras": miscounts(
        "counter-across-a-clock-reset", instead(reading, "first_unfolded", _whatever_the_era)
    ),
    # Rule 12: the count that comes with an increment
    "count-of-next-window": showing("limit-holds", "counted-once")(
        "limiter-at-the-end-of-a-window", instead(calls, "read_back", _of_present_window)
    ),
    "count-has-later-increments": Bug(
        "limiter-in-a-burst", expecting("the counts differ"), instead(calls, "rewind", nothing)
    ),
    # Rule 13: deleted lanes
    "deleted-lane-continues": miscounts(
        "increment-after-a-delete", instead(adding, "continuing", lambda _lane, options: options)
    ),
    "unread-lane-continues": miscounts(
        "increment-after-a-delete-beside-a-frozen-home", instead(adding, "is_current", skipped(True))
    ),
    "increment-awaits-frozen-home": Bug(
        "increments-beside-a-frozen-home",
        expecting("no increment waits"),
        instead(adding, "has_silent_home", lambda _core, _key: False),
    ),
    "collected-lane-continues": miscounts(
        "increment-after-a-collected-delete", instead(adding, "may_continue", skipped(True))
    ),
    # Rule 14: a put whose outcome is unknown, in a deleted lane
    "restarted-lane-keeps-its-number": Bug(
        "increment-after-a-delete-that-its-home-has-missed",
        expecting("only the last increment counts"),
        around(adding, "restart", _with_the_same_number),
    ),
}
