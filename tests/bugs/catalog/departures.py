"""The injected bugs of cancelled departures and of paused streams."""

from dynafast.core.cluster.state import ClusterState
from dynafast.core.membership.leave import Leave
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.core.transfer import space
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Bug, during, instead

BUGS = {
    "cancel-before-sync": Bug(
        "power-cut-after-a-leave-was-cancelled", ("refused-is-not-done",), during(MemberChanges, "_stay", WITHOUT_SYNC)
    ),
    "cancel-overtakes-leave": Bug(
        "leave-cancelled-before-it-is-accepted",
        ("refused-is-not-done",),
        instead(MemberChanges, "_may_yet_leave", lambda _changes: False),
    ),
    "cancel-after-draining": Bug(
        "leave-cancelled-too-late", ("story: stopping",), instead(Leave, "can_cancel", lambda _leave: True)
    ),
    "stream-ignores-space": Bug(
        "leave-without-space", ("story: the streams pause",), instead(space, "can_wait", lambda *_: False)
    ),
    "extra-copies-ignore-space": Bug(
        "leave-without-space",
        ("story: writes do not fill the disk",),
        instead(ClusterState, "_is_nearly_full", lambda *_: False),
    ),
    "handover-waits-for-space": Bug(
        "disk-fills-during-a-handover", ("story: the seat is served",), instead(space, "can_wait", lambda *_: True)
    ),
}
