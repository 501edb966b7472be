"""The injected bug of offers."""

from dynafast.core.repair.sync_server import SyncServer
from dynafast.sim.bugs.patches import WITHOUT_SYNC, Bug, during

BUGS = {
    "offer-before-sync": Bug(
        "hint-offered-to-a-replica-that-has-not-synced-it",
        ("story: the hint outlasts the offer",),
        during(SyncServer, "_offer", WITHOUT_SYNC),
    ),
}
