"""Checks a node's derived data, the Merkle trees, the expiry index and the digest cache, against its records."""

from bisect import bisect_left

from xxhash import xxh3_64_intdigest

from dynafast._ext.clock import from_ms
from dynafast._ext.data.atomic import holds_value, is_atomic_key, is_fenced_tombstone
from dynafast._ext.data.merkle import MerkleTree
from dynafast._ext.data.record import NEVER, Record
from dynafast._ext.data.replica import Replica
from dynafast.errors import CorruptRecordError
from dynafast.protocol import partition_at
from dynafast.protocol.limits import TIMEOUT_MAX_MS
from dynafast.sim.checks.history import ViolationError
from dynafast.sim.machines.disk import Disk, hinted_for, issued_in, record_of

LEAVES = 256
# The sweep may put a record off for so long after its expiry and its timestamps, in HLC units.
GRACE = from_ms(2 * TIMEOUT_MAX_MS)


def check_derived(name: str, disk: Disk, replica: Replica, now_ms: int) -> None:
    """Check every partition whose tree is ready. Nothing may be staged.

    Raises:
        ViolationError: ``trees-true``: a tree or a piece of a leaf is not that of its records, or had to be corrected.
            ``index-complete``: the index would not return a record by the time at which it must be deleted.
    """
    check_digests(name, disk, replica, disk.ever)
    if replica.trees.corrected and not disk.tampered:
        raise ViolationError("trees-true", f"{name} had to correct {replica.trees.corrected} leaves")
    records: list[dict[bytes, Record]] = [{} for _ in range(replica.partitions)]
    corrupt = set()  # partitions: nobody can tell what a corrupt record has added to its tree
    for key in disk.object_keys():
        partition = partition_at(int.from_bytes(key[:8], "big"), replica.partitions)
        try:
            records[partition][key] = record_of(disk.present(key) or b"")
        except CorruptRecordError:
            corrupt.add(partition)
    indexed = replica.gc.index.items()
    for partition, held in enumerate(records):
        root = replica.trees.root(partition)
        if root is None:
            continue
        if partition not in corrupt and root != _root(held, replica.partitions):
            raise ViolationError("trees-true", f"the tree of partition {partition} at {name} differs from its records")
        if partition not in corrupt and not _has_true_pieces(replica, partition, held):
            raise ViolationError("trees-true", f"a piece in partition {partition} at {name} differs from its records")
        now = max(from_ms(now_ms), replica.gc.over)
        for key, record in held.items():
            if is_fenced_tombstone(key, record):
                continue
            if record.expiry() != NEVER and (key not in indexed or indexed[key] > _due(record, now)):
                raise ViolationError("index-complete", f"the expiry index of {name} misses {key[8:]!r}")


def _due(record: Record, now: int) -> int:
    """Return the timestamp by which the index must bring up a record that is not permanent."""
    newest = max(record.top_stamp(), *(time for _, _, time in record.context))
    return max(record.expiry(), max(newest, now) + GRACE)


def check_digests(name: str, disk: Disk, replica: Replica, keys: set[bytes]) -> None:
    """Check the entries that the digest cache has for *keys*.

    Raises:
        ViolationError: ``digests-true``: an entry is not that of the stored record, or allows a write to replace it
            unread although it has hints, a dot of this start, or no value; or it does not tell whether the replaced
            value expires, or tells a wrong expiry of an atomic one.
    """
    digests = replica.hot.digests
    for key in sorted(keys - set(disk.staged)) if digests.size and not disk.tampered else ():
        if (entry := digests.get(key)) is None:
            continue
        try:
            data = disk.present(key)
        except CorruptRecordError:  # the node cannot know before it reads the record
            continue
        digest, replaceable = entry
        if data is None or (record := record_of(data)).digest() != digest:
            raise ViolationError("digests-true", f"{name} remembers a record of {key[8:]!r} that it does not have")
        private = hinted_for(data) or issued_in(data) == replica.boot
        if replaceable and (private or not _is_described(record, expiring=digests.is_expiring(key))):
            raise ViolationError("digests-true", f"{name} would replace its record of {key[8:]!r} without reading it")
        if replaceable and is_atomic_key(key) and not _is_described_atomic(record, digests.expiry_of(key)):
            raise ViolationError("digests-true", f"{name} would vote on {key[8:]!r} with a wrong idea of its state")


def _is_described(record: Record, *, expiring: bool) -> bool:
    """Whether a record's digest, with the mark *expiring*, tells all that a write needs to know about its expiry."""
    if not expiring:
        return not any(record.expiries) and record.expiry() == NEVER
    return all(record.expiries) and all(value is not None for *_, value in record.versions)


def _is_described_atomic(record: Record, expiry: int | None) -> bool:
    """Whether a stand-in with a value and *expiry* is true to an atomic record. Without an expiry, there is none."""
    return expiry is None or (holds_value(record) and list(record.expiries) == [expiry])


def _has_true_pieces(replica: Replica, partition: int, records: dict[bytes, Record]) -> bool:
    for leaf in replica.trees.large_leaves(partition):
        borders, sums = replica.trees.pieces(partition, leaf, b"", None) or ([], [])
        for key, record in records.items():
            if partition_at(int.from_bytes(key[:8], "big"), replica.partitions * LEAVES) % LEAVES == leaf:
                sums[bisect_left(borders, key)] -= xxh3_64_intdigest(key, record.digest())
        if any(rest % 2**64 for rest in sums):
            return False
    return True


def _root(records: dict[bytes, Record], partitions: int) -> int:
    tree = MerkleTree(LEAVES)
    for key, record in records.items():
        leaf = tree.leaf_of(int.from_bytes(key[:8], "big"), partitions.bit_length() - 1)
        tree.replace(leaf, 0, xxh3_64_intdigest(key, record.digest()))
    return tree.root()
