"""A node that stops responding holds up no request, and retries and hedges keep to one budget."""

import pytest

from dynafast import PutResult
from dynafast.errors import OverloadedError, RefusedError, UnavailableError, WriteUncertainError
from dynafast.protocol import Op
from tests.client.fake import CHANGE, CHECK, GET, PING, PUT, Fail, Twist
from tests.client.world import Door, World, asked


@pytest.fixture
def world():
    world = World()
    for _ in range(3):
        world.put()
    for address in world.addresses:
        world.core.link(address)
    world.perform()
    world.settle()
    for node in world.nodes.values():
        node.seen.clear()
    return world


def freeze(world, *numbers):
    for number in numbers:
        world.doors[world.addresses[number]] = Door.FROZEN


def delay(world, *seconds):
    world.delay_s = dict(zip(world.addresses, seconds, strict=True)).get


def refuse(node, op, code, **details):
    node.rule = lambda item: Fail(code, details) if item[0] == op else None


def took_s(world, call):
    started = world.now
    call()
    return world.now - started


def change(world, action="add", argument=1):
    return world.run(lambda call: call.change(b"n", action, argument, {}, timeout=None))


@pytest.mark.parametrize(("op", "call"), [(PUT, World.put), (CHANGE, change)])
def test_a_write_is_hedged_as_a_retry_and_later_ones_go_elsewhere_as_first_attempts(world, op, call):
    freeze(world, 0)
    assert took_s(world, lambda: call(world)) < 0.1
    assert took_s(world, lambda: call(world)) < 0.01
    assert ["repeat" in request[-1] for request in world[1].requests(op)] == [True, False]


def test_both_copies_of_a_write_have_the_same_id_and_timestamp(world):
    delay(world, 1, 0.001, 0.001)
    world.put()
    (first,), (hedge,) = world[0].requests(PUT), world[1].requests(PUT)
    assert (first[5], first[6]["time"]) == (hedge[5], hedge[6]["time"])


def test_a_node_gets_requests_again_with_its_first_response(world):
    delay(world, 1, 0.001, 0.001)
    world.put()
    delay(world, 0.001, 0.001, 0.001)
    world.put()
    assert asked(world, PUT) == [1, 2, 0]
    world.settle(1)
    world.put()
    assert asked(world, PUT) == [2, 2, 0]


def test_a_node_that_accepts_connections_but_sends_no_hello_is_passed_over(world):
    world.core.disconnect("the test needs new connections")
    world.perform()
    freeze(world, 0)
    assert took_s(world, world.put) < 0.15
    assert "repeat" not in world[1].requests(PUT)[0][-1]


def test_a_write_passes_two_frozen_nodes(world):
    freeze(world, 0, 1)
    assert took_s(world, world.put) < 3


def test_a_silent_connection_is_given_up_although_no_request_waits_for_it(world):
    freeze(world, 0)
    for _ in range(30):
        world.put()
        world.settle(0.1)
    assert list(world.core.down) == world.addresses[:1]


def test_a_slow_write_is_not_hedged_while_its_node_responds(world):
    world[0].rule = lambda item: Twist.MUTE if item[0] == PUT else None
    with pytest.raises(WriteUncertainError):
        world.put()
    assert asked(world, PUT) == [1, 0, 0]


@pytest.mark.parametrize("seconds", [(0.06, 0.001, 0.001), (0.3, 0.3, 0.3), (0.5, 0.2, 0.2)])
def test_a_short_pause_or_a_slow_cluster_hedges_no_write(world, seconds):
    delay(world, *seconds)
    for _ in range(20):
        world.put()
    assert asked(world, PUT) == [20, 0, 0]


def test_a_distant_node_gets_no_pings_once_its_latency_is_known(world):
    delay(world, 0.05, 0.05, 0.05)
    for _ in range(20):
        world.put()
    world[0].seen.clear()
    world.put()
    assert asked(world, PING) == [0, 0, 0]


def test_an_update_leaves_its_node_only_once_the_other_nodes_suspect_it(world):
    freeze(world, 0)
    for node in world.nodes.values():
        world.later(lambda node=node: node.dead.add(world.addresses[0]), 0.7)
    assert 0.7 < took_s(world, lambda: world.update(lambda _: b"v", b"new")) < 1.2
    assert took_s(world, lambda: world.update(lambda _: b"w", b"new")) < 0.01


def test_an_update_at_a_silent_node_ends_as_uncertain_if_no_witness_is_left(world):
    for number in (1, 2):
        world.later(lambda number=number: world.kill(number), 0.5)
    with pytest.raises(WriteUncertainError):
        world.update(lambda _: freeze(world, 0) or b"v", b"new", timeout=60)


