"""The Merkle trees of all partitions that a node keeps, and the scans that build them.

May not: compare trees with those of other nodes, or decide when to build.
"""

from collections import deque

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family, partition_range, walk

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport uint8_t, uint64_t

from dynafast._ext.codec cimport load_be
from dynafast._ext.data.merkle cimport MerkleTree
from dynafast._ext.data.record cimport Local, load_stored
from dynafast._ext.data.records cimport CHUNK, NONE, POSITION_SIZE
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    LEAVES = 256                    # of a partition's tree
    BATCH_SIZE = 256 * 1024

cdef object _OBJECTS = Family.OBJECTS
cdef object _MERKLE = Family.MERKLE


cdef inline uint64_t _leaf_hash(bytes object_key, Record record) except? 0:
    """Return what a record adds to its leaf: the hash of key, context and dots. The record remembers it."""
    if record.leaf_key is None or record.leaf_key != object_key:
        record.leaf = hash_bytes(object_key, record.hash())
        record.leaf_key = object_key
    return record.leaf


cdef int _set_leaf(MerkleTree tree, Py_ssize_t leaf, uint64_t total) except -1:
    """Set the hash of a leaf to *total*."""
    cdef uint64_t before = tree.nodes[tree.inner + leaf]
    if before != total:
        tree.update(leaf, before, total)
    return 0


