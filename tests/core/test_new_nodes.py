"""A node counts once it has joined. Until then it serves nothing, and the members do without it."""

import pytest

from dynafast.core.health.monitor import HealthMonitor
from dynafast.core.health.readiness import Readiness
from dynafast.core.membership.introduction import Introduction
from dynafast.protocol import Op
from tests.core.harness import Cluster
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
    _, second, *others = cluster.members
    for member in (second, *others):
        cluster.kill(member)
    cluster.add("new")
    run_ms(cluster, 5_000)
    assert code_of(cluster.client(4).ask(Op.PUT, b"key", b"value", None, WRITE_ID, None)) == "starting"
    cluster.restart(second)
    run_ms(cluster, 5_000)
    put(cluster.client(4), b"key", b"value")


def fail_to_join(cluster, name, **options):
    """Let a node die as soon as the members know it."""
    new = cluster.add(name, **options)
    new.node.runner.component(Introduction)._is_known = lambda: False
    running = [member for member in cluster.members if member.up]
    cluster.run_until(lambda: all(new.node.cluster.own.id in member.node.cluster.peers for member in running))
    run_ms(cluster, 100)
    cluster.kill(new)
    run_ms(cluster, 7_000)
    return new


def with_failed_joins(hosts, failed):
    cluster = Cluster(hosts)
    for number in range(failed):
        fail_to_join(cluster, f"failed{number}")
    return cluster


@pytest.mark.parametrize(("hosts", "failed"), [(1, 1), (1, 2), (2, 2)])
def test_the_hosts_with_the_data_serve_after_a_restart(hosts, failed):
    cluster = with_failed_joins(hosts, failed)
    for member in cluster.members[:hosts]:
        cluster.kill(member)
    for member in cluster.members[:hosts]:
        cluster.restart(member)
    run_ms(cluster, 6_000)
    client = cluster.client(0)
    put(client, b"key", b"value")
    assert code_of(client.ask(Op.CHANGE, b"stock", "add", 1, WRITE_ID, {})) == "ok"
    node = cluster.members[0].node
    assert Readiness(node.cluster, node.runner).problem() is None
    assert not node.runner.component(HealthMonitor).stepped_down
    status = client.ask(Op.STATUS, None)[2]
    assert status["cluster"]["quorum_hosts"] == hosts
    assert [row.get("joined") for row in status["members"]] == [False] * failed + [None] * hosts


def test_a_host_that_has_joined_is_still_awaited():
    cluster = Cluster(1)
    cluster.add("second")
    cluster.settle()
    for member in cluster.members:
        cluster.kill(member)
    cluster.restart(cluster.members[0])
    run_ms(cluster, 5_000)
    assert "2 of the 2 hosts" in cluster.members[0].node.coordinator.unvouched


@pytest.mark.parametrize(("hosts", "failed"), [(1, 1), (1, 3), (3, 1)])
def test_a_node_that_never_joined_is_removed_without_accepting_a_loss(hosts, failed):
    cluster = with_failed_joins(hosts, failed)
    for number in range(failed):
        assert code_of(cluster.client(0).ask(Op.REMOVE, f"failed{number}", False)) == "ok"


def test_a_failed_join_does_not_keep_the_next_node_from_its_seats():
    cluster = with_failed_joins(1, 1)
    new = cluster.add("new")
    cluster.run_until(lambda: new.node.serves)
    assert new.node.cluster.own.seats


def test_a_failed_join_does_not_make_up_for_a_host_that_would_leave():
    cluster = with_failed_joins(3, 1)
    assert code_of(cluster.client(0).ask(Op.LEAVE, "n0")) == "too-few-hosts"


def test_a_new_node_that_waits_for_seats_makes_up_for_a_dead_host():
    cluster = Cluster(3)
    cluster.kill(cluster.members[2])
    new = cluster.add("new")
    new.node.runner.component(Introduction)._is_known = lambda: False
    run_ms(cluster, 7_000)
    assert code_of(cluster.client(0).ask(Op.REMOVE, "n2", False)) == "ok"
