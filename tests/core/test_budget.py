"""A node begins only the requests that it can finish in time, and its connections share that budget."""

from collections import Counter
from itertools import count

import cbor2
import pytest

from dynafast._ext.clock import from_ms
from dynafast.protocol import BUDGETED, Op
from tests.core.harness import MS, Cluster, framed
from tests.core.redis import RedisPipe
from tests.core.stories import okey, run_ms
from tests.oracle import resp

ALLOWANCE = 32
IN_FLIGHT_MIN = 512
BURST_MAX = 4096
KIB = 1024
NUMBERS = count(1)


def get(id, **options):
    return [Op.GET, id, b"key", options]


def put(id, value=b"value", **options):
    return [Op.PUT, id, b"key-%d" % id, value, None, next(NUMBERS).to_bytes(16, "big"), options]


def send(pipe, messages):
    pipe.send_raw(b"".join(framed(cbor2.dumps([int(op), *fields])) for op, *fields in messages))


def outcomes(pipe):
    return Counter(answer[2] if answer[0] == Op.ERROR else "ok" for answer in pipe.answers())


def next_round(member, took_ms=10):
    """Let the present round have taken *took_ms*, and begin the next."""
    member.cluster.now_ns += int(took_ms * MS)
    member.cluster.enter(member)
    member.node.next_round()
    member.cluster.pump(member)


@pytest.fixture
def cluster():
    return Cluster(1, replicas=1, r=1, w=1)


@pytest.fixture
def member(cluster):
    """A node with a small allowance, whose rounds the test begins."""
    member = cluster.members[0]
    member.admitting = False
    member.node.coordinator.budget.allowance = member.node.coordinator.budget.allowance_min = ALLOWANCE
    next_round(member)
    return member


def exhaust(member):
    """Let a client send far more than a round may begin, and return its pipe."""
    heavy = member.cluster.client(0)
    send(heavy, [get(id) for id in range(1, 2001)])
    assert outcomes(heavy) == {"ok": ALLOWANCE}
    return heavy


# ---- rounds


def test_a_round_begins_its_allowance_and_the_rest_waits_in_order(member):
    heavy = exhaust(member)
    next_round(member)
    assert [answer[1] for answer in heavy.answers()] == list(range(ALLOWANCE + 1, 2 * ALLOWANCE + 1))


def test_the_allowance_follows_how_long_rounds_take(member):
    budget, heavy = member.node.coordinator.budget, exhaust(member)
    for _ in range(12):
        next_round(member, took_ms=1)
    grown = budget.allowance
    assert grown > 3 * ALLOWANCE
    next_round(member, took_ms=500)  # a pause
    assert grown // 2 <= budget.allowance < grown
    for _ in range(3):
        next_round(member, took_ms=20)
    assert budget.allowance == ALLOWANCE
    assert outcomes(heavy).keys() == {"ok"}


@pytest.mark.parametrize(("other_ms", "begun"), [(50, 256), (150, 1024)])
def test_a_heavy_client_gets_shorter_rounds_only_while_there_is_another(cluster, other_ms, begun):
    member = cluster.members[0]
    heavy, light = cluster.client(0), cluster.client(0)
    member.admitting = False
    send(heavy, [get(1)])
    send(light, [get(1)])
    send(heavy, [get(2)])
    next_round(member, took_ms=other_ms)
    send(heavy, [get(id) for id in range(3, 2000)])
    assert len(heavy.answers()) == 2 + begun


def test_a_light_client_passes_heavy_ones(cluster, member):
    heavy = [exhaust(member), *(cluster.client(0) for _ in range(20))]
    for pipe in heavy[1:]:
        send(pipe, [get(id) for id in range(1, 201)])
    for _ in range(25):
        next_round(member)
    light = cluster.client(0)
    for id in range(1, 6):
        send(light, [get(id)])
        next_round(member)
        assert outcomes(light) == {"ok": 1}
    assert member.node.requests_wait


def test_heavy_clients_of_all_ports_get_equal_shares(cluster, member):
    pipes = [exhaust(member), cluster.client(0), RedisPipe(member), RedisPipe(member, all_atomic=True)]
    send(pipes[1], [get(id) for id in range(1, 10_000)])
    for pipe in pipes[2:]:
        pipe.send_raw(resp.command(b"GET", b"key") * 1000)
    for _ in range(40):
        next_round(member)
    served = [len(pipe.answers()) for pipe in pipes]
    assert sum(served) == 40 * ALLOWANCE
    assert max(served) - min(served) <= ALLOWANCE


def test_large_values_count_by_their_bytes(cluster, member):
    small, large = exhaust(member), cluster.client(0)
    send(large, [put(id, bytes(256 * KIB)) for id in range(1, 30)])
    for _ in range(20):
        next_round(member)
        cluster.step(0)
    assert 16 < len(small.answers()) / len(large.answers()) < 64


