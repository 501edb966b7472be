"""Scenarios in which one write has several copies, or a copy outlives the write. Random seeds seldom find these."""

from dynafast._ext.data.record import Record
from dynafast.protocol import Op
from dynafast.sim.machines.disk import record_of
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.cluster import COLLECTED_S, KEY, Stage


def retried_on_both_sides_and_replaced_often(stage: Stage) -> None:
    """Two retries of a put run on both sides of a partition. One side replaces it more often than a record names."""
    one, *there = stage.holders(KEY)
    stage.fill_disks(*there)  # they answer the inquiry of the first retry, but miss its write
    seen = stage.put(one, KEY, b"first", repeat=True, time=one.node.coordinator.time)
    stage.part(there)
    stage.fill_disks()
    stage.wait(15)
    stage.expect(stage.retry(there[0], KEY) == "ok", "the retry is executed")
    for number in range(6):
        seen = stage.put(one, KEY, b"%d" % number, seen)
    stage.expect(stage.outcome(KEY) == [b"5"], "the last value stands alone")


def retried_later_with_a_ttl(stage: Stage) -> None:
    """A put with a TTL is retried seconds later, beyond a partition. Both copies must expire at the same time."""
    here, there, _ = stage.split(KEY)
    stage.put(here, KEY, b"short", ttl=30_000)
    stage.wait(3)
    stage.expect(stage.retry(there, KEY) == "ok", "the retry is executed")
    stage.expect(_record(stage, here).expiries == _record(stage, there).expiries, "the copies expire together")


def put_after_one_that_the_disk_refused(stage: Stage) -> None:
    """The coordinator's disk refuses a put, and takes the next one, which gets the same dot."""
    one, two, _ = stage.holders(KEY)
    stage.put(one, KEY, b"first", w=3)
    one.disk.full = True
    stage.ask(one, Op.PUT, KEY, b"refused", None, b"the refused put.", None)
    one.disk.full = False
    stage.wait(1)
    stage.expect(len(_record(stage, two).versions) == 1, "no replica has the refused put")
    stage.put(one, KEY, b"second", w=3)


def hint_delivered_long_after_a_deletion(stage: Stage) -> None:
    """A fallback cannot deliver its hint until long after the key was deleted on all replicas."""
    one, _, three = stage.holders(KEY)
    fallbacks = stage.others(KEY)
    stage.part([three], [one, *fallbacks])
    stage.wait(15)
    seen = stage.put(one, KEY, b"deleted", w=3)
    stage.unite([three], [one])
    stage.wait(15)
    stage.put(one, KEY, None, seen, w=3, sloppy=False)
    stage.wait(2 * COLLECTED_S)
    stage.expect(not stage.outcome(KEY), "what was deleted stays deleted")


def put_that_arrives_after_a_minute(stage: Stage) -> None:
    """A put waits in a network for over a minute. Its client has given it up, so it must not take effect any more."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"before")
    time = host.node.coordinator.time
    stage.wait(65)
    for repeat in (False, True):
        answer = stage.ask(host, Op.PUT, KEY, b"after", None, b"the delayed put.", {"time": time, "repeat": repeat})
        stage.expect(answer[2] == "late", f"the delayed put was answered {answer}")


def repeated_after_its_end(stage: Stage) -> None:
    """A value ends, and its record is gone. A repeat of its put must be refused: it could come before a newer value."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"short", ttl=1000)
    stage.until(lambda: not stage.stores(host, KEY), "the record is gone")
    stage.expect(stage.retry(host, KEY) == "late", "the retry is refused")


def repeated_after_a_reaping(stage: Stage) -> None:
    """A put is executed, its value deleted, and the tombstone collected. A repeat of the put must be refused."""
    holders = stage.holders(KEY)
    seen = stage.put(holders[0], KEY, b"once")
    stage.put(holders[1], KEY, None, seen, w=3)
    stage.until(lambda: all(not stage.stores(host, KEY) for host in holders), "the tombstone is gone")
    stage.expect(stage.retry(holders[0], KEY) == "late", "the retry is refused")
    stage.expect(not stage.get(holders[0], KEY, r=3).values, "what was deleted stays deleted")


def repeated_where_nothing_is_known(stage: Stage) -> None:
    """A put is replaced five times while the disk of one replica is full. Then it is repeated at that replica."""
    one, two, three = stage.holders(KEY)
    three.disk.full = True
    seen = stage.put(one, KEY, b"first")
    for number in range(5):
        seen = stage.put(two, KEY, b"%d" % number, seen)
    three.disk.full = False
    stage.retry(three, KEY, w=1)  # which is not relayed to the home
    stage.expect(stage.outcome(KEY) == [b"4"], "the last value stands alone")


def repeated_beyond_a_partition(stage: Stage) -> None:
    """A put is replaced on one side of a partition and repeated on the other, where nobody has heard of either."""
    one, two, three = stage.split(KEY)
    seen = stage.put(one, KEY, b"first")
    stage.put(one, KEY, b"last", seen)
    stage.expect(stage.retry(two, KEY) == "ok", "the retry is executed")
    stage.unite()
    for _ in range(100):  # also before the replicas are repaired
        for host in (two, three):
            stage.expect(len(stage.get(host, KEY, r=1).values) == 1, "the last value stands alone")
        stage.wait(0.1)
    stage.expect(stage.outcome(KEY) == [b"last"], "the last value stands alone")


def repeated_where_it_was_replaced(stage: Stage) -> None:
    """A put is replaced on the other side of a partition, where nobody has its value, and then repeated there."""
    one, two, three = stage.split(KEY)
    seen = stage.put(one, KEY, b"first")
    stage.put(two, KEY, b"last", seen)
    stage.retry(three, KEY)
    stage.expect(stage.get(three, KEY).values == (b"last",), "the last value stands alone")
    stage.expect(stage.outcome(KEY) == [b"last"], "the last value stands alone")


def _record(stage: Stage, host: Host) -> Record:
    stage.expect(stage.stores(host, KEY), f"{host.name} has the key")
    return record_of(host.disk.get(stage.stored(KEY)) or b"")
