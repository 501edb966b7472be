"""Scenarios about a node's derived data: Merkle trees with their large leaves, the expiry index and the digest cache.

Every start checks these against the records (`dynafast.sim.checks.derived`). `ScenarioCluster.finish` starts
what is down.
"""

from itertools import count, islice, pairwise, product
from typing import ClassVar

from xxhash import xxh3_64_intdigest

from dynafast._ext.keys import item_key, position_of
from dynafast.core.gc.sweep import Sweep
from dynafast.core.node import BUILD_COUNT
from dynafast.core.repair.trees import Checkpoints, Scrub
from dynafast.protocol import partition_at
from dynafast.shell.tick_schedule import TICK_NS
from dynafast.sim.checks.derived import LEAVES
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import PIECE_KEYS, Host
from dynafast.sim.machines.world import SECOND
from dynafast.sim.scenarios.cluster import KEY, SLOW, ScenarioCluster
from dynafast.storage.interface import Family

LEAF_KEYS = 16


def _holder(cluster: ScenarioCluster) -> tuple[Host, Host]:
    """Fill the cluster. Return a replica of `KEY` that begins no checkpoint or scrub by itself, and another one."""
    cluster.fill(30)
    cluster.rest()
    host, other, _ = cluster.holders(KEY)
    host.options.build_count = BUILD_COUNT  # else a start may find its trees deleted
    host.node.runner.component(Checkpoints).journal_max = 1 << 30
    host.node.runner.component(Scrub).slot_ns = 1 << 60
    cluster.wait(2)
    return host, other


def _checkpoint(cluster: ScenarioCluster, host: Host, *, ticks: int = 10) -> None:
    """Have a node begin a checkpoint of one tree per tick, and let some ticks pass."""
    task = host.node.runner.component(Checkpoints)
    task.journal_max, task.trees_per_tick = 0, 1
    host.running.wake()
    cluster.as_soon_as(lambda: task._next is not None, "the checkpoint begins")
    task.journal_max = 1 << 30
    cluster.wait(TICK_NS * (ticks - 1) / SECOND)


def crash_inside_a_checkpoint(cluster: ScenarioCluster) -> None:
    """A node loses power at every stage of a checkpoint, between writes. It never has to build a tree."""
    host, other = _holder(cluster)
    for ticks in range(1, 9):
        for partition in range(cluster.sim.options.partitions):
            cluster.put(other, cluster.key_in(partition), b"%d" % ticks, ttl=600_000)
        _checkpoint(cluster, host, ticks=ticks)
        cluster.put(other, KEY, b"%d" % ticks)
        host.lose_power()
        host.start()
        cluster.expect(not host.node.cluster.replica.trees.building, "the trees are recovered")
        cluster.settle()


def crash_before_the_index_is_written(cluster: ScenarioCluster) -> None:
    """A node is killed while only its journal knows that a value will expire."""
    host, other = _holder(cluster)
    cluster.put(other, KEY, b"value", ttl=20_000, w=3)
    cluster.restart(host)
    cluster.until(lambda: not cluster.stores(host, KEY), "the value is deleted")


def hole_in_the_log(cluster: ScenarioCluster) -> None:
    """A power cut loses a write, but not the next one."""
    host, other = _holder(cluster)
    host.slow = SLOW
    cluster.put(other, KEY, b"lost")
    cluster.wait(0.1)
    cluster.put(other, KEY, b"kept")
    cluster.wait(0.1)
    _lose_write(cluster, host)


def hole_before_a_checkpoint(cluster: ScenarioCluster) -> None:
    """A power cut loses a write, but not the checkpoint that includes it."""
    host, other = _holder(cluster)
    host.slow = SLOW
    cluster.put(other, KEY, b"lost")
    cluster.wait(0.1)
    _checkpoint(cluster, host)
    _lose_write(cluster, host)


def _lose_write(cluster: ScenarioCluster, host: Host) -> None:
    host.kill()
    cluster.expect(host.disk.lose_until(cluster.stored(KEY)), "the write is not synced")


