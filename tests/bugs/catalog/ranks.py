"""Bugs in the rules by which a write is ranked once, and in the handover of a key's home."""

from dynafast.sim.bugs.nodes import HIDDEN, WRONG

from dynafast._ext.client import exchange
from dynafast._ext.data.record import Record
from dynafast.client.calls import apply as apply_calls
from dynafast.core.copies import apply
from dynafast.core.requests.home_handover import Handover
from dynafast.sim.bugs.patches import Bug, instead

REFUSED = ("story: the write ends as",)  # nothing is lost, but a write fails that need not
INEXACT = ("story: exactly one update", "story: the outcome")
DROPPED = ("story: the outcome", "ranks-rise")

BUGS = {
    "floor-without-name": Bug("overwrites-with-one-stamp", HIDDEN),
    "ignore-rivals": Bug("overwrite-with-an-earlier-stamp", HIDDEN),
    "bound-without-quorum": Bug("overwrite-at-a-new-home-that-lags", HIDDEN),
    "wait-for-epoch": Bug("overwrite-beside-a-replica-in-an-old-epoch", REFUSED),
    "retry-takes-new-stamp": Bug("retry-of-a-replaced-overwrite", (*HIDDEN, *WRONG)),
    "bound-forgotten": Bug("refused-write-of-a-hot-key", REFUSED),
    "any-bound-is-sure": Bug("overwrite-with-an-earlier-stamp", HIDDEN),
    "ack-beaten": Bug("put-that-races-the-first-overwrite", HIDDEN),
    "stand-in-does-not-ask": Bug("overwrite-at-a-new-home-that-lags", REFUSED),
    "writes-bypass-home": Bug("updates-through-every-node", INEXACT),
    "ack-beaten-retry": Bug("put-that-races-the-first-overwrite", HIDDEN),
    "overwrite-beside-an-update": Bug("overwrite-among-updates", INEXACT),
    "new-home-does-not-ask": Bug("update-at-a-new-home-that-lags", INEXACT),
    "gc-forgets-rank": Bug("future-rank-in-a-context", HIDDEN),
    "stale-stamp-accepted": Bug("stamp-below-a-rank-that-the-home-missed", DROPPED),
    "stale-retry-succeeds": Bug("retry-below-a-forgotten-rank", DROPPED, instead(exchange, "STAMP_AGE_MAX_MS", 10**9)),
    "stale-state-succeeds": Bug(
        "restore-below-a-forgotten-rank", DROPPED, instead(apply_calls, "STAMP_AGE_MAX_MS", 10**9)
    ),
    "state-without-rank": Bug("restore-over-a-future-rank", DROPPED),
    "state-without-floor": Bug("restore-over-a-future-rank", DROPPED),
    "seat-reports-no-rank": Bug(
        "restore-over-a-future-rank-without-pages",
        DROPPED,
        instead(apply, "without_values", lambda record: Record(record.context)),
    ),
    "home-without-handover": Bug(
        "updates-while-views-differ", INEXACT, instead(Handover, "_objections", lambda _: set())
    ),
}
