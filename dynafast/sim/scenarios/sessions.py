"""Scenarios of last write wins: overwrites, deletes and touches on both sides of a partition, and late copies."""

from functools import partial

from dynafast.client.calls import Call
from dynafast.protocol import Op
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, expect_outcome
from dynafast.sim.workloads.programs import Program

HOUR_MS = 3_600_000


def overwrites_on_both_sides(cluster: ScenarioCluster) -> None:
    """Each side overwrites a key, and the winner is updated before the partition heals. The loser stays hidden."""
    here, there, _ = cluster.split(KEY)
    cluster.put(there, KEY, b"earlier", overwrite=True)
    cluster.wait(1)
    cluster.put(here, KEY, b"updated", cluster.put(here, KEY, b"later", overwrite=True))
    expect_outcome(cluster, b"updated")


def puts_beside_an_overwrite(cluster: ScenarioCluster) -> None:
    """An overwrite replaces a put that the other side took before it, and keeps one that it took afterwards."""
    here, there, _ = cluster.split(KEY)
    for host, value in ((there, b"before"), (here, b"overwrite"), (there, b"after")):
        cluster.put(host, KEY, value, overwrite=host is here)
        cluster.wait(1)
    expect_outcome(cluster, b"after", b"overwrite")


def overwrite_after_a_restart_without_a_majority(cluster: ScenarioCluster) -> None:
    """Two nodes are down while the others overwrite a key. They start alone, with a time that lags, and do so too."""
    here, there, _ = cluster.split(KEY)
    side = [here, cluster.others(KEY)[0]]
    cluster.kill(*side)
    cluster.wait(20)
    cluster.put(there, KEY, b"earlier", overwrite=True)
    cluster.start(*side)
    cluster.wait(10)
    cluster.put(here, KEY, b"later", overwrite=True, w=1)
    expect_outcome(cluster, b"later")


def touch_after_a_logout(cluster: ScenarioCluster) -> None:
    """One side deletes a session. The other extends it afterwards, and the partition outlasts the original TTL."""
    seen = cluster.put(cluster.holders(KEY)[0], KEY, b"ada", ttl=40_000, w=3)
    here, there, _ = cluster.split(KEY)
    cluster.put(here, KEY, None, seen)
    cluster.touch(there, KEY, HOUR_MS)
    cluster.wait(120)
    expect_outcome(cluster)


def touch_of_siblings(cluster: ScenarioCluster) -> None:
    """A key has two values, which a touch extends. Both outlast their first TTL."""
    host = cluster.holders(KEY)[0]
    for value in (b"ada", b"alan"):
        cluster.put(host, KEY, value, ttl=5000, w=3)
    cluster.touch(host, KEY, HOUR_MS)
    cluster.wait(30)
    expect_outcome(cluster, b"ada", b"alan")


def touch_of_siblings_after_a_logout(cluster: ScenarioCluster) -> None:
    """One side deletes a key with two values. A program on the other side then touches it, which undoes nothing."""
    shop = Program(cluster.sim, "shop")
    for value in (b"ada", b"alan"):
        shop.call(partial(Call.put, key=KEY, value=value, ttl=3600, w=3))
    here, there, _ = cluster.split(KEY)
    deleted = cluster.ask(here, Op.PUT, KEY, None, None, bytes(16), {"overwrite": True})
    cluster.expect(deleted[0] == Op.WRITTEN, "the delete succeeds")
    cluster.kill(here, cluster.others(KEY)[0])
    cluster.wait(1)
    cluster.expect(shop.call(partial(Call.touch, key=KEY, ttl=7200)), "the touch finds the values")
    cluster.heal()
    cluster.expect(not cluster.ask(there, Op.GET, KEY, {"r": 3})[2], "the outcome is no value")


def touch_that_a_replica_missed(cluster: ScenarioCluster) -> None:
    """A replica misses a touch. When it coordinates a get, it must notice that the other replicas differ."""
    one, _, three = cluster.holders(KEY)
    cluster.put(one, KEY, b"ada", ttl=HOUR_MS, w=3)
    three.disk.full = True
    cluster.touch(one, KEY, 2 * HOUR_MS, sloppy=False)
    cluster.wait(0.01)
    cluster.get(three, KEY, sloppy=False)


def touch_beside_an_expired_twin(cluster: ScenarioCluster) -> None:
    """Two siblings have the same value, and one has expired. A touch of the other does not bring it back."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"ada", ttl=HOUR_MS, w=3)
    cluster.put(host, KEY, b"ada", ttl=1000, w=3)
    cluster.get(host, KEY)
    cluster.wait(2)
    cluster.touch(host, KEY, 2 * HOUR_MS)
    expect_outcome(cluster, b"ada")


def touch_beside_a_revived_sibling(cluster: ScenarioCluster) -> None:
    """A sibling expires before a client reads the key, and a delayed touch extends it. The client's touch keeps it."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"short", ttl=300, w=3)
    early, sent = cluster.get(host, KEY), host.node.coordinator.time
    cluster.put(host, KEY, b"long", ttl=HOUR_MS, w=3)
    cluster.wait(0.4)
    late = cluster.get(host, KEY)
    cluster.touch(host, KEY, HOUR_MS, early, repeat=True, time=sent)
    cluster.touch(host, KEY, 2 * HOUR_MS, late)
    expect_outcome(cluster, b"long", b"short")


def logout_that_finds_nothing(cluster: ScenarioCluster) -> None:
    """One side takes a login. The other finds nothing to delete afterwards, and writes a tombstone anyway."""
    here, there, _ = cluster.split(KEY)
    cluster.put(here, KEY, b"ada", overwrite=True, ttl=HOUR_MS)
    cluster.wait(1)
    cluster.delete(there, KEY)
    cluster.wait(120)
    expect_outcome(cluster)


def overwrite_that_arrives_after_its_retry(cluster: ScenarioCluster) -> None:
    """The first copy of an overwrite is executed long after its retry. It must not hide a put that came in between."""
    here, there, _ = cluster.split(KEY)
    cluster.put(there, KEY, b"overwrite", overwrite=True, repeat=True, time=there.node.coordinator.time)
    cluster.wait(1)
    cluster.put(there, KEY, b"put")
    cluster.wait(1)
    cluster.retry(here, KEY, repeat=False)
    expect_outcome(cluster, b"overwrite", b"put")
