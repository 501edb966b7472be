"""The search for an order decides histories with many unknown outcomes, and its shortcuts change no verdict."""

from random import Random

import pytest

from dynafast.sim.checks.atomic import OPERATIONS_MAX, Operation, linearizable
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.checks.orders import FOREVER
from dynafast.sim.dynamodb.workload import Workload
from dynafast.sim.dynamodb.writes import ItemWrite

KINDS = {
    "register": ("get", "get", "set", "set", "set", "delete"),
    "counter": ("add", "add", "get"),
    "collection": ("get", "get", "insert", "insert", "insert", "remove", "remove", "delete"),
}


def history(random, shape, length, unknown, overlap=4):
    """Return a linearizable history. The share *unknown* of its changes has no outcome, and half of those no effect."""
    operations, state, values = [], (None,), [None]
    for now in range(length):
        kind = random.choice(KINDS[shape])
        value = {"register": b"v%d" % now, "counter": b"1", "collection": bytes([random.choice(b"abcde")])}[shape]
        one = Operation(kind, now - random.randrange(overlap), state[0] if kind == "get" else value)
        if kind == "set" and random.random() < 0.4:
            one.expected = (random.choice(values[-3:]),)
        after = one.effect(state)
        if kind == "get" or random.random() >= unknown:
            one.ended_ns, one.outcome = now + random.randrange(overlap), "ok" if after else "conflict"
            if kind in ("insert", "remove"):
                one.result = len(state[0] or b""), len(after[0] or b"")
            else:
                one.result = int(after[0]) if kind == "add" else state != (None,)
        if after and (one.outcome == "ok" or random.random() < 0.5):
            state = after
        values.append(state[0])
        operations.append(one)
    return operations


def by_brute_force(operations, state=(None,)):
    end = min((one.ended_ns for one in operations), default=FOREVER)
    return end == FOREVER or any(
        by_brute_force([other for other in operations if other is not one], after)
        for one in operations
        if one.started_ns <= end and (after := one.effect(state))
    )


@pytest.mark.parametrize("shape", KINDS)
def test_short_histories_get_the_verdict_of_a_brute_force_search(shape):
    random, verdicts = Random(1), set()
    for _ in range(300):
        operations = history(random, shape, 8, 0.5, overlap=2)
        operations.remove(random.choice(operations))
        verdicts.add(verdict := by_brute_force(operations))
        assert linearizable(operations) is verdict
    assert verdicts == {True, False}


@pytest.mark.parametrize("shape", KINDS)
def test_long_histories_with_mostly_unknown_outcomes_are_decided_both_ways(shape):
    for seed in range(3):
        operations = history(Random(seed), shape, OPERATIONS_MAX, 0.8)
        assert linearizable(operations) is True
        assert linearizable([*operations, Operation("get", 98, b"999", ended_ns=99, outcome="ok")]) is False


def test_a_group_with_many_unanswered_appends_is_decided_both_ways():
    load = Workload(0)
    group = load.new_group(deleting=False)
    writes = [ItemWrite(load, group, {0: "append"}) for _ in range(12)]
    for write in writes:
        group.begin("append", write._effect)
    group.found(group.now(), "get", {0: "".join(f"{write.id}," for write in writes[:2:-1])})
    assert group.check()
    group.found(group.now(), "get", {0: f"{writes[0].id},"})
    with pytest.raises(ViolationError, match="no order explains"):
        group.check()


@pytest.mark.parametrize(("client", "is_explained"), [("other", True), ("same", False)])
def test_a_change_that_was_given_up_cannot_follow_the_next_operation_of_its_client(client, is_explained):
    operations = [
        Operation("set", 0, b"first", client="same", given_up_ns=10),
        Operation("set", 20, b"last", ended_ns=30, outcome="ok", client=client),
        Operation("get", 40, b"first", ended_ns=50, outcome="ok"),
    ]
    assert linearizable(operations) is is_explained
