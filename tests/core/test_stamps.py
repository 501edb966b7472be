"""Writes that are refused for their stamps: pipelines, far-future ranks, and the context of a beaten overwrite."""

import pytest

from dynafast._ext.clock import from_ms
from dynafast._ext.codec import frame
from dynafast._ext.data.record import Record, name_of
from dynafast.protocol import Op
from dynafast.protocol.limits import STAMP_AGE_MAX_MS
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


@pytest.mark.parametrize("taken", [("time", "rank"), ("time",)], ids=["this client", "a client without ranks"])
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


@pytest.mark.parametrize(("age_ms", "is_late"), [(STAMP_AGE_MAX_MS - 100, False), (STAMP_AGE_MAX_MS, True)])
def test_a_node_that_has_swept_nothing_refuses_an_old_stamp(cluster, age_ms, is_late):
    response = overwrite(cluster, b"new", time=now(cluster) - from_ms(age_ms))
    assert (response[2] == "late") == is_late
    assert len(versions(cluster)) == (not is_late)


@pytest.mark.parametrize("taken", [("time", "rank"), ("time",)], ids=["this client", "a client without ranks"])
def test_a_write_that_is_always_slow_to_arrive_is_refused_only_once(cluster, taken):
    details = overwrite(cluster, b"new", time=now(cluster) - from_ms(8000))[4]
    cluster.step(8 * 10**9)
    assert overwrite(cluster, b"new", **{name: details[name] for name in taken})[0] == Op.WRITTEN


@pytest.mark.parametrize("lead_ms", [0, 80], ids=["near", "distant"])
@pytest.mark.parametrize(("age_ms", "is_late"), [(0, False), (900, False), (2000, True)])
def test_the_transfer_of_a_fresh_write_is_not_its_age(cluster, lead_ms, age_ms, is_late):
    time, client = now(cluster) - from_ms(age_ms), cluster.client(0)
    options = {"time": time, "timeout": 12_000} | ({"rank": time + from_ms(lead_ms)} if lead_ms else {})
    data = frame([Op.PUT, 1, b"k", b"value", None, bytes(16), options])
    client.send_raw(data[:10])
    cluster.step(7 * 10**9)
    client.send_raw(data[10:])
    cluster.step()
    [response] = client.answers()
    assert (response[2] == "late") == is_late
    assert len(versions(cluster)) == (not is_late)


def test_a_lead_does_not_excuse_an_old_stamp(cluster):
    time = now(cluster) - from_ms(30_000)
    refusal = overwrite(cluster, b"new", time=time, rank=time + from_ms(80))
    assert refusal[2] == "late"
    assert overwrite(cluster, b"new", time=refusal[4]["time"])[0] == Op.WRITTEN


@pytest.mark.parametrize("repeat", [False, True])
def test_a_lead_moves_no_clock(cluster, repeat):
    time = now(cluster)
    assert overwrite(cluster, b"new", time=time, rank=time + from_ms(400), repeat=repeat)[0] == Op.WRITTEN
    assert len(versions(cluster)) == 1
    assert now(cluster) < time + from_ms(100)


def test_a_retry_keeps_an_old_stamp(cluster):
    assert overwrite(cluster, b"new", time=now(cluster) - from_ms(30_000), repeat=True)[0] == Op.WRITTEN


def test_a_refused_retry_does_not_let_its_delayed_original_keep_an_old_stamp(cluster):
    plant_far_future(cluster)
    time = now(cluster) - from_ms(30_000)
    assert overwrite(cluster, b"new", time=time, repeat=True)[2] == "uncertain"
    cluster.members[0].node.cluster.replica.forget(stored_as(b"k"))
    assert overwrite(cluster, b"new", time=time)[2] == "late"