def crash_after_a_refused_write(cluster: ScenarioCluster) -> None:
    """A full disk refuses a write, and takes it later."""
    host, other = _holder(cluster)
    host.disk.full = True
    cluster.put(other, KEY, b"refused")
    cluster.wait(0.1)
    host.disk.full = False
    cluster.until(lambda: cluster.stores(host, KEY), "the write arrives after all")
    cluster.restart(host)


def crash_while_a_tree_is_built(cluster: ScenarioCluster) -> None:
    """A checkpoint passes a tree that is being built."""
    host, other = _holder(cluster)
    cluster.put(other, KEY, b"value", w=3)
    host.node.runner.build_count = 0
    host.node.cluster.replica.trees.rebuild(cluster.partition(KEY))
    _checkpoint(cluster, host)
    cluster.restart(host)


def crash_after_a_tree_was_dropped(cluster: ScenarioCluster) -> None:
    """A node takes a write while it builds a tree again, and is killed before the next checkpoint."""
    host, other = _holder(cluster)
    host.node.runner.build_count = 0
    host.node.cluster.replica.trees.rebuild(cluster.partition(KEY))
    cluster.put(other, KEY, b"value", w=3)
    cluster.restart(host)


def crash_after_a_scrub(cluster: ScenarioCluster) -> None:
    """A record vanishes from a disk without a trace. The scrub corrects the tree, and the correction is recovered."""
    host, other = _holder(cluster)
    cluster.put(other, KEY, b"value", w=3)
    cluster.rest()
    host.disk.remove(cluster.stored(KEY))
    trees = host.node.cluster.replica.trees
    while not trees.scrub(cluster.partition(KEY), 2, 0):
        pass
    cluster.expect(trees.corrected == 1, "the scrub corrects one leaf")
    cluster.restart(host)
    cluster.until(lambda: cluster.stores(host, KEY), "anti-entropy brings the record back")


def started_by_an_earlier_release(cluster: ScenarioCluster) -> None:
    """Between two starts, a program that knows no journal opens the store and changes a record."""
    host, other = _holder(cluster)
    cluster.put(other, KEY, b"value", w=3)
    cluster.rest()
    host.kill()
    host.disk.reopen()
    host.disk.remove(cluster.stored(KEY))


def tombstone_outlives_its_leader(cluster: ScenarioCluster) -> None:
    """The node that would collect a tombstone is lost and removed. Another replica collects it."""
    cluster.put(cluster.hosts[0], KEY, b"value", w=3)
    leader = next(host for host in cluster.hosts if host.node.cluster.view.holders[cluster.partition(KEY)][0].me)
    other = cluster.besides(leader)[0]
    cluster.put(other, KEY, None, cluster.get(other, KEY), w=3)
    leader.kill()
    cluster.wait(30)
    cluster.sim.check_derived()
    cluster.bury(leader, at=other)
    cluster.until(lambda: not any(host.disk.present(cluster.stored(KEY)) for host in cluster.hosts), "it is collected")


def record_lost_from_a_large_leaf(cluster: ScenarioCluster) -> None:
    """A record vanishes from a large leaf without a trace. Once the scrub has corrected the leaf, it is cut again."""
    keys = _keys_of_one_leaf(cluster)
    host = _fill(cluster, keys)
    host.disk.remove(keys[5])
    while not host.node.cluster.replica.trees.scrub(0, LEAF_KEYS, 0):
        pass
    cluster.sim.check_derived()
    host.restart()  # or its cache would still have the record
    cluster.until(lambda: host.disk.present(keys[5]) is not None, "anti-entropy brings the record back")


