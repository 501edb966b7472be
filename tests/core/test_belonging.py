"""What a restarted node serves before others vouch for it, and what the milestones in its entry cost.

The simulator has the scenarios of removed nodes and snapshots (`dynafast.sim.scenarios.belonging`).
"""

import pytest

from dynafast.core.cluster import identity
from dynafast.core.gc.epochs import view_hash
from dynafast.core.health.monitor import Fault
from dynafast.core.health.readiness import Readiness
from dynafast.core.membership.milestones import PERIOD_NS
from dynafast.protocol import Op
from tests.core.harness import EPOCH_MS, MS, Cluster
from tests.core.redis import RedisPipe, ask
from tests.core.stories import keys_of, put, run_ms

PERIOD_MS = PERIOD_NS // MS
WRITE_ID = bytes(16)


def restart_only(cluster, members):
    for member in cluster.members:
        cluster.kill(member)
    for member in members:
        cluster.restart(member)
    run_ms(cluster, 5_000)


def versions(cluster):
    return [member.node.cluster.own.version for member in cluster.members]


@pytest.fixture(scope="module")
def minority():
    """Two of five nodes have restarted. Return their cluster, and a key of which both are replicas."""
    cluster = Cluster(5)
    key = keys_of(cluster, *cluster.members[:2])[0]
    put(cluster.client(0), key, b"old", w=3)
    restart_only(cluster, cluster.members[:2])
    return cluster, key


@pytest.mark.parametrize(
    ("op", "fields"),
    [
        (Op.GET, [None]),
        (Op.GET, [{"r": 1, "pr": 2}]),
        (Op.PUT, [b"new", None, WRITE_ID, None]),
        (Op.PUT, [b"new", None, WRITE_ID, {"w": 1, "dw": 2}]),
        (Op.CHANGE, ["get", None, None, {}]),
        (Op.CHANGE, ["add", 1, WRITE_ID, {}]),
        (Op.RANGE, [{}]),
        (Op.SLOPPY_RANGE, [{}]),
        (Op.RANGE, [{"atomic": True}]),
    ],
)
def test_a_restarted_minority_refuses_quorums_and_says_what_it_waits_for(minority, op, fields):
    cluster, key = minority
    _, _, code, message, details = cluster.client(0).ask(op, key, *fields)
    assert (code, details["needed"], details["reachable"]) == ("unavailable", 2, 1)
    assert "waits for 3 of the 5 hosts" in message
    assert "degrade=True" in message


@pytest.mark.parametrize(
    ("op", "fields"),
    [
        (Op.SCAN, [None]),
        (Op.FEED, [b"", None, 0]),
        (Op.STATES, [[]]),
        (Op.APPLY, [[], []]),
        (Op.PAGE, [None] * 5),
        (Op.WIDE_PAGE, [None] * 6),
    ],
)
def test_nor_does_it_serve_scans_the_feed_or_copies(minority, op, fields):
    assert "has restarted" in minority[0].client(0).ask(op, *fields)[3]


@pytest.mark.parametrize("line", ["GET k", "SET k v", "DEL k", "SCAN 0"])
@pytest.mark.parametrize("all_atomic", [True, False], ids=["redis", "resp"])
def test_nor_redis_clients(minority, line, all_atomic):
    assert "has restarted" in ask(RedisPipe(minority[0].members[0], all_atomic=all_atomic), line)


def test_it_serves_quorums_of_one(minority):
    cluster, key = minority
    assert cluster.client(0).ask(Op.GET, key, {"r": 1})[0] == Op.FOUND
    assert cluster.client(0).ask(Op.RANGE, key, {"r": 1})[0] == Op.OK
    put(cluster.client(0), key, b"degraded", w=1)


def test_operators_and_sentinel_clients_see_that_it_serves_nothing(minority):
    cluster, _ = minority
    member = cluster.members[0]
    status = cluster.client(0).ask(Op.STATUS, None)[2]
    assert status["available_partitions"] == {key: {"read": 0, "write": 0} for key in ("ordinary", "atomic")}
    assert sum("has restarted" in "".join(row["warnings"]) for row in status["members"]) == 2
    assert Readiness(member.node.cluster, member.node.runner).problem() == Fault.UNVOUCHED.value
    assert ask(RedisPipe(member), "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") is None


def test_the_removal_of_lost_hosts_ends_the_wait():
    cluster = Cluster(4)
    key = keys_of(cluster, *cluster.members[:2])[0]
    restart_only(cluster, cluster.members[:2])
    assert cluster.client(0).ask(Op.REMOVE, "n3", True)[0] == Op.OK
    run_ms(cluster, 1_000)
    put(cluster.client(0), key, b"value")


def test_two_of_three_hosts_serve_once_their_clocks_agree(monkeypatch):
    cluster = Cluster(3)
    skews_ms = {"n1": 3_600_000}

    def enter(member):
        member.node.at(cluster.now_ns, EPOCH_MS + cluster.now_ns // MS + skews_ms.get(member.name, 0))

    monkeypatch.setattr(cluster, "enter", enter)
    restart_only(cluster, cluster.members[:2])
    assert "agreeing clocks" in cluster.client(0).ask(Op.GET, b"k", None)[3]
    skews_ms.clear()
    run_ms(cluster, 1_000)
    put(cluster.client(0), b"k", b"value")


@pytest.mark.parametrize("count", [1, 2, 5])
def test_restarts_of_all_nodes_or_of_each_in_turn_refuse_nothing(count):
    cluster = Cluster(count)
    for members in (cluster.members, *([member] for member in cluster.members)):
        for member in members:
            cluster.kill(member)
        for member in members:
            cluster.restart(member)
        cluster.run_until(lambda members=members: members[0].node.serves)
        assert members[0].node.coordinator.unvouched is None
        cluster.settle()


def test_writes_cause_a_milestone_in_each_period_and_an_idle_cluster_makes_none():
    cluster = Cluster(3)
    view, before = view_hash(cluster.members[0].node.cluster), versions(cluster)
    for member in cluster.members:
        member.events.clear()
    seen = set()
    for number in range(20):
        put(cluster.client(0), b"k%d" % number, b"value", w=3)
        run_ms(cluster, PERIOD_MS // 10)
        seen.add(versions(cluster)[0])
        assert {view_hash(member.node.cluster) for member in cluster.members} == {view}
    assert len(seen) in (2, 3)

    run_ms(cluster, PERIOD_MS + 1_000)
    after = versions(cluster)
    run_ms(cluster, 3 * PERIOD_MS)
    assert versions(cluster) == after != before
    assert not any(member.events for member in cluster.members)
    for member in cluster.members:
        cluster.crash(member)
        assert sorted(entry.version for entry in identity.load_entries(member.store)) == sorted(after)
