"""The injected bugs that make a sick machine worse than a dead one, or take a healthy one for sick."""

from dynafast.core.background.progress import Progress
from dynafast.core.members.outliers import Outliers
from dynafast.sim.bugs.patches import Bug, around, instead, nothing

BUGS = {
    "busy-is-slow": Bug(
        "one-node-busy",
        ("healthy-serves: has stepped down",),
        around(Outliers, "record", lambda record, outliers, peer, took_ns, _busy_ns: record(outliers, peer, took_ns)),
    ),
    "update-at-full-disk": Bug("updates-beside-a-full-disk", ("sick-serves: update",)),
    "ignore-progress": Bug("one-link-narrow", ("sick-is-repaired",), instead(Progress, "tick", nothing)),
}
