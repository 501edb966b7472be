"""The clock of a node: its timestamps never decrease, whatever the system clock does."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dynafast._ext.clock import MAX_OFFSET_MS, Clock, from_ms, to_ms, to_seconds
from dynafast.errors import StoreError

NOW_MS = 1_700_000_000_000
YEAR_MS = 365 * 86_400_000
MS = 1_000_000


def started(saved: int = 0, steady_ms: int = 0, *, system_ms: int = NOW_MS) -> tuple[Clock, list[tuple[int, int]]]:
    """Return a clock, and the list of what it saves."""
    saves: list[tuple[int, int]] = []
    clock = Clock(saved=saved, steady_ms=steady_ms, store=lambda *state: saves.append(state))
    clock.turn(MS, system_ms)
    return clock, saves


def test_conversions() -> None:
    assert (from_ms(3), to_ms(3 * 65536 + 65535), to_seconds(1500 * 65536 + 7)) == (3 * 65536, 3, 1.5)
    assert to_ms(from_ms(5) - from_ms(7)) == -2


@given(st.lists(st.tuples(st.integers(0, 5000), st.integers(-2 * NOW_MS, 9 * NOW_MS), st.booleans()), max_size=30))
def test_timestamps_rise_by_elapsed_time_alone(events: list[tuple[int, int, bool]]) -> None:
    clock, saves = started()
    last, elapsed_ms, monotonic_ms = clock.tick(), 0, 1
    for wait_ms, system_ms, restarts in events:
        if restarts:
            clock, more = started(*saves[-1], system_ms=system_ms)
            saves, monotonic_ms = more, 1
        elapsed_ms, monotonic_ms = elapsed_ms + wait_ms, monotonic_ms + wait_ms
        clock.turn(monotonic_ms * MS, system_ms)
        before, last = last, clock.tick()
        assert before < last <= saves[-1][0]
        assert clock.steady_ms <= NOW_MS + elapsed_ms


def test_a_single_host_follows_its_clock_forward_only() -> None:
    clock, _ = started()
    clock.alone = True
    clock.turn(2 * MS, NOW_MS + YEAR_MS)
    clock.turn(1002 * MS, NOW_MS)
    assert clock.now() == from_ms(NOW_MS + YEAR_MS + 1000)


def test_the_saved_time_of_an_earlier_release_is_continued() -> None:
    clock, _ = started(from_ms(NOW_MS + 1000), system_ms=NOW_MS + YEAR_MS)
    assert (clock.steady_ms, clock.tick()) == (NOW_MS, from_ms(NOW_MS + 1000) + 1)


@pytest.mark.parametrize(("verified", "system_ms", "follows"), [(True, 1, False), (False, 0, False), (False, 1, True)])
def test_a_far_time_needs_an_unverified_clock_whose_system_clock_agrees(
    *, verified: bool, system_ms: int, follows: bool
) -> None:
    clock, _ = started(from_ms(NOW_MS), NOW_MS, system_ms=NOW_MS + system_ms * YEAR_MS)
    clock.verified = verified
    clock.observe(from_ms(NOW_MS + YEAR_MS))
    assert to_ms(clock.now()) == NOW_MS + follows * YEAR_MS


def test_near_times_do_not_add_up_to_a_far_one() -> None:
    clock, _ = started()
    for _ in range(5):
        clock.observe(clock.now() + from_ms(MAX_OFFSET_MS))
    assert to_ms(clock.now()) == NOW_MS + MAX_OFFSET_MS


def test_no_timestamp_is_issued_that_could_not_be_saved() -> None:
    def refuse(_saved: int, _steady_ms: int) -> None:
        raise StoreError("the disk is full")

    clock = Clock(saved=0, steady_ms=0, store=refuse)
    clock.turn(MS, NOW_MS)
    for _ in range(2):
        with pytest.raises(StoreError):
            clock.tick()