def piece_cut_beside_a_corrupt_record(cluster: ScenarioCluster) -> None:
    """A border is written right behind a corrupt record, which the node meets when it cuts the piece."""
    keys = _keys_of_one_leaf(cluster)
    corrupt, border = next((one, other) for one, other in pairwise(keys) if _is_border(other) and not _is_border(one))
    host = _fill(cluster, [key for key in keys if key != border])
    host.node.runner.build_count = BUILD_COUNT  # so that one read has both
    host.disk.corrupt_record(corrupt)
    cluster.put(host, border[8:], b"value", w=3)
    cluster.wait(5)
    cluster.expect(isinstance(host.disk.get_many([corrupt])[0], bytes), "the record is found and repaired")
    cluster.expect(not host.node.cluster.replica.trees.corrected, "the tree was never wrong")


def large_leaf_moves_while_replicas_differ(cluster: ScenarioCluster) -> None:
    """A replica misses writes and deletions in a large leaf whose hints are out of reach, crashes, and a node joins."""
    keys = _keys_of_one_leaf(cluster)
    host = _fill(cluster, keys[::2])
    _, stale, third = cluster.holders(keys[0][8:])
    stale.lose_power()
    away = [host, *cluster.others(keys[0][8:])]
    for number, key in enumerate(keys[:9]):
        cluster.update(host, None if number % 4 == 0 else b"new", key[8:])
    cluster.part([stale], away)
    stale.start()
    cluster.until(lambda: stale.disk.present(keys[7]) is not None, f"anti-entropy brings the records from {third.name}")
    cluster.unite([stale], away)
    cluster.grow()


def _keys_of_one_leaf(cluster: ScenarioCluster) -> list[bytes]:
    """Return object keys of the first leaf of partition 0, in order."""
    leaves = cluster.sim.options.partitions * LEAVES
    names = (name for number in count() if partition_at(position_of(name := b"key-%d" % number), leaves) == 0)
    return sorted(stored_as(name) for name in islice(names, LEAF_KEYS))


def _is_border(key: bytes) -> bool:
    return xxh3_64_intdigest(key) % PIECE_KEYS == 0


def _fill(cluster: ScenarioCluster, keys: list[bytes]) -> Host:
    """Write *keys*, and return a replica that has cut their leaf into pieces."""
    host = cluster.holders(keys[0][8:])[0]
    for key in keys:
        cluster.put(host, key[8:], b"value", w=3)
    cluster.rest()
    cluster.until(lambda: not host.node.cluster.replica.trees.cutting, "the leaf is cut")
    cluster.expect(host.node.cluster.replica.trees.large_leaves(0), "the leaf has pieces")
    return host


class DigestCluster(ScenarioCluster):
    """A cluster whose nodes have digest caches, and no record caches."""

    OPTIONS: ClassVar = {"nodes": 5, "cache_bytes": 0, "digest_bytes": 1 << 20}


def replicas_do_not_read(cluster: DigestCluster) -> None:
    """The other replicas serve gets and overwrites although no read of their disks succeeds."""
    coordinator, *others = cluster.holders(KEY)
    shown = cluster.put(coordinator, KEY, b"first", w=3)
    for host in others:
        host.disk.unreadable = True
    cluster.put(coordinator, KEY, b"second", shown, w=3, pw=3)
    cluster.get(coordinator, KEY, r=3, pr=3)


def session_renewed_unread(cluster: DigestCluster) -> None:
    """Replicas that cannot read save and touch a value with a TTL. They index it once, and sweep it in the end."""
    coordinator, *others = cluster.holders(KEY)
    shown = cluster.put(coordinator, KEY, b"first", w=3, ttl=20_000)
    for host in others:
        host.disk.unreadable = True
        host.node.cluster.replica.gc.index.store(host.node.coordinator.time, everything=True)
    cluster.put(coordinator, KEY, b"second", shown, w=3, pw=3, ttl=25_000)
    cluster.put(coordinator, KEY, b"third", overwrite=True, w=3, pw=3, ttl=30_000)
    cluster.touch(coordinator, KEY, 40_000, w=3, pw=3)
    for host in others:
        host.disk.unreadable = False
        replica = host.node.cluster.replica
        cluster.expect(replica.outdated == 3, "each replaced value counts for erasure")
        replica.gc.index.store(host.node.coordinator.time, everything=True)
        pages = host.disk.scan(Family.META, b"index/t", b"index/u", limit=9)
        cluster.expect(len(pages) == 1, "renewing a TTL does not grow the index")
    cluster.wait(30)
    cluster.expect(all(cluster.stores(host, KEY) for host in others), "the value outlives its first TTL")
    cluster.until(lambda: not any(host.disk.present(cluster.stored(KEY)) for host in cluster.hosts), "it is swept")


