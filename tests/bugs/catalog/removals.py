"""The injected bugs around removals: a node forgets its own, overlooks another, or takes a seat beside a rival."""

from dynafast.core.cluster import identity
from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.node import Node
from dynafast.core.transfer.claim import Claim
from dynafast.sim.bugs.patches import Bug, during, expecting, instead, nothing, showing

UNSAVED = instead(identity, "save_removal", nothing)

lost = showing("no-write-lost")
BUGS = {
    "forget-removal": lost("removed-node-starts-alone", UNSAVED),
    "save-removal-only-at-exit": lost("power-cut-after-hearing-of-a-removal", during(ClusterState, "end", UNSAVED)),
    "save-removal-only-once": lost("removal-heard-with-a-full-disk", during(Node, "close", UNSAVED)),
    "take-promised-seat": Bug(
        "last-two-members-claim-the-same-seats",
        ("one-owner", *expecting("has one owner")),
        instead(Claim, "is_promised", nothing),
    ),
    "remove-with-stale-view": Bug(
        "removal-right-after-another",
        ("story: the second removal is refused",),
        instead(MemberChanges, "_current_seats", lambda changes: changes.cluster.seats),
    ),
}
