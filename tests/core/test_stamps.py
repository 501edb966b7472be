"""Writes that are refused for their stamps: pipelines, far-future ranks, and the context of a beaten overwrite."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import Op
from dynafast.sim.machines.disk import stored_as
from tests.core.harness import Cluster

YEAR = from_ms(365 * 24 * 3_600_000)


@pytest.fixture
def cluster():
    cluster = Cluster(1, replicas=1, r=1, w=1)
    cluster.step()
    return cluster


def overwrite(cluster, value, **options):
    return cluster.client(0).ask(Op.PUT, b"k", value, None, value.ljust(16), {"overwrite": True, **options})


def versions(cluster):
    return cluster.client(0).ask(Op.GET, b"k", None)[2]


def now(cluster):
    return cluster.members[0].node.coordinator.time


def plant_far_future(cluster):
    rank, id = now(cluster) + YEAR, bytes(16)
    version = (7, 1, rank, id, b"future", (), 0, (rank, rank, 0, name_of(id)))
    cluster.members[0].node.cluster.replica.merge(stored_as(b"k"), Record([version[:3]], [version]))


def test_rising_stamps_are_never_refused(cluster):
    time = now(cluster)
    assert {overwrite(cluster, b"%d" % n, time=time + n)[0] for n in range(20)} == {Op.WRITTEN}


def test_a_pipeline_with_one_stamp_keeps_its_order(cluster):
    low, middle, high = sorted((b"a", b"b", b"c"), key=lambda value: name_of(value.ljust(16)))
    time = now(cluster)
    responses = {value: overwrite(cluster, value, time=time) for value in (middle, low, high)}
    for value in (low, high):
        assert responses[value][2] == "late"
        assert overwrite(cluster, value, time=responses[value][4]["time"])[0] == Op.WRITTEN
    assert [row[4] for row in versions(cluster)] == [high]


@pytest.mark.parametrize("taken", [("time", "rank"), ("time",)], ids=["this client", "an earlier client"])
def test_a_far_future_rank_is_exceeded_without_a_later_expiry(cluster, taken):
    plant_far_future(cluster)
    details = overwrite(cluster, b"new", time=now(cluster), ttl=60_000)[4]
    assert overwrite(cluster, b"new", ttl=60_000, **{name: details[name] for name in taken})[0] == Op.WRITTEN
    [(*_, value, expiry)] = versions(cluster)
    assert value == b"new"
    assert expiry <= now(cluster) + from_ms(60_000)


def test_a_retry_does_not_lose_silently_to_a_far_future_rank(cluster):
    plant_far_future(cluster)
    assert overwrite(cluster, b"new", time=now(cluster), repeat=True)[2] == "uncertain"


def test_the_context_of_a_beaten_overwrite_spares_the_winner(cluster):
    time = now(cluster)
    overwrite(cluster, b"winner", time=time + 10)
    context = overwrite(cluster, b"beaten", time=time, repeat=True)[4]
    assert cluster.client(0).ask(Op.PUT, b"k", None, context, b"d" * 16, None)[0] == Op.WRITTEN
    assert [row[4] for row in versions(cluster)] == [b"winner"]
