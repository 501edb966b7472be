"""The injected bugs of expiry and GC in pages. Those without a patch are in compiled code."""

from typing import Any

from dynafast._ext.data import reaping, replica
from dynafast._ext.data.atomic import Register, accepted_record, holds_value, is_atomic_key, is_decided, register_of
from dynafast._ext.data.record import NEVER, Record
from dynafast.core.cluster import identity
from dynafast.core.gc import barrier, epochs
from dynafast.core.gc.atomic_expiry import AtomicExpiry
from dynafast.core.gc.barrier import Barrier, Barriers
from dynafast.core.gc.by_key import KeyCollection
from dynafast.core.gc.by_page import PageCollection, _ReapedPages, _Verified
from dynafast.core.gc.page_steps import PageSteps
from dynafast.core.gc.sweep import Sweep
from dynafast.core.gc.watermark import Watermark
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.core.membership import join
from dynafast.core.membership.gossip import Gossip
from dynafast.sim.bugs.patches import (
    WITHOUT_SYNC,
    Bug,
    Function,
    Patch,
    around,
    during,
    expecting,
    instead,
    nothing,
    showing,
)
from dynafast.storage.interface import Batch

revives = showing("story: stays deleted")
reaps_early = showing("story: the tombstone stays")
stops_gc = showing("story: the tombstone is collected")
returns = showing(*expecting("stays expired"), "collected-safely: verifies the expired value")
loses_valid = showing(*expecting("the valid value survives"))
waits_for_gc = showing(*expecting("an agreement ends the value"), "garbage-goes: the expired value")
loses_renewal = showing("story: the renewal holds")


def _always(owner: object, rule: str) -> Patch:
    return instead(owner, rule, lambda *_: True)


def _unreported(kind: str) -> Patch:
    return instead(Barriers, kind, lambda *_: set())


def _without_reserve(module: object) -> Patch:
    return instead(module, "Batch", lambda *given, **_: Batch(*given))


def _without_grace(init: Function, sweep: Any, *given: object) -> None:
    init(sweep, *given)
    sweep._offer = lambda key, record, _filed: sweep._triage.offer(key, record, NEVER)


def _take_changed_records(due: Function, rounds: KeyCollection, now_ns: int) -> object:
    for key, waiting in rounds._waiting.items():
        if (record := rounds.cluster.replica.read(key)) is not None:
            waiting.digest = record.digest()
    return due(rounds, now_ns)


def _take_highest_watermark(take: Function, barriers: Barriers, epoch: int, view: int, responses: Any) -> None:
    highest_ms = max((time_ms for _, time_ms in responses.results.values()), default=0)
    responses.results = {peer: (report, highest_ms) for peer, (report, _) in responses.results.items()}
    take(barriers, epoch, view, responses)


def _with_any_epoch(load: Function, store: object) -> tuple[int, int]:
    return load(store)[0], NEVER


def _always_first_look(init: Function, sweep: Any, *given: object) -> None:
    init(sweep, *given)
    sweep._offer = lambda key, record, _filed: sweep._triage.offer(key, record, 0)


def _show_no_token(init: Function, sweep: Any, *given: object) -> None:
    def offer(key: bytes, record: Record, filed: int) -> object:
        if is_atomic_key(key) and holds_value(record) and is_decided(record):
            state = register_of(record)
            twin = Register(state.value, end=state.end, version=state.version, changes=state.changes)
            record = accepted_record(twin, record.versions[0][1])
        return sweep._triage.offer(key, record, filed)

    init(sweep, *given)
    sweep._offer = offer


def _offer_without_rest(sweep_once: Function, sweep: Any, now: int) -> object:
    sweep._triage.rest_ms = 0
    return sweep_once(sweep, now)


