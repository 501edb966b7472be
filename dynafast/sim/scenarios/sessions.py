"""Scenarios of last write wins: overwrites, deletes and touches on both sides of a partition, and late copies."""

from collections.abc import Iterator
from contextlib import contextmanager

from dynafast._ext.clock import from_ms
from dynafast.protocol import Op
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.scenarios.stage import KEY, Stage, shaped

HOUR_MS = 3_600_000


def overwrites_on_both_sides(stage: Stage) -> None:
    """Each side overwrites a key, and the winner is updated before the partition heals. The loser stays hidden."""
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"earlier", overwrite=True)
    stage.wait(1)
    stage.put(here, KEY, b"updated", stage.put(here, KEY, b"later", overwrite=True))
    _expect_outcome(stage, b"updated")


def puts_beside_an_overwrite(stage: Stage) -> None:
    """An overwrite replaces a put that the other side took before it, and keeps one that it took afterwards."""
    here, there, _ = stage.split(KEY)
    for host, value in ((there, b"before"), (here, b"overwrite"), (there, b"after")):
        stage.put(host, KEY, value, overwrite=host is here)
        stage.wait(1)
    _expect_outcome(stage, b"after", b"overwrite")


def overwrite_after_a_restart_without_a_majority(stage: Stage) -> None:
    """Two nodes are down while the others overwrite a key. They start alone, with a time that lags, and do so too."""
    here, there, _ = stage.split(KEY)
    side = [here, stage.others(KEY)[0]]
    stage.kill(*side)
    stage.wait(20)
    stage.put(there, KEY, b"earlier", overwrite=True)
    stage.start(*side)
    stage.wait(10)
    stage.put(here, KEY, b"later", overwrite=True)
    _expect_outcome(stage, b"later")


def touch_after_a_logout(stage: Stage) -> None:
    """One side deletes a session. The other extends it afterwards, and the partition outlasts the original TTL."""
    seen = stage.put(stage.holders(KEY)[0], KEY, b"ada", ttl=40_000, w=3)
    here, there, _ = stage.split(KEY)
    stage.put(here, KEY, None, seen)
    stage.touch(there, KEY, HOUR_MS)
    stage.wait(120)
    _expect_outcome(stage)


def touch_that_a_replica_missed(stage: Stage) -> None:
    """A replica misses a touch. When it coordinates a get, it must notice that the other replicas differ."""
    one, _, three = stage.holders(KEY)
    stage.put(one, KEY, b"ada", ttl=HOUR_MS, w=3)
    three.disk.full = True
    stage.touch(one, KEY, 2 * HOUR_MS, sloppy=False)
    stage.wait(0.01)
    stage.get(three, KEY, sloppy=False)


