"""Writes whose outcome is unknown: when they are sent again, when found done, when only the caller can decide."""

from collections.abc import Callable
from contextlib import suppress
from random import Random

import pytest

from dynafast import DynafastError, WriteUncertainError, lww
from tests.client.fake import CHANGE, GET, PING, PUT, Fail, Twist, always, once
from tests.client.world import Door, World, asked


def test_lost_put_is_sent_again_elsewhere_as_the_same_write_and_marked_as_a_repeat() -> None:
    world = World()
    world[0].rule = once(PUT, Twist.DO_AND_CLOSE)
    written = world.put()
    assert asked(world, PUT) == [1, 1, 0]
    first, second = world[0].requests(PUT)[0], world[1].requests(PUT)[0]
    assert first[2:6] == second[2:6]
    assert (first[6].get("repeat"), second[6]["repeat"]) == (None, True)
    assert first[6]["time"] == second[6]["time"] > 0
    assert (written.live, world.get().values) == (1, [b"v"])


def test_put_on_its_way_to_a_node_that_stops_was_not_done() -> None:
    world = World()
    world[0].rule = once(PUT, Twist.STOP)
    assert world.put().live == 1
    assert asked(world, PUT) == [1, 1, 0]
    assert "repeat" not in world[1].requests(PUT)[0][6]


def test_update_goes_on_elsewhere_when_its_node_stops_and_somebody_was_faster() -> None:
    world = World()
    world.put(value=b"1")
    stops = once(PUT, Twist.STOP)

    def meddle(item: list) -> Twist | Fail | None:
        stopped = stops(item)
        if stopped is not None:
            world.store.put(b"k", b"2", world.store.seal(b"k"), bytes(16), overwrite=False)
        return stopped

    world[0].rule = meddle
    world.update(lambda old: (old or b"") + b"3")
    assert world.get().values == [b"23"]


def test_lost_put_is_never_judged_by_a_read() -> None:
    """Only an answer of ok says that the quorum was counted: a value that a get shows may be on one node alone."""
    world = World()
    closes = once(PUT, Twist.DO_AND_CLOSE)
    world[0].rule = lambda item: closes(item) or (Fail("unavailable") if item[0] == PUT else None)
    for index in (1, 2):
        world[index].rule = always(PUT, Fail("unavailable"))
    with pytest.raises(WriteUncertainError):
        world.put()
    assert asked(world, GET) == [0, 0, 0]


def test_lost_put_that_somebody_has_deleted_meanwhile_does_not_come_back() -> None:
    world = World()
    world[0].rule = once(PUT, Twist.DO_AND_CLOSE)

    def meddle(item: list) -> None:
        if item[0] == PUT:
            world.store.put(b"k", None, world.store.seal(b"k"), bytes(16), overwrite=False)

    world[1].rule = meddle
    world.put()
    assert not world.get().found


def test_lost_delete_is_sent_again() -> None:
    world = World()
    context = world.put().context
    world[0].rule = once(PUT, Twist.CLOSE)
    assert world.delete(context=context).live == 0
    assert sum(asked(world, GET)) == 0


def test_update_begins_again_when_somebody_was_faster() -> None:
    world = World()
    world.put(value=b"1")
    meddled: list[int] = []

    def meddle(item: list) -> None:
        if item[0] == PUT and not meddled:
            meddled.append(1)
            world.store.put(b"k", b"2", world.store.seal(b"k"), bytes(16), overwrite=False)

    for index in range(3):
        world[index].rule = meddle
    seen: list[bytes | None] = []

    def function(old: bytes | None) -> bytes:
        seen.append(old)
        return (old or b"") + b"!"

    world.update(function)
    assert seen == [b"1", b"2"]
    assert world.get().values == [b"2!"]


@pytest.mark.parametrize("twist", [Twist.CLOSE, Twist.DO_AND_CLOSE])
def test_update_of_unknown_outcome_does_not_call_the_function_again(twist: Twist) -> None:
    world = World()
    world.put(value=b"1")
    world[0].rule = once(PUT, twist)
    calls: list[bytes | None] = []
    world.update(lambda old: calls.append(old) or b"%d" % (int(old or 0) + 1))
    assert calls == [b"1"]
    assert world.get().value == b"2"


def test_update_that_meets_a_conflict_after_an_unknown_outcome_is_uncertain() -> None:
    world = World()
    world.put(value=b"1")
    world[0].rule = once(PUT, Twist.CLOSE)
    world[1].rule = always(PUT, Fail("conflict"))
    calls: list[bytes | None] = []
    with pytest.raises(WriteUncertainError):
        world.update(lambda old: calls.append(old) or b"2")
    assert len(calls) == 1


def test_put_that_is_refused_as_late_is_sent_anew_with_the_time_that_the_node_tells() -> None:
    world = World()
    world[0].rule = once(PUT, Fail("late", {"time": 1 << 40}))
    world.put()
    first, second = world[0].requests(PUT)
    assert (second[6]["time"], "repeat" in second[6]) == (1 << 40, False)
    assert first[5] == second[5]


def test_repeat_that_is_refused_as_late_is_uncertain() -> None:
    world = World()
    world[0].rule = once(PUT, Twist.CLOSE)
    world[1].rule = always(PUT, Fail("late", {"time": 1 << 40}))
    with pytest.raises(WriteUncertainError):
        world.put()


