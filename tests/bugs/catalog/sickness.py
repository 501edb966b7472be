"""The injected bugs that make a sick machine worse than a dead one, or take a healthy one for sick."""

from dynafast.core.background.link_progress import LinkProgress
from dynafast.core.health.outliers import Outliers
from dynafast.sim.bugs.patches import Bug, Function, around, instead, nothing
from dynafast.sim.machines.host import Process


def _without_budget(charge: Function, process: Process, request_ns: int) -> None:
    charge(process, request_ns)
    budget = process.node.coordinator.budget
    budget.allowance = budget.allowance_min = budget.in_flight_min = 1 << 30


BUGS = {
    "admit-everything": Bug("one-node-overloaded", ("goodput-holds",), around(Process, "charge", _without_budget)),
    "busy-is-slow": Bug(
        "one-node-busy",
        ("healthy-serves: has stepped down",),
        around(Outliers, "record", lambda record, outliers, peer, took_ns, _busy_ns: record(outliers, peer, took_ns)),
    ),
    "ignore-progress": Bug(
        "one-link-narrow", ("sick-is-repaired", "sick-serves"), instead(LinkProgress, "tick", nothing)
    ),
}
