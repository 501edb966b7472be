"""Packed seats behave as sets of rows, in whatever order a peer has sent them."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.data.seat_rows import difference, rows_of, union
from dynafast.core.cluster.seats import Seat, pack

rows = st.lists(st.sampled_from([bytes([first]) * 8 + bytes([last]) for first in (0, 7, 255) for last in (0, 128)]))
seats = st.sets(st.builds(Seat, st.sampled_from([0, 128, 300]), st.integers(0, 2), st.sampled_from([1, 200])))


@given(rows, rows)
def test_difference_and_union_are_those_of_sets(ones, others):
    data = b"".join(ones), b"".join(others)
    assert difference(*data) == b"".join(sorted(set(ones) - set(others)))
    assert union(*data) == b"".join(sorted({*ones, *others}))


@given(seats, seats, st.sampled_from([0, 1, 128, 300, 301]))
def test_rows_of_a_partition_are_found(served, away, partition):
    wanted = [(seat.seat, seat.k, some is away) for some in (served, away) for seat in some if seat[0] == partition]
    assert sorted(rows_of(pack(served, away), partition)) == sorted(wanted)


def test_only_whole_rows_are_taken():
    assert difference(bytes(9), b"") == bytes(9)
    with pytest.raises(ValueError, match="not a multiple"):
        difference(bytes(9), bytes(8))
