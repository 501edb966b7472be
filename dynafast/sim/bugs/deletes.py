"""The injected bugs of deletes that find nothing. Those without a patch are fault points in compiled code."""

from dynafast.core.members import doubt
from dynafast.core.members.doubt import Doubt
from dynafast.sim.bugs.patches import Bug, instead

UNDONE = ("delete-holds", "story: the outcome")


def _reaches_all(task: Doubt) -> bool:
    return all(peer.usable for peer in task.cluster.view.peers)


BUGS = {
    "settled-with-hints": Bug("logout-before-the-hints", UNDONE, instead(Doubt, "is_settled", _reaches_all)),
    "certain-unconfirmed": Bug("logout-before-the-hints", UNDONE, instead(Doubt, "_is_confirmed", lambda _task: True)),
    "certain-after-pause": Bug(
        "logout-at-replicas-that-were-frozen", UNDONE, instead(doubt, "LEASE_NS", doubt.FOREVER_NS)
    ),
    "trust-lone-tombstone": Bug("logout-after-one-that-failed", ("story: the miss is in doubt",)),
    "del-needs-a-replica": Bug("del-without-a-replica", ("story: the reply",)),
    "item-quorum-only": Bug("item-that-only-one-replica-has", ("story: the item is found",)),
}
