"""Scenarios about a node's derived data: Merkle trees with their large leaves, the expiry index and the digest cache.

Every start checks these against the records (`dynafast.sim.checks.derived`), and `Stage.finish` starts what is down.
"""

from itertools import count, islice, pairwise, product
from typing import Any, ClassVar

from xxhash import xxh3_64_intdigest

from dynafast._ext.keys import item_key, position_of
from dynafast.core.node import BUILD_COUNT
from dynafast.core.repair.trees import Checkpoints, Scrub
from dynafast.protocol import Op, partition_at
from dynafast.sim.checks.derived import LEAVES
from dynafast.sim.checks.history import NOTHING
from dynafast.sim.machines.disk import stored_as
from dynafast.sim.machines.host import PIECE_KEYS, Host
from dynafast.sim.scenarios.cluster import KEY, SLOW, Stage
from dynafast.storage.interface import Family

LEAF_KEYS = 16


def _holder(stage: Stage) -> tuple[Host, Host]:
    """Fill the cluster. Return a replica of `KEY` that begins no checkpoint or scrub by itself, and another one."""
    stage.fill(30)
    stage.rest()
    host, other, _ = stage.holders(KEY)
    host.options.build_count = BUILD_COUNT  # else a start may find its trees deleted
    host.node.runner.task(Checkpoints).journal_max = 1 << 30
    host.node.runner.task(Scrub).slot_ns = 1 << 60
    stage.wait(2)
    return host, other


def _checkpoint(stage: Stage, host: Host, *, ticks: int = 10) -> None:
    """Have a node begin a checkpoint of one tree per tick, and let some ticks pass."""
    task = host.node.runner.task(Checkpoints)
    task.journal_max, task.trees_per_tick = 0, 1
    stage.wait(0.04)
    task.journal_max = 1 << 30
    stage.wait(0.04 * (ticks - 1))


def crash_inside_a_checkpoint(stage: Stage) -> None:
    """A node loses power at every stage of a checkpoint, between writes. It never has to build a tree."""
    host, other = _holder(stage)
    for ticks in range(1, 9):
        for partition in range(stage.sim.options.partitions):
            stage.put(other, stage.key_in(partition), b"%d" % ticks, ttl=600_000)
        _checkpoint(stage, host, ticks=ticks)
        stage.put(other, KEY, b"%d" % ticks)
        host.lose_power()
        host.start()
        stage.expect(not host.node.cluster.replica.trees.building, "the trees are recovered")
        stage.settle()


def crash_before_the_index_is_written(stage: Stage) -> None:
    """A node is killed while only its journal knows that a value will expire."""
    host, other = _holder(stage)
    stage.put(other, KEY, b"value", ttl=20_000, w=3)
    stage.restart(host)
    stage.until(lambda: not stage.stores(host, KEY), "the value is deleted")


def hole_in_the_log(stage: Stage) -> None:
    """A power cut loses a write, but not the next one."""
    host, other = _holder(stage)
    host.slow = SLOW
    stage.put(other, KEY, b"lost")
    stage.wait(0.1)
    stage.put(other, KEY, b"kept")
    stage.wait(0.1)
    _lose_write(stage, host)


def hole_before_a_checkpoint(stage: Stage) -> None:
    """A power cut loses a write, but not the checkpoint that includes it."""
    host, other = _holder(stage)
    host.slow = SLOW
    stage.put(other, KEY, b"lost")
    stage.wait(0.1)
    _checkpoint(stage, host)
    _lose_write(stage, host)


def _lose_write(stage: Stage, host: Host) -> None:
    host.kill()
    stage.expect(host.disk.lose_until(stage.stored(KEY)), "the write is not synced")


def crash_after_a_refused_write(stage: Stage) -> None:
    """A full disk refuses a write, and takes it later."""
    host, other = _holder(stage)
    host.disk.full = True
    stage.put(other, KEY, b"refused")
    stage.wait(0.1)
    host.disk.full = False
    stage.until(lambda: stage.stores(host, KEY), "the write arrives after all")
    stage.restart(host)


def crash_while_a_tree_is_built(stage: Stage) -> None:
    """A checkpoint passes a tree that is being built."""
    host, other = _holder(stage)
    stage.put(other, KEY, b"value", w=3)
    host.node.runner.build_count = 0
    host.node.cluster.replica.trees.rebuild(stage.partition(KEY))
    _checkpoint(stage, host)
    stage.restart(host)


def crash_after_a_tree_was_dropped(stage: Stage) -> None:
    """A node takes a write while it builds a tree again, and is killed before the next checkpoint."""
    host, other = _holder(stage)
    host.node.runner.build_count = 0
    host.node.cluster.replica.trees.rebuild(stage.partition(KEY))
    stage.put(other, KEY, b"value", w=3)
    stage.restart(host)