def test_an_update_is_not_handed_to_a_home_that_has_failed_its_read(world):
    freeze(world, 0)
    for node in world.nodes.values():
        world.later(lambda node=node: node.dead.add(world.addresses[0]), 0.7)
    world.update(lambda _: b"v", b"new")
    assert ["repeat" in request[-1] for request in world[1].requests(PUT)] == [False]


def test_an_update_does_not_leave_its_home_for_the_suspicion_of_an_earlier_freeze(world):
    for node in world.nodes.values():
        node.dead.add(world.addresses[0])
    stall(world, 0.5)
    world.update(lambda _: b"v", b"new")
    assert world.core.ring.dead == {world.addresses[0]}
    for node in world.nodes.values():
        node.dead.clear()
    world.settle(1)
    before = asked(world, PUT)
    world.update(lambda _: stall(world, 0.3) or b"w", b"new")
    assert asked(world, PUT)[1:] == before[1:]


def test_nodes_of_the_last_release_get_no_reach(world):
    delay(world, 1, 0.001, 0.001)
    world.update(lambda _: b"v", b"new")
    assert asked(world, Op.REACH) == [0, 0, 0]


def stall(world, seconds):
    """Let the first node send nothing for a while."""
    until = world.now + seconds
    world.delay_s = lambda address: max(0.001, until - world.now) if address == world.addresses[0] else 0.001


def put_many(world, count):
    failed = {}
    world.run(lambda call: call.put_many([(b"k%d" % number, b"v") for number in range(count)], failed))
    assert not failed


@pytest.mark.parametrize(
    "call",
    [
        lambda world: world.run(lambda call: call.touch(b"k", 60)),
        lambda world: [world.run(lambda call: call.status()) for _ in range(12)],
        lambda world: put_many(world, 300),
    ],
    ids=["touch", "status", "bulk"],
)
def test_any_call_passes_a_node_that_stalls_again_and_again(world, call):
    for _ in range(3):
        stall(world, 1)
        assert 0.01 < took_s(world, lambda: call(world)) < 0.15
        world.settle(1.5)


def test_the_command_of_an_operator_is_not_hedged(world):
    for _ in range(12):
        stall(world, 0.3)
        world.run(lambda call: call.check(at=None, timeout=None))
        world.settle(0.5)
    assert asked(world, CHECK)[0] > 0
    assert sum(asked(world, CHECK)) == 12


@pytest.mark.parametrize("is_new", [False, True])
def test_a_hello_that_has_waited_for_a_stall_is_no_distance(world, is_new):
    if is_new:
        world = World(probe=True)
    world.core.disconnect("the test needs new connections")
    world.perform()
    stall(world, 0.4)
    world.put()
    world.settle(1)
    stall(world, 1)
    assert 0.05 < took_s(world, world.put) < 0.1


def test_requests_that_have_waited_for_a_stall_do_not_raise_the_usual_latency(world):
    options = {"only": True}
    stall(world, 0.5)
    world.run(lambda call: call._writing_all(PutResult, [(b"u%d" % n, b"v", None) for n in range(50)], options))
    assert asked(world, PUT) == [50, 0, 0]
    stall(world, 1)
    assert took_s(world, world.put) < 0.1


@pytest.mark.parametrize("trip_s", [0.2, 0.5])
def test_a_distant_node_beside_near_ones_is_not_silent(trip_s):
    world = World(probe=True)
    delay(world, trip_s, 0.001, 0.001)
    for _ in range(2):
        world.put()
        world.settle(1)
        for _ in range(10):
            world.put()
        world.core.disconnect("the test needs new connections")
        world.perform()
    assert asked(world, PUT)[0] >= 20
    assert world.core.hedging.hedges == 0


SPLIT = Fail("unavailable", {"cut_off": 2, "cut_off_ms": 10_000})


def lack_quorum(world, *numbers):
    for number in numbers:
        world[number].rule = lambda item: SPLIT if item[0] in (GET, PUT, CHANGE) else None


@pytest.mark.parametrize(
    ("call", "error"), [(World.get, UnavailableError), (World.put, WriteUncertainError), (change, WriteUncertainError)]
)
def test_a_call_that_meets_a_split_uses_its_whole_timeout(world, call, error):
    freeze(world, 0, 1)
    refusal = Fail("unavailable", {"cut_off": 2, "cut_off_ms": 0})
    world[2].rule = lambda item: refusal if item[0] in (GET, PUT, CHANGE) else None
    world.later(lambda: world[2].dead.update(world.addresses[:2]), 0.8)
    started = world.now
    with pytest.raises(error):
        call(world)
    assert 4.4 < world.now - started < 5.1


