"""Scenarios in which one write has several copies, or a copy outlives the write. Random seeds seldom find these."""

from unittest.mock import patch

from dynafast._ext.data.record import Record
from dynafast.core.repair.hinted_handoff import HintedHandoff
from dynafast.protocol import Op
from dynafast.sim.bugs.patches import nothing
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, ScenarioCluster


def retried_on_both_sides_and_replaced_often(cluster: ScenarioCluster) -> None:
    """Two retries of a put run on both sides of a partition. One side replaces it more often than a record names."""
    one, *there = cluster.holders(KEY)
    cluster.fill_disks(*there)  # they answer the inquiry of the first retry, but miss its write
    seen = cluster.put(one, KEY, b"first", repeat=True, time=one.node.coordinator.time)
    cluster.part(there)
    cluster.fill_disks()
    cluster.wait(15)
    cluster.expect(cluster.retry(there[0], KEY) == "ok", "the retry is executed")
    for number in range(6):
        seen = cluster.put(one, KEY, b"%d" % number, seen)
    cluster.expect(cluster.outcome(KEY) == [b"5"], "the last value stands alone")


def retried_later_with_a_ttl(cluster: ScenarioCluster) -> None:
    """A put with a TTL is retried seconds later, beyond a partition. Both copies must expire at the same time."""
    here, there, _ = cluster.split(KEY)
    cluster.put(here, KEY, b"short", ttl=30_000)
    cluster.wait(3)
    cluster.expect(cluster.retry(there, KEY) == "ok", "the retry is executed")
    cluster.expect(_record(cluster, here).expiries == _record(cluster, there).expiries, "the copies expire together")


def put_after_one_that_the_disk_refused(cluster: ScenarioCluster) -> None:
    """The coordinator's disk refuses a put, and takes the next one, which gets the same dot."""
    one, two, _ = cluster.holders(KEY)
    cluster.put(one, KEY, b"first", w=3)
    one.disk.full = True
    cluster.ask(one, Op.PUT, KEY, b"refused", None, b"the refused put.", None)
    one.disk.full = False
    cluster.wait(1)
    cluster.expect(len(_record(cluster, two).versions) == 1, "no replica has the refused put")
    cluster.put(one, KEY, b"second", w=3)


def hint_delivered_long_after_a_deletion(cluster: ScenarioCluster) -> None:
    """A fallback cannot deliver its hint until long after the key was deleted on all replicas."""
    one, _, three = cluster.holders(KEY)
    fallbacks = cluster.others(KEY)
    cluster.part([three], [one, *fallbacks])
    cluster.wait(15)
    seen = cluster.put(one, KEY, b"deleted", w=3)

    # GC waits while any two members cannot reach each other, so something else must hold the hint back.
    with patch.object(HintedHandoff, "_advance", nothing):
        cluster.unite()
        cluster.wait(15)
        cluster.put(one, KEY, None, seen, w=3, sloppy=False)
        cluster.wait(2 * COLLECTED_S)
    cluster.expect(not cluster.outcome(KEY), "what was deleted stays deleted")


def put_that_arrives_after_a_minute(cluster: ScenarioCluster) -> None:
    """A put waits in a network for over a minute. Its client has given it up, so it must not take effect any more."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"before")
    time = host.node.coordinator.time
    cluster.wait(65)
    for repeat in (False, True):
        answer = cluster.ask(host, Op.PUT, KEY, b"after", None, b"the delayed put.", {"time": time, "repeat": repeat})
        cluster.expect(answer[2] == "late", f"the delayed put was answered {answer}")


def repeated_after_its_end(cluster: ScenarioCluster) -> None:
    """A value ends, and its record is gone. A repeat of its put must be refused: it could come before a newer value."""
    host = cluster.holders(KEY)[0]
    cluster.put(host, KEY, b"short", ttl=1000)
    cluster.until(lambda: not cluster.stores(host, KEY), "the record is gone")
    cluster.expect(cluster.retry(host, KEY) == "late", "the retry is refused")


def repeated_after_a_reaping(cluster: ScenarioCluster) -> None:
    """A put is executed, its value deleted, and the tombstone collected. A repeat of the put must be refused."""
    holders = cluster.holders(KEY)
    seen = cluster.put(holders[0], KEY, b"once")
    cluster.put(holders[1], KEY, None, seen, w=3)
    cluster.until(lambda: all(not cluster.stores(host, KEY) for host in holders), "the tombstone is gone")
    cluster.expect(cluster.retry(holders[0], KEY) == "late", "the retry is refused")
    cluster.expect(not cluster.get(holders[0], KEY, r=3).values, "what was deleted stays deleted")


def repeated_where_nothing_is_known(cluster: ScenarioCluster) -> None:
    """A put is replaced five times while the disk of one replica is full. Then it is repeated at that replica."""
    one, two, three = cluster.holders(KEY)
    three.disk.full = True
    seen = cluster.put(one, KEY, b"first")
    for number in range(5):
        seen = cluster.put(two, KEY, b"%d" % number, seen)
    three.disk.full = False
    cluster.retry(three, KEY, w=1)  # which is not relayed to the home
    cluster.expect(cluster.outcome(KEY) == [b"4"], "the last value stands alone")


def repeated_beyond_a_partition(cluster: ScenarioCluster) -> None:
    """A put is replaced on one side of a partition and repeated on the other, where nobody has heard of either."""
    one, two, three = cluster.split(KEY)
    seen = cluster.put(one, KEY, b"first")
    cluster.put(one, KEY, b"last", seen)
    cluster.expect(cluster.retry(two, KEY) == "ok", "the retry is executed")
    cluster.unite()
    for _ in range(100):  # also before the replicas are repaired
        for host in (two, three):
            cluster.expect(len(cluster.get(host, KEY, r=1).values) == 1, "the last value stands alone")
        cluster.wait(0.1)
    cluster.expect(cluster.outcome(KEY) == [b"last"], "the last value stands alone")


def repeated_where_it_was_replaced(cluster: ScenarioCluster) -> None:
    """A put is replaced on the other side of a partition, where nobody has its value, and then repeated there."""
    one, two, three = cluster.split(KEY)
    seen = cluster.put(one, KEY, b"first")
    cluster.put(two, KEY, b"last", seen)
    cluster.retry(three, KEY)
    cluster.expect(cluster.get(three, KEY).values == (b"last",), "the last value stands alone")
    cluster.expect(cluster.outcome(KEY) == [b"last"], "the last value stands alone")


def _record(cluster: ScenarioCluster, host: Host) -> Record:
    cluster.expect(cluster.stores(host, KEY), f"{host.name} has the key")
    return record_of(host.disk.get(cluster.stored(KEY)) or b"")