def test_input_that_arrives_in_any_pieces_while_a_connection_waits_is_handled_once(member):
    heavy = exhaust(member)
    data = b"".join(framed(cbor2.dumps([int(Op.GET), id, b"key", {}])) for id in range(2001, 2101))
    for at in range(0, len(data), 7):
        heavy.send_raw(data[at : at + 7])
    assert member.node.coordinator.inbox_bytes > len(data)
    member.admitting = True
    next_round(member, took_ms=1)
    assert [answer[1] for answer in heavy.answers()] == list(range(ALLOWANCE + 1, 2101))
    assert member.node.coordinator.inbox_bytes == 0


def test_a_request_in_an_unusual_encoding_waits_like_any_other(cluster, member):
    exhaust(member)
    pipe = cluster.client(0)
    pipe.send_raw(framed(b"\x9f\x02\x07\x43key\xa0\xff"))  # an array of indefinite length
    assert pipe.answers() == []
    next_round(member)
    assert [answer[:2] for answer in pipe.answers()] == [[Op.FOUND, 7]]


@pytest.mark.parametrize("request_", [[Op.PING], [Op.STATUS, None], [Op.RING, None], [Op.TOP, b""]], ids=str)
def test_heartbeats_and_operators_never_wait(cluster, member, request_):
    exhaust(member)
    pipe = cluster.client(0)
    send(pipe, [[request_[0], 1, *request_[1:]]])
    assert outcomes(pipe) == {"ok": 1}


def test_every_request_for_data_needs_the_budget_but_the_polls_of_the_feed():
    from_users = {op for op in Op if "CLIENT" in str(op.roles) and op.right.name != "ADMIN"}
    cheap = {Op.PING, Op.REACH, Op.STATUS, Op.RING, Op.TOP, Op.LIMITS}
    assert from_users - BUDGETED == {*cheap, Op.FEED, Op.KEPT_FEED, Op.HORIZON}


def test_peers_never_wait():
    cluster = Cluster(3)
    busy = cluster.members[0]
    busy.admitting, busy.node.coordinator.budget.allowance = False, ALLOWANCE
    next_round(busy)
    send(cluster.client(0), [get(id) for id in range(1, 100)])
    other = cluster.client(1)
    assert {other.ask(Op.PUT, *put(id, w=3)[2:])[0] for id in range(20)} == {Op.WRITTEN}
    assert busy.node.requests_wait


# ---- refusals

KINDS = {
    "get": lambda options: get(1, **options),
    "put": lambda options: put(1, **options),
    "change": lambda options: [Op.CHANGE, 1, b"key-1", "add", 1, b"w" * 16, options],
    "range": lambda options: [Op.RANGE, 1, b"key-1", options],
}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("waited_ms", "outcome"), [(240, "ok"), (260, "overloaded")])
def test_a_request_is_refused_after_a_quarter_of_its_timeout(cluster, member, kind, waited_ms, outcome):
    exhaust(member)
    pipe, writes = cluster.client(0), member.node.coordinator.writes
    send(pipe, [KINDS[kind]({"timeout": 1000})])
    next_round(member, took_ms=waited_ms)
    run_ms(cluster, 50)
    assert outcomes(pipe) == {outcome: 1}
    if outcome == "overloaded":
        assert member.node.coordinator.writes == writes
        assert member.node.coordinator.shown_metrics()["errors"] == {"overloaded": 1}


def test_a_burst_refuses_nothing_that_has_time_left(cluster, member):
    exhaust(member)
    pipe = cluster.client(0)
    send(pipe, [get(1, timeout=20), get(2, timeout=50)])
    next_round(member, took_ms=40)
    assert [answer[0] for answer in pipe.answers()] == [Op.ERROR, Op.FOUND]


def test_the_wait_counts_against_the_timeout(cluster, member):
    exhaust(member)
    pipe, member.syncing = cluster.client(0), False
    send(pipe, [put(1, timeout=1000)])
    next_round(member, took_ms=200)
    run_ms(cluster, 790)
    assert outcomes(pipe).total() == 1


def test_a_client_whose_clock_lags_is_not_refused(cluster, member):
    exhaust(member)
    pipe = cluster.client(0)
    send(pipe, [get(1, timeout=1000, time=member.node.coordinator.time - from_ms(3_600_000))])
    next_round(member, took_ms=150)
    assert outcomes(pipe) == {"ok": 1}


def test_redis_clients_wait_in_their_sockets_and_are_never_refused(member):
    exhaust(member)
    pipe = RedisPipe(member, all_atomic=True)
    pipe.send_raw(resp.command(b"INCR", b"key") * 100)
    assert not pipe.connection.may_read()
    member.admitting = True
    next_round(member, took_ms=8000)
    assert pipe.wait(100) == list(range(1, 101))


def test_a_client_that_has_gone_costs_nothing_more(cluster, member):
    exhaust(member)
    pipe = cluster.client(0)
    send(pipe, [put(1)])
    send(pipe, [put(2)])
    pipe.connection.drop()
    member.admitting = True
    next_round(member)
    run_ms(cluster, 50)
    assert member.store.get(okey(b"key-1")) is None
    assert member.node.coordinator.shown_metrics()["budget"] == {"waiting_bytes": 0, "wait_ms": 0, "in_flight": 0}


