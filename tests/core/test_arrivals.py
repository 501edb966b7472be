"""Repair vouches for a region's writes only if it cannot have missed all their copies."""

from dataclasses import dataclass

import pytest

from dynafast.core.health.arrivals import LONG_AGO_NS, Arrivals


@dataclass(eq=False)
class Remote:
    host: str
    usable: bool = True


def repair(arrivals, copies, now_ns):
    for evidence in arrivals.members.values():
        evidence.repaired_ns = evidence.drained_ns = now_ns
    arrivals.update(copies, now_ns)


@pytest.mark.parametrize(("copies", "down", "vouches"), [(1, 0, False), (2, 0, True), (2, 1, False)])
def test_a_seat_that_moves_during_a_repair_counts_as_an_unreachable_copy(copies, down, vouches):
    arrivals = Arrivals()
    arrivals.set_members([Remote(str(number), usable=number >= down) for number in range(3)], LONG_AGO_NS, 0)
    repair(arrivals, copies, 10)
    arrivals.note_move()
    repair(arrivals, copies, 20)
    repair(arrivals, copies, 30)
    assert (arrivals.complete_ns >= 10) == vouches
    repair(arrivals, copies, 40)
    assert arrivals.complete_ns >= 30
