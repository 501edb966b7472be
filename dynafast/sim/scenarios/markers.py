"""Scenarios in which ordinary values expire while GC cannot take them, so that only their markers stay."""

from dynafast.protocol import Op
from dynafast.sim.faults.operators import told
from dynafast.sim.machines.host import Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster, expect_outcome, shaped
from dynafast.sim.scenarios.sessions import HOUR_MS

SESSION = b"session " * 256
MARKER_BYTES = 150  # of a stored record with one marker and one hint, at most
SWEPT_S = 12  # after its expiry, a value is dropped within this time


def _size(cluster: ScenarioCluster, host: Host) -> int:
    return len(host.disk.present(cluster.stored(KEY)) or b"")


def _has_marker(cluster: ScenarioCluster, host: Host) -> bool:
    record = host.node.cluster.replica.read(cluster.stored(KEY))
    return record is not None and record.expiry() == 0


def _expire_at_one_replica(cluster: ScenarioCluster) -> Host:
    """Let a replica miss the touch of a value, and drop that value. Return the replica, which is still cut off."""
    one, _, three = cluster.holders(KEY)
    cluster.put(one, KEY, b"ada", ttl=10_000, w=3)
    cluster.cut_off([three])
    cluster.touch(one, KEY, HOUR_MS)
    cluster.until(lambda: _has_marker(cluster, three), "the value expires on one side")
    return three


def overwrite_expires_in_a_split(cluster: ScenarioCluster) -> None:
    """One side stores a value for an hour. The other overwrites it for a second, and the split outlasts that."""
    here, there, _ = cluster.split(KEY)
    cluster.put(there, KEY, b"earlier", overwrite=True, ttl=HOUR_MS)
    cluster.wait(1)
    cluster.put(here, KEY, b"later", overwrite=True, ttl=1000)
    cluster.wait(120)
    expect_outcome(cluster)


@shaped(nodes=3, gc_wait_ms=60_000)
def session_expires_while_a_member_is_down(cluster: ScenarioCluster) -> None:
    """The bytes of an expired value leave two replicas, and their hint shrinks. The markers go once the third is up."""
    *others, away = cluster.holders(KEY)
    cluster.take_down(away)
    cluster.put(others[0], KEY, SESSION, ttl=1000)
    cluster.wait(1 + SWEPT_S)
    cluster.expect(all(0 < _size(cluster, host) <= MARKER_BYTES for host in others), "only markers are left")
    count, size = others[0].node.cluster.replica.hints.pending[away.id]
    cluster.expect(count == 1 and size <= MARKER_BYTES, "the hint counts only the marker")
    cluster.wait(120)
    cluster.expect(all(cluster.stores(host, KEY) for host in others), "the markers wait")
    cluster.heal()
    cluster.until(lambda: not any(cluster.stores(host, KEY) for host in cluster.hosts), "the markers go")


@shaped(nodes=3, gc_wait_ms=60_000)
def member_fails_before_gc_takes_a_value(cluster: ScenarioCluster) -> None:
    """An expired value is left to GC, and then a member fails. The other replicas drop the value after all."""
    *others, away = cluster.holders(KEY)
    cluster.put(others[0], KEY, b"ada", ttl=1000, w=3)
    cluster.wait(1 + SWEPT_S)
    cluster.expect(not any(_has_marker(cluster, host) for host in others), "a healthy cluster writes no marker")
    away.kill()
    cluster.until(lambda: all(_has_marker(cluster, host) for host in others), "only markers are left", 100 * SECOND)


@shaped(nodes=3, gc_wait_ms=60_000)
def large_value_with_a_short_ttl(cluster: ScenarioCluster) -> None:
    """A large value expires long before GC may take its record. Its bytes do not wait for that."""
    cluster.put(cluster.holders(KEY)[0], KEY, SESSION, ttl=1000, w=3)
    cluster.wait(1 + SWEPT_S)
    cluster.expect(all(_has_marker(cluster, host) for host in cluster.hosts), "only markers are left")


@shaped(nodes=3)
def touch_beyond_a_partition(cluster: ScenarioCluster) -> None:
    """One side of a partition keeps only the marker of a value, while the other extends its TTL. The value survives."""
    three = _expire_at_one_replica(cluster)
    cluster.put(three, KEY, b"sibling", w=1)
    cluster.unite()
    cluster.until(lambda: b"ada" in (three.disk.present(cluster.stored(KEY)) or b""), "the touch brings the value back")
    expect_outcome(cluster, b"ada", b"sibling")


@shaped(nodes=3)
def touch_at_a_replica_with_a_marker(cluster: ScenarioCluster) -> None:
    """A replica that has only the marker of an extended value coordinates the next touch. It must fetch the value."""
    three = _expire_at_one_replica(cluster)
    seen = cluster.get(cluster.holders(KEY)[0], KEY)
    for host in cluster.hosts:
        host.starved = True
    cluster.unite()
    cluster.settle()
    cluster.expect(_has_marker(cluster, three), "no repair has come yet")
    cluster.touch(three, KEY, 2 * HOUR_MS, seen)
    for host in cluster.hosts:
        host.starved = False
    expect_outcome(cluster, b"ada")


@shaped(nodes=3)
def retried_touch_meets_a_marker(cluster: ScenarioCluster) -> None:
    """The first attempt of a touch is lost, and its retry comes after the value was dropped. It must not succeed."""
    one, _, three = cluster.holders(KEY)
    cluster.take_down(three)
    seen = cluster.put(one, KEY, b"ada", ttl=1000)
    options = {"only": True, "touch": True, "ttl": HOUR_MS, "repeat": True, "time": one.node.coordinator.time}
    cluster.wait(1 + SWEPT_S)
    outcome = told(cluster.ask(one, Op.PUT, KEY, b"ada", seen.context, bytes(16), options))
    cluster.expect(outcome == "conflict", f"the touch is refused, and does not end as {outcome}")


@shaped(nodes=3)
def key_is_created_beside_a_marker(cluster: ScenarioCluster) -> None:
    """A put expects that its key has no value, as that of an import does. An expired one does not stand in its way."""
    one, _, three = cluster.holders(KEY)
    cluster.take_down(three)
    cluster.put(one, KEY, b"expired", ttl=1000)
    cluster.wait(1 + SWEPT_S)
    cluster.put(one, KEY, b"imported", only=True)
    expect_outcome(cluster, b"imported")