@pytest.mark.parametrize("call", [World.get, World.put, change])
def test_a_call_that_begins_after_the_nodes_have_noticed_a_split_ends_soon(world, call):
    lack_quorum(world, 0, 1, 2)
    started = world.now
    with pytest.raises(UnavailableError):
        call(world)
    assert world.now - started < 2


@pytest.mark.parametrize(
    ("refusal", "seconds"), [(SPLIT, 0.5), (Fail("unavailable"), 3), (Fail("starting"), 3), (Fail("no-seat"), 3)]
)
def test_a_retry_outlasts_a_short_split_and_any_other_outage(world, refusal, seconds):
    twists = [Twist.CLOSE]
    until = world.now + seconds
    for node in world.nodes.values():
        node.rule = lambda item: (twists.pop() if twists else refusal) if item[0] == PUT and world.now < until else None
    assert took_s(world, world.put) >= seconds


def test_a_write_waits_for_a_cluster_that_is_frozen_as_a_whole(world):
    delay(world, 2, 2, 2)
    assert took_s(world, world.put) >= 2


def test_a_refused_hedge_leaves_the_outcome_to_the_first_copy(world):
    delay(world, 0.5, 0.001, 0.001)
    refuse(world[0], PUT, "conflict")
    for number in (1, 2):
        refuse(world[number], PUT, "unavailable")
    with pytest.raises(RefusedError, match="conflict"):
        world.put()
    assert asked(world, PUT) == [1, 1, 1]


def test_the_first_copy_can_still_succeed_after_its_hedges_have_ended_as_uncertain(world):
    delay(world, 0.5, 0.001, 0.001)
    for number in (1, 2):
        refuse(world[number], PUT, "uncertain")
    world.put()
    assert asked(world, PUT) == [1, 1, 1]


@pytest.mark.parametrize("hedge", ["unavailable", "uncertain"])
def test_a_late_write_takes_a_new_timestamp_only_if_its_hedge_has_done_nothing(world, hedge):
    delay(world, 0.2, 0.001, 0.001)
    time, refusals = 1 << 30, [Fail("late", {"time": 1 << 30})]
    world[0].rule = lambda item: refusals.pop() if item[0] == PUT and refusals else None

    def refuse_slowly(item):
        if item[0] == PUT:
            delay(world, 0.001, 0.5, 0.001)
            return Fail(hedge)
        return None

    world[1].rule = refuse_slowly
    world.put()
    last = max((*world[0].requests(PUT), *world[2].requests(PUT)), key=lambda request: -request[-1]["timeout"])[-1]
    assert (last["time"] == time, "repeat" in last) == (hedge == "unavailable", hedge == "uncertain")


@pytest.mark.parametrize(("action", "argument", "winner"), [("add", 1, 0), ("delete", None, 1)])
def test_a_change_that_may_have_done_nothing_waits_for_its_hedge(world, action, argument, winner):
    delay(world, 0.2, 0.001, 0.001)
    world[1].rule = lambda item: delay(world, 0.2, 0.5, 0.001) if item[0] == CHANGE else None
    assert change(world, action, argument)[0] == world.addresses[winner]


def test_the_conflict_of_a_retried_change_holds_for_all_its_copies(world):
    freeze(world, 0)
    refuse(world[1], CHANGE, "conflict")
    with pytest.raises(RefusedError, match="conflict"):
        change(world, "set", b"v")
    assert world.now < 101


def test_a_client_in_debt_pauses_after_each_refusal_and_hedges_no_late_read(world):
    for node in world.nodes.values():
        refuse(node, PUT, "overloaded", retry_after_ms=50)
    for _ in range(2):
        for node in world.nodes.values():
            node.seen.clear()
        with pytest.raises(OverloadedError):
            world.put()
    assert sum(asked(world, PUT)) <= 14
    delay(world, 0.05, 0.001, 0.001)
    world.settle(2)
    world.get()
    assert asked(world, GET) == [1, 0, 0]


def test_a_client_in_debt_outlasts_a_surge_and_passes_over_one_overloaded_node(world):
    world.core.hedging.budget = -100
    for node in world.nodes.values():
        refuse(node, PUT, "overloaded", retry_after_ms=50)
    world.later(lambda: setattr(world[2], "rule", lambda _: None), 2)
    world.put()
    assert len(world.store.written) == 4
