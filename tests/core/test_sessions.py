"""Last write wins through the Redis port, and touches at coordinators that are behind."""

from itertools import product

import pytest

from dynafast.protocol import Op
from tests.core.harness import CAN_TOUCH, Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.requests import pipe
from tests.core.stories import holders, run_ms

KEYS = [f"session/{number}" for number in range(8)]
TOUCH = {"only": True, "touch": True, "ttl": 7_200_000}


def run_only(cluster, half):
    for member in cluster.members:
        if member not in half and member.up:
            cluster.kill(member)
    for member in half:
        if not member.up:
            cluster.restart(member)
    run_ms(cluster, 5_000)
    return RedisPipe(half[0])


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("SET KEY one", "SET KEY two", [b"two"]),
        ("SET KEY one", "DEL KEY", []),
        ("DEL KEY", "EXPIRE KEY 7200", []),
        ("SET KEY one", "PERSIST KEY", [b"one"]),
    ],
)
def test_commands_on_both_sides_of_a_failure_have_one_outcome(first, second, expected):
    cluster = Cluster(4)
    for key in KEYS:
        assert ask(RedisPipe(cluster.members[0]), f"SET {key} old EX 1800") == "OK"
    halves = cluster.members[:2], cluster.members[2:]
    links = [*product(*halves), *product(*reversed(halves))]
    for link in links:
        cluster.hold(*link)
    for half, line in zip(halves, (first, second), strict=True):
        run_ms(cluster, 5_000)
        pipe = RedisPipe(half[0])
        assert {ask(pipe, line.replace("KEY", key)) for key in KEYS} <= {"OK", 1}
    for link in links:
        cluster.release(*link)
    run_ms(cluster, 5_000)
    for key in KEYS:
        assert [row[4] for row in cluster.client(1).ask(Op.GET, key.encode(), {"r": 3})[2]] == expected


def test_a_delete_that_finds_nothing_is_written():
    cluster = Cluster(3)
    assert ask(RedisPipe(cluster.members[0]), "DEL missing") == 0
    assert cluster.client(0).ask(Op.GET, b"missing", None)[3] is not None


def test_a_coordinator_that_lacks_the_value_reads_it_before_a_touch():
    cluster = Cluster(3)
    one, two, three = holders(cluster, b"k")
    pipe(one).ask(Op.PUT, b"k", b"same", None, b"1" * 16, {"w": 3})
    cluster.hold(one, three)
    _, _, dot, _, context, *_ = pipe(one).ask(Op.PUT, b"k", b"same", None, b"2" * 16, {"overwrite": True})
    assert pipe(three).ask(Op.PUT, b"k", b"same", context, b"3" * 16, TOUCH)[2] == dot
    ((*found, expiry),) = pipe(two).ask(Op.GET, b"k", None)[2]
    assert found[:3] == dot
    assert expiry > dot[2]


def test_a_touch_of_a_replaced_value_conflicts_but_its_retry_is_done():
    client = Cluster(3).client(0)
    _, _, dot, _, context, *_ = client.ask(Op.PUT, b"k", b"old", None, b"1" * 16, None)
    client.ask(Op.PUT, b"k", b"new", context, b"2" * 16, None)
    assert client.ask(Op.PUT, b"k", b"old", context, b"3" * 16, TOUCH)[2] == "conflict"
    retry = {**TOUCH, "repeat": True, "time": dot[2]}
    assert client.ask(Op.PUT, b"k", b"old", context, b"3" * 16, retry)[0] == Op.WRITTEN
    assert [row[4:] for row in client.ask(Op.GET, b"k", None)[2]] == [[b"new"]]


def cluster_with_siblings():
    """Return a cluster whose replicas all have two values of a key, and the context of both."""
    cluster = Cluster(3)
    for value in (b"a", b"b"):
        cluster.client(0).ask(Op.PUT, b"k", value, None, value * 16, {"w": 3})
    return cluster, cluster.client(0).ask(Op.GET, b"k", None)[3]


def test_a_touch_at_replicas_that_have_only_replaced_siblings_does_not_undo_a_delete():
    cluster, context = cluster_with_siblings()
    run_only(cluster, cluster.members[:1])
    context = cluster.client(0).ask(Op.PUT, b"k", b"merged", context, b"1" * 16, {"w": 1})[4]
    assert cluster.client(0).ask(Op.PUT, b"k", None, context, b"2" * 16, {"w": 1, "dw": 1})[0] == Op.WRITTEN
    run_only(cluster, cluster.members[1:])
    response = cluster.client(1).ask(Op.PUT, b"k", b"merged", context, b"3" * 16, TOUCH)
    run_only(cluster, cluster.members)
    assert [row[4] for row in cluster.client(1).ask(Op.GET, b"k", {"r": 3})[2]] == []
    assert response[2] == "conflict"


def test_a_touch_extends_each_sibling():
    cluster, context = cluster_with_siblings()
    assert cluster.client(1).ask(Op.PUT, b"k", b"b", context, b"1" * 16, TOUCH)[0] == Op.WRITTEN
    (*_, one, one_end), (*_, other, other_end) = cluster.client(1).ask(Op.GET, b"k", {"r": 3})[2]
    assert {one, other} == {b"a", b"b"}
    assert one_end == other_end > 0


@pytest.mark.parametrize("options", [{}, {"newest": True}, {"newest": True, "r": 1}])
def test_a_get_allows_a_touch_of_siblings(options):
    cluster, _ = cluster_with_siblings()
    assert cluster.client(0).ask(Op.GET, b"k", options)[4][5] & CAN_TOUCH


@pytest.mark.parametrize("node", range(4))  # one of them relays
@pytest.mark.parametrize("values", [[b"b"], [b"a", b"b"]])
def test_expire_makes_no_new_version(node, values):
    cluster = Cluster(4)
    client = cluster.client(0)
    for value in values:
        client.ask(Op.PUT, b"k", value, None, value * 16, {"w": 3})
    assert ask(RedisPipe(cluster.members[node]), "EXPIRE k 7200") == 1
    rows = client.ask(Op.GET, b"k", {"r": 3})[2]
    assert sorted(row[3:5] for row in rows) == [[value * 16, value] for value in values]
    assert all(row[5] for row in rows)
