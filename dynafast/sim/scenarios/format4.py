"""Scenarios in a cluster that has not switched to data format 5, where a beaten write is stored again."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar

from dynafast._ext.clock import from_ms
from dynafast.protocol import Op
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios import sickness
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, expect_outcome, shaped


class Format4Cluster(ScenarioCluster):
    """A cluster that was created with format 4."""

    OPTIONS: ClassVar = ScenarioCluster.OPTIONS | {"format": 4}


def hidden_value_across_the_switch(cluster: Format4Cluster) -> None:
    """A value is hidden when the cluster switches to format 5. It stays hidden, and contexts from before still work."""
    here, there, _ = cluster.split(KEY)
    cluster.put(there, KEY, b"loser", overwrite=True)
    cluster.wait(1)
    seen = cluster.put(here, KEY, b"winner", overwrite=True)
    cluster.heal()
    for step in ("reserve", "switch"):
        cluster.ok(here, Op.UPGRADE, step, True)
    cluster.put(there, KEY, b"sibling")
    expect_outcome(cluster, b"sibling", b"winner")
    cluster.put(there, KEY, b"update", seen)
    expect_outcome(cluster, b"sibling", b"update")
    cluster.put(there, KEY, b"last", overwrite=True)
    expect_outcome(cluster, b"last")


@shaped(nodes=3)
def updates_beside_a_full_disk(cluster: Format4Cluster) -> None:
    """A disk refuses writes. Without homes, it is the client that must take its updates to another node."""
    sickness.one_disk_refuses_writes(cluster)


def put_at_a_replica_whose_time_lags(cluster: Format4Cluster) -> None:
    """After a delete, a put reaches a replica that has heard neither of the delete nor of its time.

    Before the put is acknowledged, another client reads the key and writes it with that context.
    """
    one, two, three = cluster.holders(KEY)
    cluster.part([one], one_way=True)
    cluster.sim.clocks.allow(cluster.world.now + 20_000_000_000)
    cluster.put(two, KEY, None, overwrite=True, time=two.node.coordinator.time + from_ms(20_000))
    history, id = cluster.history(KEY), b"a put that lags."
    write = history.begin_write(id, b"put", NOTHING, overwrite=False, client="story")
    answers = cluster.send(one, Op.PUT, KEY, b"put", None, id, None)
    cluster.wait(0.01)
    cluster.update(three, b"other", KEY)
    cluster.unite()
    cluster.as_soon_as(lambda: answers, "the put is acknowledged")
    history.acknowledge(write, tuple(answers[0][2][:2]), answers[0][2][2], strict=True)
    expect_outcome(cluster, b"other", b"put")


@shaped(latency_us=10_000)
def overwrites_that_replace_each_other(cluster: Format4Cluster) -> None:
    """Two overwrites cross, and each is written again above the other. One must stay, also if a put is its sibling."""
    one, two, three = cluster.holders(KEY)
    cluster.put(one, KEY, b"earlier", w=3)
    cluster.part([three])
    for host, value in ((one, b"first"), (two, b"second")):
        id = value.ljust(16)
        cluster.history(KEY).begin_write(id, value, NOTHING, overwrite=True, client=host.name)
        cluster.send(host, Op.PUT, KEY, value, None, id, {"overwrite": True})
        cluster.wait(0.002)
    cluster.wait(0.022)  # the put arrives while the second copies are in flight
    cluster.put(one, KEY, b"put")
    expect_outcome(cluster, b"put", b"second")


def slow_overwrite_of_a_busy_key(cluster: Format4Cluster) -> None:
    """An overwrite is read, and deleted five times, before its quorum responds. It is not written again."""
    with _slow_overwrite(cluster, "ok") as host:
        cluster.get(host, KEY)
        for _ in range(5):
            cluster.put(host, KEY, None, overwrite=True)
    expect_outcome(cluster)


def slow_overwrite_among_updates(cluster: Format4Cluster) -> None:
    """An overwrite is updated five times before its quorum responds. Its node cannot tell whether it was visible."""
    with _slow_overwrite(cluster, "uncertain") as host:
        for number in range(5):
            cluster.update(host, b"update %d" % number, KEY)
    expect_outcome(cluster, b"update 4")


def slow_overwrite_that_a_reader_covers(cluster: Format4Cluster) -> None:
    """An overwrite is hidden by an earlier one whose time is ahead, and an update drops it. It is written again."""
    with _slow_overwrite(cluster, "ok", ahead_ms=20_000) as host:
        cluster.update(host, b"update", KEY)
    expect_outcome(cluster, b"slow")


@contextmanager
def _slow_overwrite(cluster: ScenarioCluster, expected: str, ahead_ms: int = 0) -> Iterator[Host]:
    """Send an overwrite to a replica that has missed an earlier one, and give another replica to the block.

    The coordinator hears what the block has written before it has its quorum.
    """
    one, two, three = cluster.holders(KEY)
    cluster.part([one], one_way=True)
    cluster.sim.clocks.allow(cluster.world.now + ahead_ms * 1_000_000)
    cluster.put(two, KEY, b"earlier", overwrite=True, time=two.node.coordinator.time + from_ms(ahead_ms))
    cluster.wait(0.01)
    history, id = cluster.history(KEY), b"a slow overwrite"
    write = history.begin_write(id, b"slow", NOTHING, overwrite=True, client="story")
    answers = cluster.send(one, Op.PUT, KEY, b"slow", None, id, {"overwrite": True, "w": 3})
    cluster.wait(0.01)
    yield three
    cluster.sim.network.unblock(three.name, one.name)
    cluster.wait(0.01)
    cluster.unite()
    cluster.as_soon_as(lambda: answers, "the overwrite gets a response")
    if told(answers[0]) == "ok":
        history.acknowledge(write, tuple(answers[0][2][:2]), answers[0][2][2], strict=True)
    cluster.get(one, KEY)
    cluster.expect(told(answers[0]) == expected, f"the outcome of the overwrite is {expected}, not {answers[0]}")