BUGS = {
    "reap-disputed": revives("replica-without-the-tombstone", instead(PageCollection, "_disputed", lambda *_: [])),
    "verify-after-fence": revives("verified-after-the-fence", _always(_Verified, "precedes")),
    "verified-despite-healing": revives("healed-before-the-fence", _always(_Verified, "is_intact")),
    "verified-despite-clearance": revives(
        "cleared-before-the-fence", instead(barrier, "count_clearances", lambda _: 0)
    ),
    "verified-despite-restart": revives(
        "restarted-before-the-fence", _always(_Verified, "is_intact"), _always(_Verified, "has_same_replicas")
    ),
    "verified-despite-move": revives("target-changes-before-the-fence", _always(_Verified, "has_same_replicas")),
    "verify-without-full-targets": Bug(
        "target-that-seems-nearly-full",
        ("story: the tombstone outlasts",),
        instead(epochs, "verifiers", lambda cluster, p: [*cluster.view.holders[p], *cluster.view.extras[p]]),
    ),
    "verify-with-stale-view": revives("target-that-only-it-knows-of", _always(epochs, "is_view_current")),
    "fence-at-its-epoch": revives("epoch-adopted-before-the-fence", instead(epochs, "check_new", nothing)),
    "fence-without-hints": revives("hint-arrives-before-the-fence", _unreported("_hinted")),
    "fence-without-leftovers": revives("former-owner-at-the-fence", _unreported("_left_over")),
    "fence-without-corruption": reaps_early("corrupt-at-the-fence", _unreported("_corrupt")),
    "reap-busy": reaps_early("request-in-flight-at-the-fence", instead(Barrier, "without_busy", lambda _, keys: keys)),
    "fence-before-sync": reaps_early(
        "fence-before-its-sync",
        during(Barriers, "_handle_barrier", WITHOUT_SYNC),
        during(Gossip, "_handle", WITHOUT_SYNC),
    ),
    "reap-above-fence": reaps_early("fence-older-than-the-tombstone", _always(_Verified, "is_covered")),
    "fence-at-now": Bug(
        "slow-put-across-a-fence",
        ("story: the put is on time",),
        instead(Barriers, "_next_epoch", lambda barriers, _newest: barriers.cluster.clock.now()),
    ),
    "reap-unchecked": Bug("written-before-the-reap", ("story: the new value survives",)),
    "forget-reaped": Bug("repair-during-a-reap", ("story: does not spread",), instead(_ReapedPages, "add", nothing)),
    "fence-without-reserve": stops_gc("tombstone-on-full-disks", _without_reserve(replica)),
    "reap-without-reserve": stops_gc("tombstone-on-full-disks", _without_reserve(reaping)),
    "candidate-at-once": Bug("tombstone-goes-in-time", ("story: pointer",), around(Sweep, "__init__", _without_grace)),
    "round-takes-changed": reaps_early(
        "deleted-again-before-its-round", around(KeyCollection, "_due", _take_changed_records)
    ),
    # The next bugs concern the expiry of atomic values.
    "expire-at-first-replica": Bug("expiry-without-the-first-replica", ("story: the value is deleted",)),
    "expire-any-state": loses_renewal("expiry-at-a-stale-leader"),
    "expire-without-majority": loses_renewal(
        "expiry-at-a-stale-leader", instead(AtomicExpiry, "_majorities", lambda _task, _page, count, _: [True] * count)
    ),
    "expire-as-if-alone": loses_renewal("expiry-at-a-stale-leader", _always(AtomicExpiry, "_is_alone")),
    "promise-accepts-expiry": loses_renewal("expiry-at-a-stale-and-full-leader"),
    "expire-without-promise": Bug("renewal-between-the-phases-of-expiry", ("story: the renewal is refused",)),
    "collect-atomic-value": Bug("renewal-before-the-fence", ("story: stays expired",)),
    "expire-promised-below": Bug("expiry-below-a-promise", ("story: keeps its promise",)),
    "expire-accepted-below": Bug("expiry-below-a-promise", ("story: keeps its promise",)),
    "expire-across-epochs": Bug(
        "expiry-from-an-earlier-epoch", ("story: is refused",), instead(AtomicExpiry, "_check_may_vote", nothing)
    ),
    "expire-before-sync": Bug("expiry-before-its-sync", ("story: waits",), during(PageSteps, "_take", WITHOUT_SYNC)),
    "expire-page-unverified": Bug(
        "leader-of-expiry-loses-its-clock", ("story: proposes nothing",), _always(AtomicExpiry, "_may_lead")
    ),
    "collect-lean-promise": Bug("leader-lost-after-lean-promises", ("story: comes before GC",)),
    "expire-without-takeover": Bug("full-leader-without-the-value", ("story: the value is deleted",)),
    "promise-rewrites-value": Bug("expiry-on-full-disks", ("story: the value is deleted",)),
    "full-disk-refuses-reads": Bug("expired-key-read-on-full-disks", ("story: the read succeeds",)),
    # The next bugs concern the atomic values that GC takes without a tombstone.
    "verify-without-opening": returns(
        "renewal-after-the-verification", instead(PageCollection, "_lacks_opening", lambda *_: False)
    ),
    "opening-below-expiry": returns("renewal-by-a-lagging-member", _always(Barrier, "ends_renewals")),
    "highest-watermark": returns(
        "renewal-by-a-lagging-member", around(Barriers, "_take_watermarks", _take_highest_watermark)
    ),
    "opening-without-hints": returns(
        "renewal-kept-as-a-hint", instead(_Verified, "unclear", lambda _, last: last.unclear)
    ),
    "opening-despite-loss": returns("renewal-lost-after-the-opening", _always(_Verified, "is_opening_valid")),
    "watermark-without-clock": returns("restart-amid-a-reap", instead(Watermark, "_save_clock", nothing)),
    "reset-forgets-watermark": returns("reset-amid-a-reap", instead(identity, "load_watermark", lambda _: (0, 0))),
    "join-without-watermark": returns("join-amid-a-collection", instead(join, "save_watermark", nothing)),
    "watermark-after-a-step": loses_valid("barrier-just-after-a-wrong-step", _always(Timekeeper, "is_settled")),
    "reset-drops-later-values": loses_valid(
        "value-written-after-a-reset", around(identity, "load_watermark", _with_any_epoch)
    ),
    "value-waits-for-all": waits_for_gc("value-while-a-member-is-down", _always(PageCollection, "takes_values")),
    "value-waits-forever": waits_for_gc("value-that-gc-does-not-take", around(Sweep, "__init__", _always_first_look)),
    "collect-fencing-token": Bug(
        "expired-value-with-a-fencing-token", expecting("is fenced"), around(Sweep, "__init__", _show_no_token)
    ),
    "collect-fenced-tombstone": Bug("expired-value-with-a-fencing-token", (*expecting("is fenced"), "fence-holds")),
    "no-effect-drops-fence": Bug("fencing-token-without-a-value", (*expecting("is fenced"), "fence-holds")),
    "collect-young-value": Bug(
        "retry-after-a-short-ttl", expecting("finds its outcome"), around(Sweep, "_sweep", _offer_without_rest)
    ),
    "compact-before-gc": Bug(
        "compaction-after-an-expiry", expecting("waits for the value"), instead(Sweep, "deferred_until", 0)
    ),
}
