"""A routed load chooses nodes as the client does, retries, and checks ranges and counters."""

import time
from dataclasses import replace

import pytest

from dynafast import Client
from dynafast._ext.keys import position_of
from dynafast._ext.load.keys import Keys
from dynafast.load.generator import generating
from dynafast.load.plan import Plan
from dynafast.load.target import atomic_target, ordinary_target
from dynafast.load.watch import Router
from dynafast.load.workload import WORKLOADS
from dynafast.protocol import ATOMIC_PREFIX, Op
from tests.client.fake import Fail, Twist, always
from tests.client.server import Server

WRITES = WORKLOADS["a"].only("updates")


@pytest.fixture
def server():
    with Server(3) as server:
        yield server


def run(server, workload, **options):
    with Client(server.addresses) as client:
        router = Router(client)
    target = atomic_target(router.nodes, {}, counters=True) if workload.counters else ordinary_target(router.nodes, {})
    plan = Plan(target=target, workload=workload, routes=router.routes, connections=3, concurrency=20, seconds=60)
    with generating(replace(plan, **{"requests": 20} | options)) as generator:
        list(generator.ticks())
    return generator.result


def respond(node, op, result):
    usual = node.answer
    node.answer = lambda item: [Op.OK.value, item[1], result()] if item[0] == op else usual(item)


@pytest.mark.parametrize(
    ("name", "op", "mark"), [("a", Op.PUT, b""), ("carts", Op.PUT, b""), ("counters", Op.CHANGE, ATOMIC_PREFIX)]
)
def test_a_request_goes_to_the_first_live_replica_of_its_key(server, name, op, mark):
    for node in server.nodes.values():
        node.serving, node.dead = lambda partition: [2, partition % 2], {server.addresses[2]}
        respond(node, Op.CHANGE, lambda: [1, 1, 0, 1])
    run(server, WORKLOADS[name].only("updates"))
    asked = [{(position_of(mark + item[2]) >> 61) % 2 for item in node.requests(op)} for node in server.nodes.values()]
    assert asked == [{0}, {1}, set()]


@pytest.mark.parametrize("fault", [Twist.CLOSE, Twist.IGNORE, Fail("overloaded")])
def test_another_replica_serves_what_the_first_does_not(server, fault):
    server[0].rule = always(Op.PUT, fault)
    result = run(server, WRITES, timeout=2)
    assert (result.done, result.retries, len(server[1].requests(Op.PUT))) == (20, 20, 20)


@pytest.mark.parametrize(("code", "is_retried"), [("unavailable", True), ("forbidden", False)])
def test_a_request_that_no_replica_serves_fails_with_the_reason(server, code, is_retried):
    for node in server.nodes.values():
        node.rule = always(Op.PUT, Fail(code))
    result = run(server, WRITES, timeout=1.3)
    assert (result.failed, code in result.errors, result.retries > 0) == (20, True, is_retried)


@pytest.mark.parametrize("failure", [None, Fail("forbidden")])
def test_a_request_of_the_warm_up_does_not_count_although_it_ends_later(server, failure):
    """With two slots, some requests are in flight when the warm-up ends, and others have not been sent."""

    def stall(item):
        if item[0] != Op.PUT:
            return None
        if not stalled:
            stalled.append(time.sleep(0.5))
        return failure

    stalled = []
    for node in server.nodes.values():
        node.rule = stall
    result = run(server, WRITES, requests=None, concurrency=2, warmup=0.2, seconds=0.5, paces=((0.5, 100),))
    assert len(result.all) == result.done + result.failed + result.unsent == 50
    assert sum(result.errors.values()) == result.failed == (50 - result.unsent if failure else 0)


@pytest.mark.parametrize("ignored", [(Op.PUT, Op.PING), (Op.PUT,)])
def test_a_node_that_only_waits_for_another_has_not_stopped_responding(server, ignored):
    server[0].rule = lambda item: Twist.IGNORE if item[0] in ignored else None
    result = run(server, WRITES, timeout=6)
    assert result.done == 20
    assert [node for node, seconds in result.silences.items() if seconds > 1.5] == ([0] if Op.PING in ignored else [])


def test_an_increment_that_is_lost_is_a_wrong_value(server):
    sums = iter([*range(1, 11), *range(10, 20)])
    respond(server[0], Op.CHANGE, lambda: [next(sums), 1, 0, 1])
    result = run(server, replace(WORKLOADS["counters"].only("updates"), records=1), concurrency=1)
    assert (result.done, result.wrong) == (19, 1)


@pytest.mark.parametrize(
    ("names", "values", "cursor", "wrong"),
    [
        ("012", "012", None, 0),
        ("01", "01", b"more", 0),
        ("01", "01", None, 20),
        ("02", "02", b"more", 20),
        ("012", "011", None, 20),
    ],
)
def test_a_range_must_have_each_item_with_its_value(server, names, values, cursor, wrong):
    keys = Keys("uniform", 3)
    rows = [
        [name.zfill(12).encode(), [[1, 1, 1, bytes(16), keys.value(int(value))]], None]
        for name, value in zip(names, values, strict=True)
    ]
    respond(server[0], Op.RANGE, lambda: [rows, cursor, 1, 2])
    result = run(server, replace(WORKLOADS["carts"].only("ranges"), records=3))
    assert (result.done, result.wrong) == (20 - wrong, wrong)
