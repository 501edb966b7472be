"""Injected bugs in the client's hedges of writes. All are fault points in Cython."""

from dynafast.sim.bugs.patches import Bug

BUGS = {
    "hedged-change-trusts-first": Bug(
        "hedge-that-arrives-after-the-first-response", ("story: a delete that has ended",)
    ),
}
