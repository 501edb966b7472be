"""Pieces of work take as many records as fit into their time."""

import pytest

from dynafast.core.background.sizing import PIECE_NS, PieceSizer


class Work:
    def __init__(self):
        self.cpu_ns = 0
        self.sizer = PieceSizer(256, lambda: self.cpu_ns)

    def run(self, record_ns, count=None):
        """Run some pieces, and return the size of the next one."""
        for _ in range(50):
            self.sizer.begin()
            self.cpu_ns += 100_000 + record_ns * (count or self.sizer.size)
            self.sizer.end(count or self.sizer.size)
        return self.sizer.size


def test_the_size_follows_the_cost_of_a_record_in_both_directions_within_its_bounds():
    work = Work()
    assert work.run(20_000) == pytest.approx((PIECE_NS - 100_000) / 20_000, abs=2)
    assert work.run(1_000_000) == 32
    assert work.run(1_000) == work.run(1_000) == 256


def test_small_pieces_do_not_shrink_the_size():
    assert Work().run(1_000, count=1) == 256
