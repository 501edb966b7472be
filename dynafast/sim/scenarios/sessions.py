"""Scenarios of last write wins: overwrites, deletes and touches on both sides of a partition, and late copies."""

from dynafast.sim.scenarios.cluster import KEY, Stage, expect_outcome

HOUR_MS = 3_600_000


def overwrites_on_both_sides(stage: Stage) -> None:
    """Each side overwrites a key, and the winner is updated before the partition heals. The loser stays hidden."""
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"earlier", overwrite=True)
    stage.wait(1)
    stage.put(here, KEY, b"updated", stage.put(here, KEY, b"later", overwrite=True))
    expect_outcome(stage, b"updated")


def puts_beside_an_overwrite(stage: Stage) -> None:
    """An overwrite replaces a put that the other side took before it, and keeps one that it took afterwards."""
    here, there, _ = stage.split(KEY)
    for host, value in ((there, b"before"), (here, b"overwrite"), (there, b"after")):
        stage.put(host, KEY, value, overwrite=host is here)
        stage.wait(1)
    expect_outcome(stage, b"after", b"overwrite")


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
    expect_outcome(stage, b"later")


def touch_after_a_logout(stage: Stage) -> None:
    """One side deletes a session. The other extends it afterwards, and the partition outlasts the original TTL."""
    seen = stage.put(stage.holders(KEY)[0], KEY, b"ada", ttl=40_000, w=3)
    here, there, _ = stage.split(KEY)
    stage.put(here, KEY, None, seen)
    stage.touch(there, KEY, HOUR_MS)
    stage.wait(120)
    expect_outcome(stage)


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
    stage.put(host, KEY, b"ada", ttl=HOUR_MS, w=3)
    stage.put(host, KEY, b"ada", ttl=1000, w=3)
    stage.get(host, KEY)
    stage.wait(2)
    stage.touch(host, KEY, 2 * HOUR_MS)
    expect_outcome(stage, b"ada")


def touch_beside_a_revived_sibling(stage: Stage) -> None:
    """A sibling expires before a client reads the key, and a delayed touch extends it. The client's touch keeps it."""
    host = stage.holders(KEY)[0]
    stage.put(host, KEY, b"short", ttl=300, w=3)
    early, sent = stage.get(host, KEY), host.node.coordinator.time
    stage.put(host, KEY, b"long", ttl=HOUR_MS, w=3)
    stage.wait(0.4)
    late = stage.get(host, KEY)
    stage.touch(host, KEY, HOUR_MS, early, repeat=True, time=sent)
    stage.touch(host, KEY, 2 * HOUR_MS, late)
    expect_outcome(stage, b"long", b"short")


def logout_that_finds_nothing(stage: Stage) -> None:
    """One side takes a login. The other finds nothing to delete afterwards, and is told to write a tombstone anyway."""
    here, there, _ = stage.split(KEY)
    stage.put(here, KEY, b"ada", overwrite=True, ttl=HOUR_MS)
    stage.wait(1)
    stage.delete(there, KEY)
    stage.wait(120)
    expect_outcome(stage)


def overwrite_that_arrives_after_its_retry(stage: Stage) -> None:
    """The first copy of an overwrite is executed long after its retry. It must not hide a put that came in between."""
    here, there, _ = stage.split(KEY)
    stage.put(there, KEY, b"overwrite", overwrite=True, repeat=True, time=there.node.coordinator.time)
    stage.wait(1)
    stage.put(there, KEY, b"put")
    stage.wait(1)
    stage.retry(here, KEY, repeat=False)
    expect_outcome(stage, b"overwrite", b"put")
