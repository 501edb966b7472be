"""The waits between ticks, in trio's virtual time."""

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from dynafast.net.ticks import Ticks
from dynafast.shell.sleeping import IDLE_NS, TICK_NS


@pytest.mark.parametrize(("is_disturbed", "waited_ns"), [(False, IDLE_NS), (True, 100_000_000 + TICK_NS)])
def test_events_that_need_ticks_end_a_long_wait(waited_ns: int, *, is_disturbed: bool) -> None:
    async def main() -> None:
        ticks = Ticks(SimpleNamespace(is_asleep=True, is_disturbed=is_disturbed, may_tick_early=False))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ticks.wait, IDLE_NS)
            await trio.sleep(0.1)
            ticks.notice()
        assert trio.current_time() == pytest.approx(waited_ns / 1e9)

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


def test_other_tasks_continue_at_a_tick() -> None:
    async def main() -> None:
        ticks = Ticks(SimpleNamespace())

        async def tick() -> None:
            while True:
                await ticks.wait(IDLE_NS)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(tick)
            await ticks.after(0.5)
            assert trio.current_time() == pytest.approx(2 * IDLE_NS / 1e9)
            nursery.cancel_scope.cancel()

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
