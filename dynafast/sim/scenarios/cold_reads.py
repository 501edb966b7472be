"""Scenarios in which a record changes while a thread reads it from a slow disk."""

from typing import ClassVar

from dynafast.sim.machines.disk import record_of
from dynafast.sim.scenarios.cluster import KEY, Stage


class ColdStage(Stage):
    """A cluster with slow disks: a thread reads every record that is not in the cache."""

    OPTIONS: ClassVar = {"nodes": 3, "cold": 1.0, "read_us": 100_000, "cache_bytes": 1 << 20}


def renewed_while_the_sweep_reads(stage: ColdStage) -> None:
    """A thread has read an expired record for the sweep. A repair brings a new value before that result arrives."""
    other, host, _ = stage.holders(KEY)
    key, replica, process = stage.stored(KEY), host.node.cluster.replica, host.running
    stage.put(other, KEY, b"old", w=3, ttl=5000)
    stage.wait(1)
    replica.hot.drop(key)
    stage.as_soon_as(lambda: key in process.fetched, "a thread has read the expired record")
    stage.part([host])  # so that nobody can replace what the sweep deletes
    process.pause()
    stage.put(other, KEY, b"new")
    replica.merge(key, record_of(other.disk.present(key) or b""))  # as anti-entropy would
    process.resume()
    stage.wait(1)
    stage.expect(stage.stores(host, KEY), "the sweep leaves the new value")
