"""Scenarios in which a record changes while a thread reads it from a slow disk."""

from typing import ClassVar

from dynafast.sim.machines.disk import record_of
from dynafast.sim.scenarios.cluster import KEY, ScenarioCluster


class ColdCluster(ScenarioCluster):
    """A cluster with slow disks: a thread reads every record that is not in the cache."""

    OPTIONS: ClassVar = {"nodes": 3, "cold": 1.0, "read_us": 100_000, "cache_bytes": 1 << 20}


def renewed_while_the_sweep_reads(cluster: ColdCluster) -> None:
    """A thread has read an expired record for the sweep. A repair brings a new value before that result arrives."""
    other, host, _ = cluster.holders(KEY)
    key, replica, process = cluster.stored(KEY), host.node.cluster.replica, host.running
    cluster.put(other, KEY, b"old", w=3, ttl=5000)
    cluster.wait(1)
    replica.hot.drop(key)
    cluster.as_soon_as(lambda: key in process.fetched, "a thread has read the expired record")
    cluster.part([host])  # so that nobody can replace what the sweep drops
    process.pause()
    cluster.put(other, KEY, b"new")
    replica.merge(key, record_of(other.disk.present(key) or b""))  # as anti-entropy would
    process.resume()
    cluster.wait(1)
    cluster.expect(b"new" in (host.disk.present(key) or b""), "the sweep leaves the new value")
