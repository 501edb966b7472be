"""The injected bugs of replacing a whole machine."""

from dynafast.core.membership.join_server import JoinServer
from dynafast.core.membership.member_changes import MemberChanges
from dynafast.shell import joining
from dynafast.sim.bugs.patches import Bug, instead, nothing

BUGS = {
    "zone-is-not-inherited": Bug(
        "machine-replaced-by-more-workers",
        ("story: the replacement inherits the zone",),
        instead(joining, "inherit", lambda entry, *_, **__: entry),
    ),
    "replace-part-of-a-live-host": Bug(
        "machine-with-a-live-worker-is-not-replaced",
        ("story: no worker is removed",),
        instead(MemberChanges, "check_replaceable", nothing),
    ),
    "replace-a-host-twice": Bug(
        "late-request-to-replace-a-machine",
        ("story: only the old workers",),
        instead(JoinServer, "_has_joined", lambda *_: False),
    ),
}
