"""APPLY and APPLY_PAGE rank their versions as puts do, and a node reports a write that lowers a rank."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record, name_of
from dynafast._ext.states import StatePage
from dynafast.protocol import APPENDS, Op
from dynafast.sim.machines.disk import stored_as
from tests.core.harness import Cluster

KEY, ID = b"k", bytes(16)
YEAR = from_ms(365 * 24 * 3_600_000)
each_op = pytest.mark.parametrize("op", [Op.APPLY, Op.APPLY_PAGE], ids=lambda op: op.name)


def started():
    cluster = Cluster(3)
    cluster.settle()
    return cluster


def now(cluster):
    return cluster.members[0].node.coordinator.time


def replicas(cluster):
    return [member.node.cluster.replica for member in cluster.members]


def plant(cluster, marks):
    version = (7, 1, now(cluster), ID, b"old", (), 0, marks)
    for replica in replicas(cluster):
        replica.merge(stored_as(KEY), Record([version[:3]], [version]))


def plant_future_overwrite(cluster):
    rank = now(cluster) + YEAR
    plant(cluster, (rank, rank, 0, name_of(ID)))
    return rank


def apply(cluster, op, values, counter=2, flags=0):
    """Return the record that all replicas have afterwards."""
    states = [[KEY, [[value, 0] for value in values], 0, 0, flags]]
    if op is Op.APPLY_PAGE:
        states = StatePage.of_rows([(KEY, 0, 0, 0, [(1, value, 0) for value in values])]).data
    assert cluster.client(0).ask(op, [None, 9, counter, now(cluster)], states)[2]["applied"] == [True]
    cluster.step()
    records = [replica.read(stored_as(KEY)) for replica in replicas(cluster)]
    assert len({record.encode() for record in records}) == 1
    return records[0]


@each_op
@pytest.mark.parametrize("values", [[], [b"one"], [b"one", b"two"]], ids=len)
def test_a_state_ranks_above_what_it_replaces_and_keeps_its_floor(op, values):
    cluster = started()
    rank = plant_future_overwrite(cluster)
    record = apply(cluster, op, values)
    assert record.marks == ((rank + 1, rank, 0, name_of(ID)),) * max(1, len(values))
    assert [row[4] for row in record.shown_at(0)] == values
    assert [replica.lowered for replica in replicas(cluster)] == [0, 0, 0]


@each_op
def test_a_state_of_a_new_key_ranks_by_its_time(op):
    record = apply(started(), op, [b"one"])
    assert record.marks == ((record.versions[0][2], 0, 0, 0),)


def test_appended_values_leave_the_ranks_of_earlier_ones_alone():
    cluster = started()
    rank = plant_future_overwrite(cluster)
    apply(cluster, Op.APPLY, [b"one"])
    record = apply(cluster, Op.APPLY, [b"two"], counter=3, flags=APPENDS)
    assert [marks[:2] for marks in record.marks] == [(rank + 1, rank), (rank + 2, rank)]
    assert [row[4] for row in record.shown_at(0)] == [b"one", b"two"]


def test_a_restore_by_an_earlier_release_is_stored_and_reported_once():
    cluster = started()
    plant_future_overwrite(cluster)
    member, version = cluster.members[0], (9, 2, now(cluster), b"r" * 16, b"restored")
    replica = member.node.cluster.replica
    replica.merge(stored_as(KEY), Record([*replica.read(stored_as(KEY)).context, version[:3]], [version]))
    assert replica.read(stored_as(KEY)).versions == (version,)
    for _ in range(25):
        cluster.step(10**9)
    assert [fields for event, fields in member.events if event == "rank.lowered"] == [{"writes": 1}]
