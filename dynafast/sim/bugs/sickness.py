"""The injected bugs that make a sick machine worse than a dead one."""

from dynafast.core.background.progress import Progress
from dynafast.sim.bugs.patches import Bug, instead, nothing

BUGS = {
    "update-at-full-disk": Bug("one-disk-refuses-writes", ("sick-serves: update",)),
    "ignore-progress": Bug("one-link-narrow", ("sick-is-repaired",), instead(Progress, "tick", nothing)),
}
