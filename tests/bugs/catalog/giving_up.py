"""The injected bugs that give up a call too early, or let a change take effect after it was given up."""

from dynafast.sim.bugs.patches import Bug, expecting
from dynafast.sim.checks import freezes, moving_seats
from dynafast.sim.checks.atomic import COMES_LATER

LATE = (COMES_LATER, *expecting("the put does not come later"))

BUGS = {
    "change-outlives-its-call": Bug("change-that-arrives-after-its-timeout", LATE),
    "thawed-node-serves-closed-connections": Bug("commands-beside-a-frozen-machine", LATE),
    "freeze-ends-calls": Bug(
        "calls-while-most-machines-are-frozen", (freezes.INVARIANT, "split-ends-calls: gives up early")
    ),
    "moving-seat-counts-as-missing": Bug("calls-while-the-second-machine-joins", (moving_seats.INVARIANT,)),
}
