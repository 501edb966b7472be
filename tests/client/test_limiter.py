"""The queue of calls that one client does not start yet, in virtual time."""

import pytest

from dynafast._ext.client.limiter import CALLS_MAX_BYTES, CALLS_MAX_COUNT, URGENT, Limiter, Slot
from dynafast.errors import NotReachedError

PATIENCE_S = 5.0


@pytest.fixture
def limiter() -> Limiter:
    return Limiter(PATIENCE_S)


def enter(limiter: Limiter, count: int, *, size: int = 1, now: float = 0.0) -> list[Slot]:
    return [enter_one(limiter, size, now) for _ in range(count)]


def enter_one(limiter: Limiter, size: int, now: float = 0.0) -> Slot:
    slot = Slot(size)
    limiter.enter(slot, now)
    return slot


def test_calls_beyond_the_limit_begin_in_order_as_others_end(limiter: Limiter) -> None:
    slots = enter(limiter, CALLS_MAX_COUNT + 3)
    assert [slot.waiting for slot in slots] == [False] * CALLS_MAX_COUNT + [True] * 3
    assert limiter.leave(slots[0], 1.0, succeeded=True) == [slots[CALLS_MAX_COUNT]]
    assert limiter.leave(slots[1], 1.0, succeeded=False) == [slots[CALLS_MAX_COUNT + 1]]
    assert [slot.waiting for slot in slots[-3:]] == [False, False, True]


def test_large_values_fill_the_room_before_the_count_does(limiter: Limiter) -> None:
    slots = enter(limiter, 5, size=CALLS_MAX_BYTES // 2)
    small = enter_one(limiter, 1)
    assert [slot.waiting for slot in [*slots, small]] == [False, False, True, True, True, True]  # nobody overtakes


def test_value_above_the_limit_goes_alone(limiter: Limiter) -> None:
    first, second = enter(limiter, 2, size=CALLS_MAX_BYTES + 1)
    assert (first.waiting, second.waiting) == (False, True)
    assert limiter.leave(first, 1.0, succeeded=True) == [second]


def test_call_that_gives_up_waiting_lets_those_behind_it_pass(limiter: Limiter) -> None:
    first = enter_one(limiter, CALLS_MAX_BYTES // 2)
    large = enter_one(limiter, CALLS_MAX_BYTES)
    small = enter_one(limiter, 1)
    assert limiter.leave(large, 1.0, succeeded=False) == [small]
    assert limiter.leave(first, 1.0, succeeded=True) == []


def test_queue_waits_for_as_long_as_any_call_succeeds(limiter: Limiter) -> None:
    slots = enter(limiter, 2 * CALLS_MAX_COUNT)
    for step, slot in enumerate(slots[:CALLS_MAX_COUNT]):
        limiter.leave(slot, step * PATIENCE_S * 0.9, succeeded=True)
    assert not any(slot.waiting or slot.failure for slot in slots)


def test_queue_fails_at_once_when_nothing_succeeds_for_the_timeout(limiter: Limiter) -> None:
    """A cluster that is gone costs a crowd of calls one timeout, and not one for each that is under way."""
    slots = enter(limiter, 100_000)
    late = enter_one(limiter, 1, PATIENCE_S / 2)
    woken = limiter.leave(slots[0], PATIENCE_S, succeeded=False)
    assert len(woken) == 100_000 - CALLS_MAX_COUNT + 1
    assert all(isinstance(slot.failure, NotReachedError) for slot in slots[CALLS_MAX_COUNT:])
    assert (late.waiting, late.failure) == (False, None)  # it has not waited long enough to be told so
    for slot in slots[CALLS_MAX_COUNT:]:
        assert limiter.leave(slot, PATIENCE_S, succeeded=False) == []


def test_call_that_left_for_a_function_of_the_user_comes_back_without_waiting(limiter: Limiter) -> None:
    slots = enter(limiter, CALLS_MAX_COUNT + 2)
    assert limiter.leave(slots[0], 1.0, succeeded=True) == [slots[CALLS_MAX_COUNT]]
    limiter.resume(slots[0])
    assert limiter.leave(slots[0], 1.0, succeeded=True) == []  # one too many was under way
    assert limiter.leave(slots[1], 1.0, succeeded=True) == [slots[CALLS_MAX_COUNT + 1]]


def test_reads_and_writes_do_not_wait_behind_each_other_and_urgent_calls_behind_nothing(limiter: Limiter) -> None:
    writes = enter(limiter, CALLS_MAX_COUNT + 1)
    reads = enter(limiter, CALLS_MAX_COUNT + 1, size=0)
    urgent = enter_one(limiter, URGENT)
    assert [slot for slot in (*writes, *reads, urgent) if slot.waiting] == [writes[-1], reads[-1]]
    assert limiter.leave(urgent, 1.0, succeeded=True) == []
    assert limiter.leave(reads[0], 1.0, succeeded=True) == [reads[-1]]
    assert limiter.leave(writes[0], 1.0, succeeded=True) == [writes[-1]]


def test_reads_that_succeed_do_not_keep_hopeless_writes_waiting(limiter: Limiter) -> None:
    writes = enter(limiter, 2 * CALLS_MAX_COUNT)
    for size in (0, URGENT):
        limiter.leave(enter_one(limiter, size), PATIENCE_S, succeeded=True)
    assert limiter.leave(writes[0], PATIENCE_S, succeeded=False) == writes[CALLS_MAX_COUNT:]
    assert "no write of this client" in str(writes[-1].failure)
