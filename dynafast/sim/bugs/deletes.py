"""The injected bugs of deletes that find nothing. Those without a patch are in compiled code."""

from dynafast.client.calls import keys
from dynafast.core.health import doubt
from dynafast.core.health.doubt import Doubt
from dynafast.sim.bugs.patches import Bug, instead, nothing

UNDONE = ("delete-holds",)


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
    "delete-needs-a-replica": Bug(
        "logout-without-a-replica", ("story: the delete succeeds",), instead(keys, "may_delete_unread", nothing)
    ),
    "unseen-item-is-deleted": Bug(
        "item-out-of-reach", ("story: the delete fails",), instead(keys, "unproven_miss", nothing)
    ),
    "item-quorum-only": Bug("item-that-only-one-replica-has", ("story: the item is found",)),
}
