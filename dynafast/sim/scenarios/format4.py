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
from dynafast.sim.scenarios.cluster import KEY, Stage, expect_outcome, shaped


class Format4Stage(Stage):
    """A cluster that was created with format 4."""

    OPTIONS: ClassVar = Stage.OPTIONS | {"format": 4}


def hidden_value_across_the_switch(stage: Format4Stage) -> None:
    """A value is hidden when the cluster switches to format 5. It stays hidden, and contexts from before still work."""
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"loser", overwrite=True)
    stage.wait(1)
    seen = stage.put(here, KEY, b"winner", overwrite=True)
    stage.heal()
    for step in ("reserve", "switch"):
        stage.ok(here, Op.UPGRADE, step, True)
    stage.put(there, KEY, b"sibling")
    expect_outcome(stage, b"sibling", b"winner")
    stage.put(there, KEY, b"update", seen)
    expect_outcome(stage, b"sibling", b"update")
    stage.put(there, KEY, b"last", overwrite=True)
    expect_outcome(stage, b"last")


@shaped(nodes=3)
def updates_beside_a_full_disk(stage: Format4Stage) -> None:
    """A disk refuses writes. Without homes, it is the client that must take its updates to another node."""
    sickness.one_disk_refuses_writes(stage)


def put_at_a_replica_whose_time_lags(stage: Format4Stage) -> None:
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
    expect_outcome(stage, b"other", b"put")


@shaped(latency_us=10_000)
def overwrites_that_replace_each_other(stage: Format4Stage) -> None:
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
    expect_outcome(stage, b"put", b"second")


def slow_overwrite_of_a_busy_key(stage: Format4Stage) -> None:
    """An overwrite is read, and deleted five times, before its quorum responds. It is not written again."""
    with _slow_overwrite(stage, "ok") as host:
        stage.get(host, KEY)
        for _ in range(5):
            stage.put(host, KEY, None, overwrite=True)
    expect_outcome(stage)


def slow_overwrite_among_updates(stage: Format4Stage) -> None:
    """An overwrite is updated five times before its quorum responds. Its node cannot tell whether it was visible."""
    with _slow_overwrite(stage, "uncertain") as host:
        for number in range(5):
            stage.update(host, b"update %d" % number, KEY)
    expect_outcome(stage, b"update 4")


def slow_overwrite_that_a_reader_covers(stage: Format4Stage) -> None:
    """An overwrite is hidden by an earlier one whose time is ahead, and an update drops it. It is written again."""
    with _slow_overwrite(stage, "ok", ahead_ms=20_000) as host:
        stage.update(host, b"update", KEY)
    expect_outcome(stage, b"slow")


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
