"""The waits between ticks, in trio's virtual time."""

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from dynafast.net.ticks import Ticks
from dynafast.shell.tick_schedule import IDLE_NS, TICK_NS

pytestmark = pytest.mark.trio


def ticking(count, *, is_disturbed=False):
    """Return ticks that end after *count*, and the list that gets their times."""
    times = []

    def tick():
        times.append(trio.current_time())
        return IDLE_NS if len(times) < count else None

    schedule = SimpleNamespace(is_asleep=True, wait_ns=lambda: TICK_NS if is_disturbed else IDLE_NS)
    return Ticks(schedule, tick), times


@pytest.mark.parametrize(("is_disturbed", "waited_ns"), [(False, IDLE_NS), (True, 100_000_000 + TICK_NS)])
async def test_events_that_need_ticks_end_a_long_wait(autojump_clock, waited_ns, is_disturbed):
    ticks, times = ticking(2, is_disturbed=is_disturbed)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ticks.run)
        await trio.sleep(0.1)
        ticks.notice()
    assert times == pytest.approx([0, waited_ns / 1e9])


async def test_other_tasks_continue_at_a_tick(autojump_clock, nursery):
    ticks, _ = ticking(10)
    nursery.start_soon(ticks.run)
    await ticks.after(0.5)
    assert trio.current_time() == pytest.approx(2 * IDLE_NS / 1e9)


async def test_the_sockets_run_each_tick_once_and_only_between_the_first_and_the_last(mock_clock):
    ticks, times = ticking(3, is_disturbed=True)
    ticks.tick_if_due()
    assert times == []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ticks.run)
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(0.295)
        assert ticks.tick_if_due() == pytest.approx(5_000_000)
        for count in (2, 3, 3):
            mock_clock.jump(1)
            ticks.tick_if_due()
            assert len(times) == count
            ticks.notice()
            await trio.testing.wait_all_tasks_blocked()
    assert len(times) == 3


async def test_the_timer_is_off_only_while_the_sockets_poll(autojump_clock):
    ticks, times = ticking(3)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(ticks.run)
        await trio.sleep(0.1)
        ticks.rely_on_polling(wanted=True)
        await trio.sleep(0.9)
        ticks.tick_if_due()
        ticks.rely_on_polling(wanted=False)
    assert times == pytest.approx([0, 1, 1 + IDLE_NS / 1e9])