def test_change_of_an_atomic_key_goes_to_another_node_if_the_first_one_is_cut_off() -> None:
    world = World()
    world[0].rule = always(CHANGE, Fail("unavailable"))
    result, *_ = world.run(lambda call: call.change(b"k", "add", 1, {}, timeout=None))
    assert result == world[1].address
    assert len(world[0].requests(CHANGE)) == 1


@pytest.mark.parametrize("code", ["timeout", "uncertain"])
def test_put_that_was_not_confirmed_is_sent_again_until_it_is(code: str) -> None:
    world = World()
    world[0].rule = once(PUT, Fail(code, {"needed": 2, "answered": 1}, done=True))
    assert world.put().live == 1
    assert sum(asked(world, PUT)) == 2


def test_put_that_is_never_confirmed_is_uncertain_with_the_numbers_of_the_first_answer() -> None:
    world = World(1)
    numbers = {"needed": 2, "answered": 1}
    world[0].rule = lambda item: Fail("uncertain" if item[0] == PUT else "unavailable", numbers)
    with pytest.raises(WriteUncertainError) as caught:
        world.put()
    assert caught.value.details == numbers


def test_refusal_after_an_unknown_outcome_stays_uncertain() -> None:
    world = World()
    closes = once(PUT, Twist.CLOSE)
    world[0].rule = lambda item: closes(item) or (Fail("unavailable") if item[0] == PUT else None)
    for index in (1, 2):
        world[index].rule = always(PUT, Fail("unavailable"))
    with pytest.raises(WriteUncertainError):
        world.put()


def play(seed: int) -> None:
    """One seed of `test_write_outcomes_are_told_truthfully_among_failing_nodes`."""
    dice = Random(f"client/outcomes/{seed}")
    world = World(dice.randint(1, 4), timeout_s=dice.choice([0.2, 1.0, 5.0]))
    twists = [None, *Twist, Fail("overloaded"), Fail("stopping"), Fail("unavailable"), Fail("no-seat")]
    twists += [Fail("uncertain", done=True), Fail("timeout"), Fail("bad-request")]
    calm = dice.random()

    def rule(item: list) -> Twist | Fail | None:
        return None if item[0] == PING or dice.random() < calm else dice.choice(twists)

    for address in world.addresses:
        world.nodes[address].rule = rule
    for round_ in range(6):
        for address in world.addresses:
            world.doors[address] = Door.OPEN if dice.random() < calm else dice.choice(list(Door))
        written = len(world.store.written)
        value = b"%d" % round_
        start = world.now
        try:
            result = world.put(value=value, overwrite=dice.random() < 0.3)
        except WriteUncertainError:
            pass
        except DynafastError:
            assert world.store.written[written:] == []  # surely nothing was done
        else:
            assert len(world.store.written) > written
            assert [v[4] for v in world.store.live(b"k")].count(value) == 1
            assert result.live >= 1
        assert world.now - start <= world.core.timeout_s + 0.001
        world.settle(dice.choice([0.0, 0.5, 15.0]))


@pytest.mark.parametrize("block", range(4))
def test_write_outcomes_are_told_truthfully_among_failing_nodes(block: int) -> None:
    """Within the timeout: a put that is acknowledged was done, one that is refused was not."""
    for seed in range(block * 250, block * 250 + 250):
        try:
            play(seed)
        except BaseException as error:
            error.add_note(f"replay: tests.client.test_outcomes.play({seed})")
            raise


def play_any(seed: int) -> None:
    """One seed of `test_every_verb_ends_within_the_timeout_among_failing_nodes`."""
    dice = Random(f"client/any verb/{seed}")
    world = World(dice.randint(1, 4), timeout_s=dice.choice([0.2, 1.0, 5.0]))
    twists = [None, *Twist, *(Fail(code) for code in ("stopping", "unavailable", "not-replica", "corrupt", "timeout"))]
    twists += [Fail("uncertain", done=True), Fail("overloaded", {"retry_after_ms": dice.choice([1, 5000, 60_000])})]
    calm = dice.random()
    verbs: list[Callable[[], object]] = [
        world.get,
        world.put,
        world.delete,
        lambda: world.update(lambda old: (old or b"") + b"!", resolver=lww),
        lambda: world.run(lambda call: call.status(at=dice.choice([None, *world.addresses]), config=False)),
        lambda: world.run(lambda call: call.ring(b"k", at=dice.choice([None, *world.addresses]))),
    ]

    def rule(item: list) -> Twist | Fail | None:
        return None if item[0] == PING or dice.random() < calm else dice.choice(twists)

    for address in world.addresses:
        world.nodes[address].rule = rule
    for _ in range(6):
        for address in world.addresses:
            world.doors[address] = Door.OPEN if dice.random() < calm else dice.choice(list(Door))
        start = world.now
        with suppress(DynafastError):
            dice.choice(verbs)()
        assert world.now - start <= world.core.timeout_s + 0.001
        world.settle(dice.choice([0.0, 0.5, 15.0]))


@pytest.mark.slow
def test_every_verb_ends_within_the_timeout_among_failing_nodes() -> None:
    """Retries, pauses that a node asks for and the reads that settle an outcome included."""
    for seed in range(500):
        try:
            play_any(seed)
        except BaseException as error:
            error.add_note(f"replay: tests.client.test_outcomes.play_any({seed})")
            raise