def touch_beside_an_expired_twin(stage: Stage) -> None:
    """Two siblings have the same value, and one has expired. A touch of the other does not bring it back."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"ada", ttl=1000, w=3)
    stage.put(host, KEY, b"ada", ttl=HOUR_MS, w=3)
    stage.get(host, KEY)
    stage.wait(2)
    stage.touch(host, KEY, 2 * HOUR_MS)
    _expect_outcome(stage, b"ada")


def logout_that_finds_nothing(stage: Stage) -> None:
    """One side takes a login. The other finds nothing to delete afterwards, and is told to write a tombstone anyway."""
    here, there, _ = stage.split(KEY)
    stage.put(here, KEY, b"ada", overwrite=True, ttl=HOUR_MS)
    stage.wait(1)
    stage.delete(there, KEY)
    stage.wait(120)
    _expect_outcome(stage)


def put_at_a_replica_whose_time_lags(stage: Stage) -> None:
    """After a delete, a put reaches a replica that has heard neither of the delete nor of its time.

    Before the put is acknowledged, another client reads the key and writes it with that context.
    """
    one, two, three = stage.holders(KEY)
    stage.part([one], one_way=True)
    stage.sim.clocks.allow(stage.world.now + 20_000_000_000)
    stage.put(two, KEY, None, overwrite=True, time=two.node.coordinator.time + from_ms(20_000))
    history, id = stage.history(KEY), b"a put that lags."
    write = history.begin_write(id, b"put", NOTHING, overwrite=False, client="story")
    answers = stage.send(one, Op.PUT, KEY, b"put", None, id, None)
    stage.wait(0.01)
    stage.update(three, b"other", KEY)
    stage.unite()
    stage.as_soon_as(lambda: answers, "the put is acknowledged")
    history.acknowledge(write, tuple(answers[0][2][:2]), answers[0][2][2], strict=True)
    _expect_outcome(stage, b"other", b"put")


def overwrite_that_arrives_after_its_retry(stage: Stage) -> None:
    """The first copy of an overwrite is executed long after its retry. It must not hide a put that came in between."""
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"overwrite", overwrite=True, repeat=True, time=there.node.coordinator.time)
    stage.wait(1)
    stage.put(there, KEY, b"put")
    stage.wait(1)
    stage.retry(here, KEY, repeat=False)
    _expect_outcome(stage, b"overwrite", b"put")


@shaped(latency_us=10_000)
def overwrites_that_replace_each_other(stage: Stage) -> None:
    """Two overwrites cross, and each is written again above the other. One must stay, also if a put is its sibling."""
    one, two, three = stage.holders(KEY)
    stage.put(one, KEY, b"earlier", w=3)
    stage.part([three])
    for host, value in ((one, b"first"), (two, b"second")):
        id = value.ljust(16)
        stage.history(KEY).begin_write(id, value, NOTHING, overwrite=True, client=host.name)
        stage.send(host, Op.PUT, KEY, value, None, id, {"overwrite": True})
        stage.wait(0.002)
    stage.wait(0.022)  # the put arrives while the second copies are in flight
    stage.put(one, KEY, b"put")
    _expect_outcome(stage, b"put", b"second")


def slow_overwrite_of_a_busy_key(stage: Stage) -> None:
    """An overwrite is read, and deleted five times, before its quorum responds. It is not written again."""
    with _slow_overwrite(stage, "ok") as host:
        stage.get(host, KEY)
        for _ in range(5):
            stage.put(host, KEY, None, overwrite=True)
    _expect_outcome(stage)


def slow_overwrite_among_updates(stage: Stage) -> None:
    """An overwrite is updated five times before its quorum responds. Its node cannot tell whether it was visible."""
    with _slow_overwrite(stage, "uncertain") as host:
        for number in range(5):
            stage.update(host, b"update %d" % number, KEY)
    _expect_outcome(stage, b"update 4")


def slow_overwrite_that_a_reader_covers(stage: Stage) -> None:
    """An overwrite is hidden by an earlier one whose time is ahead, and an update drops it. It is written again."""
    with _slow_overwrite(stage, "ok", ahead_ms=20_000) as host:
        stage.update(host, b"update", KEY)
    _expect_outcome(stage, b"slow")


@contextmanager
def _slow_overwrite(stage: Stage, expected: str, ahead_ms: int = 0) -> Iterator[Host]:
    """Send an overwrite to a replica that has missed an earlier one, and give another replica to the block.

    The coordinator hears what the block has written before it has its quorum.
    """
    one, two, three = stage.holders(KEY)
    stage.part([one], one_way=True)
    stage.sim.clocks.allow(stage.world.now + ahead_ms * 1_000_000)
    stage.put(two, KEY, b"earlier", overwrite=True, time=two.node.coordinator.time + from_ms(ahead_ms))
    stage.wait(0.01)
    history, id = stage.history(KEY), b"a slow overwrite"
    write = history.begin_write(id, b"slow", NOTHING, overwrite=True, client="story")
    answers = stage.send(one, Op.PUT, KEY, b"slow", None, id, {"overwrite": True, "w": 3})
    stage.wait(0.01)
    yield three
    stage.sim.network.unblock(three.name, one.name)
    stage.wait(0.01)
    stage.unite()
    stage.as_soon_as(lambda: answers, "the overwrite gets a response")
    if told(answers[0]) == "ok":
        history.acknowledge(write, tuple(answers[0][2][:2]), answers[0][2][2], strict=True)
    stage.get(one, KEY)
    stage.expect(told(answers[0]) == expected, f"the outcome of the overwrite is {expected}, not {answers[0]}")


def _expect_outcome(stage: Stage, *values: bytes) -> None:
    found = stage.outcome(KEY)
    stage.expect(found == sorted(values), f"the outcome is {list(values)}, not {found}")
