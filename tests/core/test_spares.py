"""A get asks no more replicas than it needs, and the others as soon as those are not enough."""

from collections import Counter

import pytest

from dynafast.protocol import Op
from tests.core.harness import CAN_TOUCH, MS, Cluster
from tests.core.requests import RECEIPT, values
from tests.core.stories import held, okey, put, record, run_ms

KEY = b"key"


def started(nodes=3, **options):
    """Return a cluster in which all replicas have KEY, and a client of its first node."""
    cluster = Cluster(nodes, **options)
    client = cluster.client(0)
    put(client, KEY, b"v", w=nodes)
    return cluster, client


def fetches(cluster, client, gets, **options):
    """Return how many gets have sent each number of FETCH messages."""
    sent, counts, deliver = [], Counter(), cluster.deliver

    def counting(target, connection, data):
        sent.append(data[5] == Op.FETCH)
        deliver(target, connection, data)

    cluster.deliver = counting
    for _ in range(gets):
        sent.clear()
        assert values(client.ask(Op.GET, KEY, options)) == [b"v"]
        counts[sum(sent)] += 1
    return counts


@pytest.mark.parametrize(("nodes", "r"), [(3, 2), (5, 2), (5, 3)])
def test_a_get_asks_r_replicas_and_a_sample_asks_all(nodes, r):
    counts = fetches(*started(nodes, replicas=nodes), 640, r=r)
    assert set(counts) == {r - 1, nodes - 1}
    assert 10 <= counts[nodes - 1] <= 30


@pytest.mark.parametrize("slow", [1, 2])
def test_a_silent_replica_delays_no_get_for_long(slow):
    cluster, client = started()
    cluster.hold(cluster.members[0], cluster.members[slow])
    for _ in range(5):
        began = cluster.now_ns
        found = client.ask(Op.GET, KEY, {})
        assert values(found) == [b"v"]
        assert found[RECEIPT][2:4] == [2, 0], "two primaries, no fallback"
        assert cluster.now_ns - began <= 30 * MS


@pytest.mark.parametrize("lost", [1, 2])
def test_a_replica_that_dies_during_a_get_is_replaced_at_once(lost):
    cluster, client = started()
    cluster.hold(cluster.members[0], cluster.members[lost])
    client.send([Op.GET, 99, KEY, {}])
    cluster.kill(cluster.members[lost])
    assert [values(answer) for answer in client.answers()] == [[b"v"]]


def test_a_get_without_any_response_times_out():
    cluster, client = started()
    for other in cluster.members[1:]:
        cluster.hold(cluster.members[0], other)
    assert client.ask(Op.GET, KEY, {"timeout": 100})[:3:2] == [Op.ERROR, "timeout"]


def test_one_get_that_finds_a_difference_repairs_all_replicas():
    cluster, client = started()
    first = cluster.members[0]
    first.node.cluster.replica.merge(okey(KEY), record(7, b"sibling"))
    assert values(client.ask(Op.GET, KEY, {})) == [b"sibling", b"v"]
    run_ms(cluster, 10)
    assert {held(member, KEY) for member in cluster.members} == {held(first, KEY)}


def test_a_local_get_is_not_disturbed_by_the_next_one():
    """Both responses are made from one borrowed record."""
    _, client = started()
    put(client, b"other", b"w" * 300)
    first, second, third = (client.ask(Op.GET, key, {"r": 1}) for key in (KEY, b"other", KEY))
    assert (values(first), values(second)) == ([b"v"], [b"w" * 300])
    assert first[2:5] == third[2:5] == [*client.ask(Op.GET, KEY, {"r": 3})[2:4], [1, 1, 1, 0, 0, CAN_TOUCH]]
