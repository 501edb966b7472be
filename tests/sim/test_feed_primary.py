"""The primary region serves the change feed, also while it is cut off, and after it was closed and opened again."""

import pytest

from dynafast.client.feed.cursor import Place
from dynafast.core.transfer import copying
from dynafast.protocol import Op
from dynafast.sim.faults.operators import enter
from dynafast.sim.scenarios.cluster import KEY
from dynafast.sim.scenarios.feed import FeedCluster


@pytest.fixture
def cluster():
    """Three machines in the primary and three in the west, with a consumer that has caught up."""
    cluster = FeedCluster(nodes=6, regions=2, primary="east", distance_ms=20)
    cluster.begin()
    cluster.fill(12, prefix=KEY)
    cluster.rest()
    cluster.expect_gaps(0)
    return cluster


def regions(cluster):
    return [[host for host in cluster.hosts if host.region == region] for region in range(2)]


def followed(cluster):
    return set(Place.decode(cluster.follower.cursor).logs)


def isolate(cluster, far, near):
    """Cut some machines off from the others, and from the consumer."""
    for host in far:
        cluster.sim.network.block("clients", host.name)
    cluster.cut_off(far, near)


def join_primary(cluster):
    host = cluster.sim.make_host(zone="east")
    cluster.sim.begin_change(host)
    enter(cluster.sim, host, None, change=host)
    cluster.until(lambda: host in cluster.hosts, "it has joined")
    return host


def catches_up(cluster):
    before = cluster.follower.caught_up
    cluster.follow(8)
    return cluster.follower.caught_up > before


def test_the_feed_works_in_a_cut_and_delivers_the_other_regions_writes_after_it(cluster):
    east, west = regions(cluster)
    assert followed(cluster) == {host.id for host in east}
    isolate(cluster, west, east)
    cluster.put(east[0], KEY + b"-near", b"near")
    cluster.put(west[0], KEY + b"-far", b"far")
    assert catches_up(cluster)
    assert cluster.follower.values(KEY + b"-near") == [b"near"]
    assert cluster.follower.values(KEY + b"-far") == []
    cluster.heal()
    cluster.expect_gaps(0)
    assert cluster.follower.values(KEY + b"-far") == [b"far"]


def test_every_node_lists_the_same_logs_and_the_other_region_may_close(cluster):
    east, west = regions(cluster)
    for host in (east[0], west[0]):
        response = cluster.ask(host, Op.FEED, b"", None, 0)[2]
        assert {row[0] for row in response["members"]} == {host.id for host in east}
    for host in west:
        cluster.put(host, KEY + host.name.encode(), b"value")
        cluster.depart(host)
    cluster.rest()
    cluster.expect_gaps(0)


def test_closing_and_opening_the_primary_is_no_gap_and_replays_nothing_old(cluster):
    east, west = regions(cluster)
    cluster.wait(15)
    cluster.trim(*west)
    for host in east:
        cluster.put(host, KEY + host.name.encode(), b"value")
        cluster.depart(host)
    cluster.fill(3, prefix=KEY + b"-closed")
    cluster.rest()
    cluster.expect_gaps(0)
    assert followed(cluster) == {host.id for host in west}
    assert cluster.follower.deliveries == 12 + 3 + 3

    # The consumer is away while these are written, and until the west's logs have stopped being part of the feed.
    cluster.fill(3, prefix=KEY + b"-late")
    for _ in range(3):
        join_primary(cluster)
    cluster.rest()
    cluster.wait(3)
    cluster.expect_gaps(0)
    east, _ = regions(cluster)
    isolate(cluster, west, east)
    cluster.put(east[0], KEY + b"-reopened", b"value")
    assert catches_up(cluster)
    assert cluster.follower.values(KEY + b"-reopened") == [b"value"]

    cluster.heal()
    cluster.wait(15)
    cluster.trim(*west)
    for host in east:
        cluster.depart(host)
    cluster.fill(3, prefix=KEY + b"-closed again")
    cluster.rest()
    cluster.expect_gaps(0)


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_stream_into_the_primary_is_logged_only_if_it_comes_from_another_region(cluster, monkeypatch, is_remote):
    monkeypatch.setattr(copying, "best_first", lambda peers, **_: sorted(peers, key=lambda it: it.remote != is_remote))
    host = join_primary(cluster)
    cluster.rest()
    assert host.disk.object_keys()
    assert bool(cluster.log_of(host).size) == is_remote


def test_a_failover_is_a_gap(cluster):
    east, west = regions(cluster)
    for host in east:
        cluster.bury(host)
    cluster.wait(5)
    for host in east[:2]:
        cluster.operate(west[0], Op.REMOVE, host.name, True)
    cluster.operate(west[0], Op.FAILOVER, east[2].name)
    cluster.rest()
    cluster.expect_gaps(1)
    assert followed(cluster) == {host.id for host in west}