def crash_after_a_scrub(stage: Stage) -> None:
    """A record vanishes from a disk without a trace. The scrub corrects the tree, and the correction is recovered."""
    host, other = _holder(stage)
    stage.put(other, KEY, b"value", w=3)
    stage.rest()
    host.disk.remove(stage.stored(KEY))
    trees = host.node.cluster.replica.trees
    while not trees.scrub(stage.partition(KEY), 2, 0):
        pass
    stage.expect(trees.corrected == 1, "the scrub corrects one leaf")
    stage.restart(host)
    stage.until(lambda: stage.stores(host, KEY), "anti-entropy brings the record back")


def started_by_an_earlier_release(stage: Stage) -> None:
    """Between two starts, a program that knows no journal opens the store and changes a record."""
    host, other = _holder(stage)
    stage.put(other, KEY, b"value", w=3)
    stage.rest()
    host.kill()
    host.disk.reopen()
    host.disk.remove(stage.stored(KEY))


def tombstone_outlives_its_leader(stage: Stage) -> None:
    """The node that would collect a tombstone is lost and removed. Another replica collects it."""
    stage.put(stage.hosts[0], KEY, b"value", w=3)
    leader = next(host for host in stage.hosts if host.node.cluster.view.holders[stage.partition(KEY)][0].me)
    other = stage.besides(leader)[0]
    stage.put(other, KEY, None, stage.get(other, KEY), w=3)
    leader.kill()
    stage.wait(30)
    stage.sim.check_derived()
    stage.bury(leader, at=other)
    stage.until(lambda: not any(host.disk.present(stage.stored(KEY)) for host in stage.hosts), "it is collected")


def record_lost_from_a_large_leaf(stage: Stage) -> None:
    """A record vanishes from a large leaf without a trace. Once the scrub has corrected the leaf, it is cut again."""
    keys = _keys_of_one_leaf(stage)
    host = _fill(stage, keys)
    host.disk.remove(keys[5])
    while not host.node.cluster.replica.trees.scrub(0, LEAF_KEYS, 0):
        pass
    stage.sim.check_derived()
    host.restart()  # or its cache would still have the record
    stage.until(lambda: host.disk.present(keys[5]) is not None, "anti-entropy brings the record back")


def piece_cut_beside_a_corrupt_record(stage: Stage) -> None:
    """A border is written right behind a corrupt record, which the node meets when it cuts the piece."""
    keys = _keys_of_one_leaf(stage)
    corrupt, border = next((one, other) for one, other in pairwise(keys) if _is_border(other) and not _is_border(one))
    host = _fill(stage, [key for key in keys if key != border])
    host.node.runner.build_count = BUILD_COUNT  # so that one read has both
    host.disk.damage(corrupt)
    stage.put(host, border[8:], b"value", w=3)
    stage.wait(5)
    stage.expect(isinstance(host.disk.get_many([corrupt])[0], bytes), "the record is found and repaired")
    stage.expect(not host.node.cluster.replica.trees.corrected, "the tree was never wrong")


def large_leaf_moves_while_replicas_differ(stage: Stage) -> None:
    """A replica misses writes and deletions in a large leaf whose hints are out of reach, crashes, and a node joins."""
    keys = _keys_of_one_leaf(stage)
    host = _fill(stage, keys[::2])
    _, stale, third = stage.holders(keys[0][8:])
    stale.lose_power()
    away = [host, *stage.others(keys[0][8:])]
    for number, key in enumerate(keys[:9]):
        stage.update(host, None if number % 4 == 0 else b"new", key[8:])
    stage.part([stale], away)
    stale.start()
    stage.until(lambda: stale.disk.present(keys[7]) is not None, f"anti-entropy brings the records from {third.name}")
    stage.unite([stale], away)
    stage.grow()


def _keys_of_one_leaf(stage: Stage) -> list[bytes]:
    """Return object keys of the first leaf of partition 0, in order."""
    leaves = stage.sim.options.partitions * LEAVES
    names = (name for number in count() if partition_at(position_of(name := b"key-%d" % number), leaves) == 0)
    return sorted(stored_as(name) for name in islice(names, LEAF_KEYS))


def _is_border(key: bytes) -> bool:
    return xxh3_64_intdigest(key) % PIECE_KEYS == 0


def _fill(stage: Stage, keys: list[bytes]) -> Host:
    """Write *keys*, and return a replica that has cut their leaf into pieces."""
    host = stage.holders(keys[0][8:])[0]
    for key in keys:
        stage.put(host, key[8:], b"value", w=3)
    stage.rest()
    stage.until(lambda: not host.node.cluster.replica.trees.cutting, "the leaf is cut")
    stage.expect(host.node.cluster.replica.trees.large_leaves(0), "the leaf has pieces")
    return host


class DigestStage(Stage):
    """A cluster whose nodes have digest caches, and no record caches."""

    OPTIONS: ClassVar = {"nodes": 5, "cache_bytes": 0, "digest_bytes": 1 << 20}


