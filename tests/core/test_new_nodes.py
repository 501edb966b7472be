"""A node counts once it has joined. Until then it serves nothing, and the members do without it."""

import pytest

from dynafast.protocol import Op
from tests.core.harness import Cluster
from tests.core.redis import RedisPipe
from tests.core.stories import put, run_ms

WRITE_ID = bytes(16)


def code_of(response):
    return response[2] if response[0] == Op.ERROR else "ok"


def added_unheard(cluster, name, deaf):
    """Add a node whose messages do not reach the *deaf* members."""
    new = cluster.add(name)
    for member in deaf:
        cluster.hold(new, member)
        cluster.hold(member, new)
    return new


@pytest.fixture(scope="module")
def unknown():
    cluster = Cluster(3, r=1, w=1)
    new = added_unheard(cluster, "new", list(cluster.members))
    run_ms(cluster, 5_000)
    return cluster, new


@pytest.mark.parametrize(
    ("op", "fields"),
    [
        (Op.PUT, [b"key", b"value", None, WRITE_ID, None]),
        (Op.GET, [b"key", None]),
        (Op.CHANGE, [b"key", "set", b"value", WRITE_ID, {}]),
        (Op.RANGE, [b"key", {}]),
        (Op.SCAN, [None]),
        (Op.REMOVE, ["n0", True]),
    ],
)
def test_a_node_that_no_member_knows_acknowledges_nothing(unknown, op, fields):
    cluster, _ = unknown
    assert code_of(cluster.client(3).ask(op, *fields)) == "starting"


@pytest.mark.parametrize("all_atomic", [False, True])
def test_nor_does_it_take_redis_clients(unknown, all_atomic):
    _, new = unknown
    assert new.node.accept_redis(all_atomic=all_atomic).closing


def test_it_serves_once_half_of_the_members_know_it():
    cluster = Cluster(4, w=1)
    first, second, *others = cluster.members
    for member in (second, *others):
        cluster.kill(member)
    cluster.add("new")
    run_ms(cluster, 5_000)
    assert code_of(cluster.client(4).ask(Op.PUT, b"key", b"value", None, WRITE_ID, None)) == "starting"
    cluster.restart(second)
    run_ms(cluster, 5_000)
    put(cluster.client(4), b"key", b"value")
