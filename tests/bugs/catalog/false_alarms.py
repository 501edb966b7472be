"""Bugs of the simulator itself, each of which makes it blame nodes that have kept the guarantees."""

from dynafast.sim import run
from dynafast.sim.bugs.patches import Bug, Function, around, instead, nothing, showing
from dynafast.sim.checks import excuses
from dynafast.sim.checks.availability import AvailabilityWatch
from dynafast.sim.checks.history import ALL, KeyHistory
from dynafast.sim.checks.writes import Dot, Write
from dynafast.sim.faults import clock_faults
from dynafast.sim.machines.cluster import SimulatedCluster


def _among_values(latest: Function, writes: list[Write]) -> object:
    return latest([write for write in writes if write.value is not None])


def _by_acknowledged_writes(may_return: Function, key: KeyHistory, write: Write, dot: Dot, known: int) -> object:
    return may_return(key, write, dot, known & key.acked)


def _by_all_writes(may_return: Function, key: KeyHistory, write: Write, dot: Dot, _known: int) -> object:
    return may_return(key, write, dot, ALL)


def _without_awaiting_clocks(end_faults: Function, sim: run.Simulation) -> None:
    end_faults(sim)
    sim._resets_clocks = False


back = showing("no-value-back")
BUGS = {
    "check-ignores-contexts": back(
        "stranded-retry-after-an-expiry", instead(Write, "replaces", lambda write, other: write.seen & other.bit)
    ),
    "check-ignores-deletes": back("stranded-retry-after-deletes", around(excuses, "unreplaced", _among_values)),
    "check-ignores-unacknowledged": back(
        "stranded-retry-after-lost-responses", around(excuses, "for_stranded_retry", _by_acknowledged_writes)
    ),
    "check-counts-later-writes": back(
        "stranded-retry-in-a-slow-get", around(excuses, "for_stranded_retry", _by_all_writes)
    ),
    "check-ignores-crossings": Bug(
        "overwrite-that-is-overtaken", ("healthy-serves",), instead(excuses, "for_late_refusals", nothing)
    ),
    "check-ignores-retries": Bug(
        "retried-overwrite-with-an-earlier-stamp", ("newest-wins",), instead(excuses, "for_beaten_retry", nothing)
    ),
    "check-ignores-names": Bug(
        "delete-replaced-within-its-commit", ("context-true",), instead(KeyHistory, "note_names", nothing)
    ),
    "check-ignores-slow-disks": Bug(
        "relayed-probe-at-a-slow-disk", ("any-hosts-serve",), instead(AvailabilityWatch, "_had_slow_disk", nothing)
    ),
    "check-ignores-corrupt-files": Bug(
        "late-receipt-beside-a-corrupt-file", ("receipts-true",), instead(SimulatedCluster, "_note_giving_up", nothing)
    ),
    "check-before-clock-reset": Bug(
        "ahead-when-the-faults-end", ("clocks-recover",), around(run.Simulation, "end_faults", _without_awaiting_clocks)
    ),
    "clock-never-reset": Bug(
        "ahead-when-the-faults-end",
        ("comes-to-rest: is not verified",),
        instead(clock_faults, "reset_nodes_ahead", nothing),
    ),
}
