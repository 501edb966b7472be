"""The injected bugs of expired values, their markers, and touches. Those without a patch are in compiled code."""

from dynafast.sim.bugs.nodes import BACK, LOST, WRONG

from dynafast.client.calls.keys import KeyCalls
from dynafast.sim.bugs.patches import Bug, expecting, instead

KEPT = expecting("only markers are left")
FAILS = ("story: conflict",)

BUGS = {
    "sweep-forgets-value": Bug("overwrite-expires-in-a-split", (*BACK, *WRONG, "collected-safely")),
    "marker-keeps-value": Bug("session-expires-while-a-member-is-down", KEPT),
    "marker-keeps-hint-size": Bug("session-expires-while-a-member-is-down", expecting("the hint counts")),
    "value-waits-for-gc": Bug("member-fails-before-gc-takes-a-value", KEPT),
    "large-value-waits": Bug("large-value-with-a-short-ttl", KEPT),
    "marker-hides-touch": Bug("touch-beyond-a-partition", expecting("the touch brings")),
    "touch-trusts-marker": Bug("touch-at-a-replica-with-a-marker", FAILS),
    "marker-passes-for-replaced": Bug("retried-touch-meets-a-marker", expecting("the touch is refused")),
    "marker-blocks-creation": Bug("key-is-created-beside-a-marker", FAILS),
    "touch-extends-one": Bug("touch-of-siblings", (*LOST, *WRONG, "touch-holds")),
    "touch-resolves": Bug(
        "touch-of-siblings-after-a-logout",
        (*WRONG, "touch-holds"),
        instead(KeyCalls, "touch", lambda call, key, ttl: call.update(key, bytes, ttl=ttl)),
    ),
}