def test_status_shows_how_long_requests_have_waited(cluster, member):
    exhaust(member)
    next_round(member, took_ms=70)
    shown = member.node.coordinator.shown_metrics()["budget"]
    assert shown["wait_ms"] == 70
    assert shown["waiting_bytes"] > 16 * KIB


def test_a_waiting_connection_is_read_ahead_up_to_a_bound(member):
    heavy, piece = exhaust(member), framed(cbor2.dumps([int(Op.GET), 1, bytes(4000), {}])) * 16
    while heavy.connection.may_read():
        heavy.send_raw(piece)
    assert 64 << 20 <= heavy.connection.inbox_bytes < 65 << 20


# ---- what is in flight


def send_puts(pipes, each, ids, value=b"value", **options):
    for pipe in pipes:
        send(pipe, [put(next(ids), value, **options) for _ in range(each)])


def test_a_node_whose_disk_hangs_begins_no_more_and_refuses_in_time(cluster):
    member, ids = cluster.members[0], count(1)
    member.syncing = False
    pipes = [cluster.client(0) for _ in range(4)]
    send_puts(pipes, 150, ids, timeout=4000)
    run_ms(cluster, 2100)
    send_puts(pipes, 450, ids, timeout=4000)
    assert member.node.coordinator.budget.in_flight == 600
    light = cluster.client(0)
    send(light, [get(1)])
    assert outcomes(light) == {"ok": 1}
    run_ms(cluster, 1100)
    member.syncing = True
    run_ms(cluster, 50)
    assert sum(map(outcomes, pipes), Counter()) == {"ok": 600, "overloaded": 1800}
    assert member.node.coordinator.budget.in_flight == 0


@pytest.mark.parametrize(("each", "size"), [(50, 64 * KIB), (400, 10)])
@pytest.mark.parametrize("stall_ms", [200, 400])
def test_an_idle_node_with_a_slow_quorum_serves_a_burst(cluster, each, size, stall_ms):
    member, ids = cluster.members[0], count(1)
    pipes = [cluster.client(0) for _ in range(4)]
    for _ in range(2):
        member.syncing = False
        send_puts(pipes, each, ids, bytes(size), timeout=500)
        run_ms(cluster, stall_ms)
        member.syncing = True
        run_ms(cluster, 2000)
        assert sum(map(outcomes, pipes), Counter()) == {"ok": 4 * each}


def test_a_few_stuck_requests_are_no_queue(cluster):
    member, ids = cluster.members[0], count(1)
    member.syncing = False
    pipes = [cluster.client(0) for _ in range(4)]
    send_puts(pipes, 10, ids)
    run_ms(cluster, 1000)
    send_puts(pipes, 200, ids, timeout=500)
    assert member.node.coordinator.budget.in_flight == 840


@pytest.mark.parametrize("connections", [1, 12])
def test_a_burst_beyond_the_limits_waits_instead_of_being_refused(cluster, connections):
    member = cluster.members[0]
    member.syncing = False
    pipes = [cluster.client(0) for _ in range(connections)]
    send_puts(pipes, 1100, count(1))
    assert member.node.coordinator.budget.in_flight <= BURST_MAX + 4 * connections
    member.syncing = True
    run_ms(cluster, 500)
    assert sum(map(outcomes, pipes), Counter()) == {"ok": 1100 * connections}


@pytest.mark.parametrize("slow", ["zones", "disk"])
def test_long_latencies_below_the_capacity_refuse_nothing(slow):
    """Far more than the least budget is in flight, from a cold start."""
    cluster = Cluster(3)
    if slow == "zones":
        cluster.delays = {(near.name, far.name): 100 * MS for near in cluster.members for far in cluster.members}
    pipes, ids, most = [cluster.client(0) for _ in range(4)], count(1), 0
    for step in range(150):
        for member in cluster.members:
            member.syncing = slow != "disk" or step % 20 == 19
        for pipe in pipes:
            send(pipe, [put(next(ids)) for _ in range(12)])
        cluster.step(10 * MS)
        most = max(most, cluster.members[0].node.coordinator.budget.in_flight)
    for member in cluster.members:
        member.syncing = True
    run_ms(cluster, 1000)
    assert sum(map(outcomes, pipes), Counter()) == {"ok": 150 * 4 * 12}
    assert most > 1.5 * IN_FLIGHT_MIN


# ---- what is logged


def closed_by(member):
    return [fields["limit"] for event, fields in member.events if event == "connection.closed" and fields["hint"]]


def test_each_connection_that_a_limit_closes_is_logged(cluster):
    member = cluster.members[0]
    subscriber, publisher = RedisPipe(member), RedisPipe(member)
    subscriber.ask(b"SUBSCRIBE", b"news")
    publisher.ask(b"PUBLISH", b"news", bytes(KIB * KIB))
    cluster.client(0).connection.drop()
    assert closed_by(member) == []
    subscriber.connection.left(4 << 20)
    subscriber.connection.push([b"message", b"news", b"more"])
    cluster.client(0).send_raw(b"\xff" * 4)
    publisher.send_raw(b"*99999999\r\n")
    assert closed_by(member) == ["slow-subscriber", "bad-framing", "bad-framing"]
