"""The injected bugs of reads and deletes that find nothing. Those without a patch are in compiled code."""

from collections.abc import Generator
from typing import Any

from dynafast.client.calls import Call, keys
from dynafast.core.health import doubt
from dynafast.core.health.doubt import Doubt
from dynafast.sim.bugs.patches import Bug, Function, around, expecting, instead, nothing

CERTAIN = expecting("the miss is in doubt")
UNWRITTEN = ("delete-holds", "story: the outcome")


def _only_if_found(delete: Function, call: Call, key: bytes, **options: Any) -> Generator[Any, Any, Any]:
    if options.get("context") is None and not (yield from Call.get(call, key)):
        return None
    return (yield from delete(call, key, **options))


def _reaches_all(task: Doubt) -> bool:
    return all(peer.usable for peer in task.cluster.view.peers)


BUGS = {
    "delete-nothing": Bug(
        "deletes-before-a-split-is-noticed", UNWRITTEN, around(keys.KeyCalls, "delete", _only_if_found)
    ),
    "del-nothing": Bug("deletes-before-a-split-is-noticed", UNWRITTEN),
    "never-in-doubt": Bug("logout-before-the-hints", CERTAIN),
    "settled-with-hints": Bug("logout-before-the-hints", CERTAIN, instead(Doubt, "is_settled", _reaches_all)),
    "certain-unconfirmed": Bug("logout-before-the-hints", CERTAIN, instead(Doubt, "_is_confirmed", lambda _task: True)),
    "certain-after-pause": Bug(
        "logout-at-replicas-that-were-frozen", CERTAIN, instead(doubt, "LEASE_NS", doubt.FOREVER_NS)
    ),
    "trust-lone-tombstone": Bug("logout-after-one-that-failed", CERTAIN),
    "del-needs-a-replica": Bug("del-without-a-replica", ("story: the reply",)),
    "delete-needs-a-replica": Bug(
        "logout-without-a-replica", ("story: the delete succeeds",), instead(keys, "may_delete_unread", nothing)
    ),
    "unseen-item-is-deleted": Bug(
        "item-out-of-reach", ("story: the delete fails",), instead(keys, "unproven_miss", nothing)
    ),
    "item-quorum-only": Bug("item-that-only-one-replica-has", ("story: the item is found",)),
}