@cython.final
cdef class Trees:
    """One Merkle tree for each partition whose mode is not NONE."""

    def __init__(self, Records records not None):
        self.records = records
        self.disk = records.disk
        self.trees = [None] * records.partitions
        self.cursors = [None] * records.partitions
        self.unbuilt = deque()

    cdef int start(self) except -1:
        """Load the trees that the last clean shutdown saved; `build` builds all others."""
        cdef Py_ssize_t partition
        cdef bint fresh = not self.disk.scan(_OBJECTS, b"", None, limit=1)
        saved = {}
        if self.disk.was_clean and not fresh:
            for page in walk(self.disk, _MERKLE, b"", None, limit=CHUNK):
                for key, value in page:
                    if not isinstance(value, CorruptRecordError):
                        saved[int.from_bytes(key, "big")] = value
        for partition in range(self.records.partitions):
            if self.trees[partition] is not None and (fresh or partition in saved):
                self.cursors[partition] = None
                if partition in saved:
                    self.trees[partition].load(saved[partition])
        self.unbuilt = deque()
        if not fresh:
            self.unbuilt.extend(
                p for p in range(self.records.partitions) if self.trees[p] is None or self.cursors[p] is not None
            )
        batch = Batch()
        batch.delete_range(_MERKLE, b"", b"\xff" * 5)   # the next write makes the saved trees wrong
        self.disk.write(batch)

    def save(self):
        """Save the finished trees for the next start, at a clean shutdown. Nothing may be written afterwards."""
        cdef Py_ssize_t partition
        batch, size = Batch(), 0
        for partition in range(self.records.partitions):
            if self.trees[partition] is None or self.cursors[partition] is not None:
                continue
            batch.put(_MERKLE, (<object>partition).to_bytes(4, "big"), self.trees[partition].dump())
            size += 8 * LEAVES
            if size >= BATCH_SIZE:
                self.disk.write(batch)
                batch, size = Batch(), 0
        if size:
            self.disk.write(batch)

    cdef int follow_mode(self, Py_ssize_t partition) except -1:
        """Drop the tree of a partition whose mode has become NONE, or begin one if it has left that mode."""
        if self.records.modes[partition] == NONE:
            self.trees[partition] = self.cursors[partition] = None
        elif self.trees[partition] is None:
            self.trees[partition] = MerkleTree(LEAVES)
            self.cursors[partition] = b""
            self.unbuilt.append(partition)

    cdef int update(self, Py_ssize_t partition, bytes object_key, Record held, Record record) except -1:
        """Note that *record* has replaced *held*; an empty record stands for no record."""
        cdef MerkleTree tree = self.trees[partition]
        cdef bytes cursor
        cdef uint64_t position
        if tree is None:
            return 0
        cursor = self.cursors[partition]
        if cursor is not None and object_key >= cursor:
            return 0                        # the scan that builds the tree will come to this key
        position = load_be(<const uint8_t *>PyBytes_AS_STRING(object_key), POSITION_SIZE)
        tree.update(
            tree.slot(position, self.records.bits),
            _leaf_hash(object_key, held) if held.entry_count else 0,
            _leaf_hash(object_key, record) if record.entry_count else 0,
        )
        return 0

    def root(self, Py_ssize_t partition):
        """Return the root of a partition's tree; None (not ready) while the tree is being built, or without a tree."""
        if self.trees[partition] is None or self.cursors[partition] is not None:
            if "half-built-tree" not in self.records.broken_rules or self.trees[partition] is None:
                return None
        return self.trees[partition].root()

    def level(self, Py_ssize_t partition, depth, first, count):
        """Return hashes of one level of a partition's tree, as `MerkleTree.level` does; None while it is not ready.

        Raises:
            ValueError: the tree has no such level, or the level does not have these nodes.
        """
        if self.root(partition) is None:
            return None
        return self.trees[partition].level(depth, first, count)

    def keys(self, Py_ssize_t partition, leaf, bytes after not None, int limit):
        """Return ``(list of (object key, digest), whether that is all)`` of a leaf; with None, of the whole partition.

        Args:
            after: return only keys above this one; b"" for all.
            limit: most keys to return. Records that cannot be read are left out.

        If the leaf is read as a whole and its sum differs from the tree, the tree is corrected.
        """
        cdef list found = []
        cdef bint whole = leaf is not None and not after and self.cursors[partition] is None
        cdef uint64_t total
        if leaf is None:
            start, end = partition_range(partition, self.records.partitions)
        else:
            start, end = self._leaf_range(partition, leaf)
        if self.records.modes[partition] == NONE:
            return found, True
        if after:
            start = max(start, after + b"\0")
        while len(found) < limit:
            page = self.records.readable(partition, start, end, min(CHUNK, limit - len(found)))
            if not page:
                if whole:           # a wrong sum would differ from other replicas for ever
                    total = 0
                    for key, digest in found:
                        total += hash_bytes(key, digest)
                    _set_leaf(self.trees[partition], leaf, total)
                return found, True
            whole = whole and all(isinstance(value, Record) for _, value in page)
            found += [(key, (<Record>value).hash()) for key, value in page if isinstance(value, Record)]
            start = page[len(page) - 1][0] + b"\0"
        return found, False

    def build(self, int budget):
        """Build trees and delete leftovers, for about *budget* records; return whether more is to be done."""
        cdef Py_ssize_t partition
        while budget > 0 and self.unbuilt:
            partition = self.unbuilt[0]
            try:
                if self.records.modes[partition] == NONE:
                    budget -= 1 + self._clean(partition, min(budget, CHUNK))
                elif self.cursors[partition] is not None:
                    budget -= 1 + self._build(partition, min(budget, CHUNK))
                else:
                    self.unbuilt.popleft()
            except CorruptRecordError:
                self.records.broken.add(partition)
                self.unbuilt.popleft()
        return bool(self.unbuilt)

    cdef int _build(self, Py_ssize_t partition, int limit) except -1:
        cdef MerkleTree tree = self.trees[partition]
        start, end = partition_range(partition, self.records.partitions)
        page = self.records.readable(partition, max(start, self.cursors[partition]), end, limit)
        for key, value in page:
            if isinstance(value, Record):
                position = load_be(<const uint8_t *>PyBytes_AS_STRING(key), POSITION_SIZE)
                tree.update(tree.slot(position, self.records.bits), 0, _leaf_hash(key, value))
        self.cursors[partition] = page[len(page) - 1][0] + b"\0" if page else None
        return <int>len(page)

    cdef int _clean(self, Py_ssize_t partition, int limit) except -1:
        """Delete the records that do not count in a partition of mode NONE, all at once: usually, there are few."""
        cdef Local local
        start, end = partition_range(partition, self.records.partitions)
        batch, seen = Batch(), 0
        for page in walk(self.disk, _OBJECTS, start, end, limit=CHUNK):
            for key, value in page:
                seen += 1
                if isinstance(value, CorruptRecordError):
                    self.records.damage(key)
                    continue
                load_stored(value, &local)
                if local.hint_count == 0:
                    batch.delete(_OBJECTS, key)
            if len(batch.ops) >= CHUNK:
                self.disk.write(batch)
                batch = Batch()
        if batch.ops:
            self.disk.write(batch)
        self.unbuilt.popleft()
        return <int>seen

    def rebuild(self, Py_ssize_t partition):
        """Build the tree of a partition anew, from its beginning."""
        if self.trees[partition] is not None:
            self.trees[partition] = MerkleTree(LEAVES)
            self.cursors[partition] = b""
            self.unbuilt.append(partition)

    def _leaf_range(self, Py_ssize_t partition, int leaf):
        return partition_range(partition * LEAVES + leaf, self.records.partitions * LEAVES)

    cdef int sum_leaf(self, Py_ssize_t partition, bytes object_key) except -1:
        """Sum up the leaf of a key anew, because nobody can tell what an unreadable record had added to it."""
        cdef MerkleTree tree = self.trees[partition]
        cdef uint64_t total = 0
        cdef Py_ssize_t leaf
        cursor = self.cursors[partition]
        if tree is None or (cursor is not None and object_key >= cursor):
            return 0
        leaf = tree.slot(load_be(<const uint8_t *>PyBytes_AS_STRING(object_key), POSITION_SIZE), self.records.bits)
        start, end = self._leaf_range(partition, leaf)
        while page := self.records.readable(partition, start, end, CHUNK):
            for key, value in page:
                if isinstance(value, Record) and (cursor is None or key < cursor):
                    total += _leaf_hash(key, value)
            start = page[len(page) - 1][0] + b"\0"
        _set_leaf(tree, leaf, total)