def replicas_do_not_read(stage: DigestStage) -> None:
    """The other replicas serve gets and overwrites although no read of their disks succeeds."""
    coordinator, *others = stage.holders(KEY)
    shown = stage.put(coordinator, KEY, b"first", w=3)
    for host in others:
        host.disk.unreadable = True
    stage.put(coordinator, KEY, b"second", shown, w=3, pw=3)
    stage.get(coordinator, KEY, r=3, pr=3)


def session_renewed_unread(stage: DigestStage) -> None:
    """Replicas that cannot read save and touch a value with a TTL. They index it once, and sweep it in the end."""
    coordinator, *others = stage.holders(KEY)
    shown = stage.put(coordinator, KEY, b"first", w=3, ttl=20_000)
    for host in others:
        host.disk.unreadable = True
        host.node.cluster.replica.gc.index.store(host.node.coordinator.time, everything=True)
    stage.put(coordinator, KEY, b"second", shown, w=3, pw=3, ttl=25_000)
    stage.put(coordinator, KEY, b"third", overwrite=True, w=3, pw=3, ttl=30_000)
    stage.touch(coordinator, KEY, 40_000, w=3, pw=3)
    for host in others:
        host.disk.unreadable = False
        replica = host.node.cluster.replica
        stage.expect(replica.outdated == 3, "each replaced value counts for erasure")
        replica.gc.index.store(host.node.coordinator.time, everything=True)
        pages = host.disk.scan(Family.META, b"index/t", b"index/u", limit=9)
        stage.expect(len(pages) == 1, "renewing a TTL does not grow the index")
    stage.wait(30)
    stage.expect(all(stage.stores(host, KEY) for host in others), "the value outlives its first TTL")
    stage.until(lambda: not any(host.disk.present(stage.stored(KEY)) for host in stage.hosts), "it is swept")


def ttl_shortened_unread(stage: DigestStage) -> None:
    """Replicas that cannot read replace values, with and without a TTL, by ones that expire sooner or by tombstones."""
    for number, (first, value) in enumerate(product(({}, {"ttl": 3_600_000}), (b"brief", None))):
        key = b"key-%d" % number
        coordinator, *others = stage.holders(key)
        shown = stage.put(coordinator, key, b"first", NOTHING, w=3, **first)
        for host in others:
            host.disk.unreadable = True
        stage.put(coordinator, key, value, shown, w=3, pw=3, **({"ttl": 10_000} if value else {}))
        for host in others:
            host.disk.unreadable = False
            due = host.node.cluster.replica.gc.index.items()[stage.stored(key)]
            stage.expect(due < host.node.coordinator.time + (60_000 << 16), "the index has the earlier time")


def sibling_behind_a_digest(stage: DigestStage) -> None:
    """One replica has a sibling that the coordinator has not seen. An overwrite does not replace it."""
    coordinator, second, third = stage.holders(KEY)
    shown = stage.put(coordinator, KEY, b"first", w=3)
    coordinator.disk.full = second.disk.full = True
    stage.put(third, KEY, b"sibling", w=1)
    stage.wait(0.01)
    coordinator.disk.full = second.disk.full = False
    stage.put(coordinator, KEY, b"second", shown, w=3)
    stage.get(third, KEY, r=3)


def digests_of_many_kinds_of_record(stage: DigestStage) -> None:
    """Items that share a position, a value that expires and a tombstone each have a true entry, on every replica."""
    for name in (b"milk", b"bread"):
        stage.put(stage.holders(item_key(KEY, name))[0], item_key(KEY, name), b"1", w=3)
    stage.put(stage.holders(b"session")[0], b"session", b"ada", w=3, ttl=60_000)
    coordinator = stage.holders(b"deleted")[0]
    stage.put(coordinator, b"deleted", None, stage.put(coordinator, b"deleted", b"1", w=3), w=3)


def digest_of_a_refused_write(stage: DigestStage) -> None:
    """A replica's disk refuses an overwrite, whose digest it must then forget."""
    coordinator, full, _ = stage.holders(KEY)
    shown = stage.put(coordinator, KEY, b"first", w=3)
    full.disk.full = True
    stage.put(coordinator, KEY, b"second", shown)
    stage.wait(0.01)


def digests_of_a_dropped_partition(stage: DigestStage) -> None:
    """A node joins, and the old owners drop partitions whose digests they know."""
    stage.fill(40)
    stage.grow()


def overwrite_beside_an_earlier_release(stage: DigestStage) -> None:
    """One replica does not list REPLACE in its HELLO, and is sent none."""
    coordinator, earlier, _ = stage.holders(KEY)
    earlier.restart()
    hello = earlier.node._links.hello

    def without_replace(*given: Any) -> dict[str, object]:
        return hello(*given) | {"ops": [op.value for op in Op if op is not Op.REPLACE]}

    vars(earlier.node._links)["hello"] = without_replace
    stage.settle()
    stage.put(coordinator, KEY, b"second", stage.put(coordinator, KEY, b"first", w=3), w=3)
    digests = earlier.node.cluster.replica.hot.digests
    stage.expect(digests.hits + digests.misses == 0, "an earlier release is sent only what it knows")
