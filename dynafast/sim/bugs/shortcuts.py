"""Bugs in the shortcuts that an atomic change can take."""

from dynafast.sim.bugs.patches import Bug, expecting

WRONG = ("linearizable", "quorums-overlap")

BUGS = {
    "no-effect-at-own-record": Bug("delete-at-a-stale-replica", (*WRONG, *expecting("the delete finds"))),
}
