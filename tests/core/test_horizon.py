"""When nodes have a horizon, and how they spread an era. The simulator checks what counters make of both."""

from dataclasses import replace

import pytest

from dynafast._ext.clock import to_ms
from dynafast.core.cluster import identity
from dynafast.core.health.timekeeper import Timekeeper
from dynafast.protocol import Op, Status
from dynafast.storage.interface import Batch
from tests.core.harness import Cluster, Pipe
from tests.core.stories import run_ms


@pytest.fixture
def cluster():
    cluster = Cluster(4)
    run_ms(cluster, 500)
    return cluster


def horizon(cluster):
    return cluster.client(0).ask(Op.HORIZON)[2]


def test_a_healthy_cluster_has_a_recent_horizon_which_survives_a_crash(cluster):
    before = to_ms(cluster.members[0].node.coordinator.time)
    found = horizon(cluster)
    assert (found["era"], found["replicas"], found["time_ms"] >= before - 50) == (0, 3, True)
    for member in cluster.members:
        cluster.crash(member)
        assert identity.load_clock(member.store)[1] > found["time_ms"]


def test_a_result_is_reused_for_a_second(cluster):
    first = horizon(cluster)
    run_ms(cluster, 500)
    assert horizon(cluster) == first
    run_ms(cluster, 600)
    assert horizon(cluster)["time_ms"] > first["time_ms"] + 1000


def _has_other_entries(cluster):
    known = cluster.members[1].node.cluster.membership
    known.merge([replace(cluster.members[1].node.cluster.own, id=b"stranger", name="stranger", status=Status.REMOVED)])


def _leaves(cluster):
    cluster.members[1].node.cluster.change_own(Batch(), status=Status.LEAVING)


def _has_another_era(cluster):
    cluster.members[1].node.runner.component(Timekeeper).era = 1


def _is_down(cluster):
    cluster.kill(cluster.members[1])


@pytest.mark.parametrize("cause", [_has_other_entries, _leaves, _has_another_era, _is_down])
def test_there_is_no_horizon_if_a_member(cluster, cause):
    pipe = cluster.client(0)
    cause(cluster)
    assert pipe.ask(Op.HORIZON)[2]["time_ms"] is None


def test_there_is_no_horizon_while_the_view_is_stale(cluster):
    pipe = cluster.client(0)
    cluster.members[0].node.cluster._mark_stale([0])
    assert pipe.ask(Op.HORIZON)[2]["time_ms"] is None


def test_all_nodes_adopt_a_new_era_and_tell_clients(cluster):
    assert "era" not in Pipe(cluster.members[0]).hello()[2]
    cluster.kill(member := cluster.members[1])
    identity.save_era(member.store, 3)
    cluster.restart(member)
    run_ms(cluster, 3000)
    assert {identity.load_era(each.store) for each in cluster.members} == {3}
    assert Pipe(cluster.members[0]).hello()[2]["era"] == horizon(cluster)["era"] == 3
