"""Injected bugs that show when a node stops responding for a moment, so that requests go elsewhere too."""

from dynafast._ext.client import exchange, link
from dynafast.sim.bugs.patches import Bug, expecting, instead

BUGS = {
    "hedged-change-trusts-first": Bug(
        "hedge-that-arrives-after-the-first-response",
        ("story: a delete that has ended",),
        instead(exchange, "ALWAYS_LISTED", ("set", "add", "delete", "expire")),
    ),
    "time-misses-outcomes": Bug("first-attempt-that-arrives-after-gc", expecting("a delete that has ended")),
    "write-overtakes-get": Bug("pipeline-beside-a-frozen-replica", ("pipeline-order",)),
    "stamp-without-lead": Bug(
        "hedged-overwrite-from-afar", expecting("the later overwrite wins"), instead(link, "STAMP_LEAD_MAX_MS", 0)
    ),
    "copies-keep-their-times": Bug("first-attempt-that-arrives-after-the-next-put", expecting("lww shows")),
}