def ttl_shortened(cluster: DigestCluster) -> None:
    """Values with and without a TTL are replaced by ones that expire sooner, or by tombstones. The index follows."""
    for number, (first, value) in enumerate(product(({}, {"ttl": 3_600_000}), (b"brief", None))):
        key = b"key-%d" % number
        coordinator, *others = cluster.holders(key)
        shown = cluster.put(coordinator, key, b"first", NOTHING, w=3, **first)
        for host in others:
            host.disk.unreadable = not first
        cluster.put(coordinator, key, value, shown, w=3, pw=3, **({"ttl": 10_000} if value else {}))
        for host in others:
            host.disk.unreadable = False
            due = host.node.cluster.replica.gc.index.items()[cluster.stored(key)]
            cluster.expect(due < host.node.coordinator.time + (60_000 << 16), "the index has the earlier time")


def ttl_added_before_the_first_sweep(cluster: DigestCluster) -> None:
    """A replica that has not swept since its start replaces a permanent value, unread, by one with a TTL."""
    coordinator, restarted, _ = cluster.holders(KEY)
    restarted.restart()
    vars(restarted.node.runner.component(Sweep))["_waiting"] = True  # as idle as while its clock is not verified
    cluster.settle()
    shown = cluster.put(coordinator, KEY, b"first", w=3)
    restarted.disk.unreadable = True
    cluster.put(coordinator, KEY, b"brief", shown, w=3, pw=3, ttl=10_000)
    restarted.disk.unreadable = False
    gc = restarted.node.cluster.replica.gc
    cluster.expect(gc.over == 0, "the replica has not swept yet")
    cluster.expect(cluster.stored(KEY) in gc.index.items(), "the index has the value")
    restarted.restart()


def sibling_behind_a_digest(cluster: DigestCluster) -> None:
    """One replica has a sibling that the coordinator has not seen. An overwrite does not replace it."""
    coordinator, second, third = cluster.holders(KEY)
    shown = cluster.put(coordinator, KEY, b"first", w=3)
    coordinator.disk.full = second.disk.full = True
    cluster.put(third, KEY, b"sibling", w=1)
    cluster.wait(0.01)
    coordinator.disk.full = second.disk.full = False
    cluster.put(coordinator, KEY, b"second", shown, w=3)
    cluster.get(third, KEY, r=3)


def digests_of_many_kinds_of_record(cluster: DigestCluster) -> None:
    """Items that share a position, a value that expires and a tombstone each have a true entry, on every replica."""
    for name in (b"milk", b"bread"):
        cluster.put(cluster.holders(item_key(KEY, name))[0], item_key(KEY, name), b"1", w=3)
    cluster.put(cluster.holders(b"session")[0], b"session", b"ada", w=3, ttl=60_000)
    coordinator = cluster.holders(b"deleted")[0]
    cluster.put(coordinator, b"deleted", None, cluster.put(coordinator, b"deleted", b"1", w=3), w=3)


def digest_of_a_refused_write(cluster: DigestCluster) -> None:
    """A replica's disk refuses an overwrite, whose digest it must then forget."""
    coordinator, full, _ = cluster.holders(KEY)
    shown = cluster.put(coordinator, KEY, b"first", w=3)
    full.disk.full = True
    cluster.put(coordinator, KEY, b"second", shown)
    cluster.wait(0.01)


def digests_of_a_dropped_partition(cluster: DigestCluster) -> None:
    """A node joins, and the old owners drop partitions whose digests they know."""
    cluster.fill(40)
    cluster.grow()
