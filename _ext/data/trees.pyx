"""The Merkle trees of all partitions that a node keeps, and the scans that build and verify them.

A start recovers the trees from the `Journal`. Only a tree without a valid checkpoint is built from the records. That
scan also fills the expiry index, so the index is complete for every partition whose tree is.

A large leaf has `Pieces`. They are used only while their sums add up to the leaf, and are cut again otherwise.

May not: compare trees with those of other nodes, or decide when to build, checkpoint or scrub.
"""

from bisect import bisect_left
from collections import deque

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family, partition_range

cimport cython
from libc.stdint cimport UINT64_MAX

from dynafast._ext.data.journal cimport LEAVES
from dynafast._ext.data.pieces cimport LargeLeaf, Pieces
from dynafast._ext.data.positions cimport leading_position
from dynafast._ext.data.record cimport Local, gc_due, load_stored
from dynafast._ext.data.records cimport CHUNK, NONE
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    READ_BYTES_MAX = 4 << 20        # of values, after which a call reads no more
    BUILD_COST_SIZE = 4096          # so many bytes of values count as one more record in the budget of `build`
    SCAN_COST = 48                  # and each scan as so many, with the write that may follow it
    EXCLUDE_MAX = 4096              # records that `exclude` reads
    CHECKPOINT_BYTES_MAX = 1 << 20  # after which a batch takes no more trees

cdef object _OBJECTS = Family.OBJECTS


cdef inline uint64_t _leaf_hash(bytes object_key, Record record) except? 0:
    """Return what a record adds to its leaf: the hash of key, context and dots."""
    return hash_bytes(object_key, record.hash())


cdef inline int _cost(object found) except -1:
    """Return how much of the budget of `Trees.build` it takes to read a record, or to find it corrupt."""
    return 1 + <int>((<Record>found).value_bytes() // BUILD_COST_SIZE) if isinstance(found, Record) else 1


@cython.final
cdef class Trees:
    """One Merkle tree for each partition whose mode is not NONE.

    Attributes:
        corrected: how many leaves were found not to be the sum of their records, and were corrected.
    """

    def __init__(self, Records records not None, Journal journal not None):
        if len(journal.trees) != records.partitions:
            raise ValueError("the records and the journal must have the same number of partitions")
        self.records = records
        self.journal = journal
        self.disk = records.disk
        self.trees = journal.trees
        self.cursors = [None] * records.partitions
        self.unbuilt = deque()
        self.cleaned = b""
        self.scrubbed = -1

    cdef int start(self) except -1:
        """Take the trees that the journal has recovered; `build` builds all others."""
        cdef Py_ssize_t partition
        cdef bint empty = self.journal.was_reset and not self.disk.scan(_OBJECTS, b"", None, limit=1)
        self.unbuilt.clear()
        batch = Batch()
        for partition in range(self.records.partitions):
            tree = self.journal.recovered.pop(partition, None)
            self.trees[partition] = self.cursors[partition] = None
            if self.records.modes[partition] == NONE:
                if tree is not None:
                    self.journal.invalidate(partition)
                if not empty:
                    self.unbuilt.append(partition)
            elif tree is not None:
                self.trees[partition] = tree
            elif empty:
                self.trees[partition] = MerkleTree(LEAVES)
                self.journal.put_checkpoint(batch, partition, True)
            else:
                self._begin(partition)
        return self.journal.write(batch, 0)

    cdef int follow_mode(self, Py_ssize_t partition) except -1:
        """Drop the tree of a partition whose mode has become NONE, or begin one if it has left that mode."""
        if self.records.modes[partition] != NONE:
            if self.trees[partition] is None:
                self._begin(partition)
        elif self.trees[partition] is not None:
            self.journal.replace_tree(partition, None)
            self.cursors[partition] = None
        return 0

    cdef int _begin(self, Py_ssize_t partition) except -1:
        self.journal.replace_tree(partition, MerkleTree(LEAVES))
        self.cursors[partition] = b""
        self.unbuilt.append(partition)
        if partition == self.scrubbed:
            self.scrubbed = -1
        return 0

    cdef bint _is_ready(self, Py_ssize_t partition) noexcept:
        if not 0 <= partition < len(self.trees):
            return False
        return self.trees[partition] is not None and self.cursors[partition] is None

    cdef uint32_t _leaf_of(self, bytes object_key) noexcept:
        """Return the leaf of a key in its partition's tree."""
        return (leading_position(object_key) << self.records.bits) >> 56

    def _leaf_range(self, Py_ssize_t partition, int leaf):
        return partition_range(partition * LEAVES + leaf, self.records.partitions * LEAVES)

    # ---- writes: these methods add items to the journal, and the caller writes them with the record

    cdef int update(self, Py_ssize_t partition, bytes object_key, Record held, Record record) except -1:
        """Note that *record* is about to replace *held*; an empty record stands for no record."""
        cdef bytes cursor = self.cursors[partition]
        cdef uint32_t leaf = self._leaf_of(object_key)
        cdef uint64_t delta = 0
        if self.trees[partition] is not None and (cursor is None or object_key < cursor):   # else `build` comes to it
            if record.entry_count:
                delta = _leaf_hash(object_key, record)
            if held.entry_count:
                delta -= _leaf_hash(object_key, held)
            if partition == self.scrubbed and object_key < self.scrub_cursor:
                self.scrub_tree.update(leaf, 0, delta)
        if delta:
            if not (held.entry_count and record.entry_count):
                (<Pieces>self.journal.pieces).notice(object_key, record.entry_count != 0)
            self.journal.add_to_piece(object_key, delta, held.entry_count == 0, record.entry_count == 0)
        return self.journal.add_delta(partition * LEAVES + leaf, delta)

    cdef int exclude(self, Py_ssize_t partition, bytes object_key) except -1:
        """Take a corrupt record out of its leaf, by summing up the others. Return the journal's mark before that.

        Of a large leaf only the record's piece is read. If that is still too much, the tree is built again.
        """
        cdef uint64_t total = 0
        cdef Py_ssize_t mark, count = 0, size = 0, leaf = self._leaf_of(object_key)
        cdef LargeLeaf large = self._large_leaf(partition, leaf)
        cursor = self.cursors[partition]
        if self.trees[partition] is None or (cursor is not None and object_key >= cursor):
            return self.journal.pending.size
        start, end = self._leaf_range(partition, leaf)
        if large is not None:
            piece = bisect_left(large.borders, object_key)
            start, end = large.first_key(piece), min(end, large.borders[piece] + b"\0")
            total = large.total - <uint64_t>large.sums[piece]
        try:
            while page := self.records.readable(partition, start, end if cursor is None else min(end, cursor), CHUNK):
                for key, value in page:
                    if isinstance(value, Record) and key != object_key:
                        total += _leaf_hash(key, value)
                        size += (<Record>value).value_bytes()
                start = page[len(page) - 1][0] + b"\0"
                count += len(page)
                if count > EXCLUDE_MAX or size > 4 * READ_BYTES_MAX:
                    break
        except CorruptRecordError:          # a corrupt file hides the others
            page = None
        if page != []:
            self._begin(partition)
            return self.journal.pending.size
        mark = self.journal.pending.size
        if large is not None:
            self.journal.add_to_piece(object_key, total - large.total, False, True)
        self._set_leaf(partition, leaf, total)
        return mark

    cdef object _large_leaf(self, Py_ssize_t partition, Py_ssize_t leaf):
        """Return the `LargeLeaf` of a leaf whose tree is ready, or None."""
        cdef MerkleTree tree = self.trees[partition]
        cdef Pieces pieces = self.journal.pieces
        cdef LargeLeaf large = pieces.find(partition * LEAVES + leaf)
        if large is None or not self._is_ready(partition):
            return None
        if large.total != tree.nodes[tree.inner + leaf]:
            pieces.reset(large, tree.nodes[tree.inner + leaf])
        return large

    cdef bint _set_leaf(self, Py_ssize_t partition, Py_ssize_t leaf, uint64_t total) except -1:
        """Set the hash of a leaf to *total*; return whether that is a change."""
        cdef MerkleTree tree = self.trees[partition]
        cdef uint64_t delta = total - tree.nodes[tree.inner + leaf]
        if delta == 0:
            return False
        self.journal.add_delta(partition * LEAVES + leaf, delta)
        if partition == self.scrubbed:
            self.scrubbed = -1
        return True

    cdef int _correct(self, Py_ssize_t partition, object totals) except -1:
        """Set leaves to what their records add up to, ``(leaf, sum)``: a wrong one would never match its replicas."""
        cdef Py_ssize_t mark = self.journal.pending.size
        cdef int wrong = 0
        for leaf, total in totals:
            wrong += self._set_leaf(partition, leaf, total)
        if wrong:
            self.journal.write(Batch(), mark)
            self.corrected += wrong
        return 0

    # ---- reads

    def root(self, Py_ssize_t partition):
        """Return the root of a partition's tree; None (not ready) while the tree is being built, or without a tree."""
        return self.trees[partition].root() if self._is_ready(partition) else None

    def level(self, Py_ssize_t partition, depth, first, count):
        """Return hashes of one level of a partition's tree, as `MerkleTree.level` does; None while it is not ready.

        Raises:
            ValueError: the tree has no such level, or the level does not have these nodes.
        """
        if self.root(partition) is None:
            return None
        return self.trees[partition].level(depth, first, count)

    def keys(self, Py_ssize_t partition, leaf, bytes after not None, int limit, bytes last=None):
        """Return ``(list of (object key, digest), whether that is all)`` of a leaf; with None, of the whole partition.

        Args:
            after: return only keys above this one; b"" for all.
            limit: most keys to return; fewer if their values are large. Records that cannot be read are left out.
            last: return only keys up to this one; None for all.

        If the leaf is read as a whole and its sum differs from the tree, the tree is corrected.
        """
        cdef list found = []
        cdef bint whole = leaf is not None and not after and last is None and self.cursors[partition] is None
        cdef Py_ssize_t size = 0
        cdef uint64_t total
        if leaf is None:
            start, end = partition_range(partition, self.records.partitions)
        else:
            start, end = self._leaf_range(partition, leaf)
        if self.records.modes[partition] == NONE:
            return found, True
        if after:
            start = max(start, after + b"\0")
        if last is not None:
            end = max(start, min(end, last + b"\0"))
        while len(found) < limit and size < READ_BYTES_MAX:
            page = self.records.readable(partition, start, end, min(CHUNK, limit - len(found)))
            if not page:
                if whole:
                    total = 0
                    for key, digest in found:
                        total += hash_bytes(key, digest)
                    self._correct(partition, [(leaf, total)])
                return found, True
            for key, value in page:
                if isinstance(value, Record):
                    found.append((key, (<Record>value).hash()))
                    size += (<Record>value).value_bytes()
                else:
                    whole = False
            start = page[len(page) - 1][0] + b"\0"
        return found, False

    # ---- large leaves

    def large_leaves(self, Py_ssize_t partition):
        """Return the leaves of a partition that have pieces."""
        return sorted([number % LEAVES for number in (<Pieces>self.journal.pieces).leaves[partition] or ()])

    def pieces(self, Py_ssize_t partition, Py_ssize_t leaf, bytes after not None, bytes last or None):
        """Return ``(borders, sums)`` of a leaf's pieces above the border *after*, up to the border *last*.

        b"" and None stand for the ends of the leaf. The borders are those between the pieces, so there is one more sum.
        Return None if the leaf has no pieces, or lacks one of the two borders.
        """
        cdef LargeLeaf large = self._large_leaf(partition, leaf)
        if large is None:
            return None
        borders = large.borders
        first = bisect_left(borders, after) + 1 if after else 0
        end = len(borders) - 1 if last is None else bisect_left(borders, last)
        if not first <= end < len(borders) or (after and borders[first - 1] != after):
            return None
        if last is not None and borders[end] != last:
            return None
        return borders[first:end], large.sums[first:end + 1]

    @property
    def cutting(self):
        """How many large leaves are not completely cut into pieces."""
        return len((<Pieces>self.journal.pieces).unfinished)

    def cut(self, int limit):
        """Read up to *limit* records to cut a large leaf into pieces; return whether there was one to cut.

        A leaf that turns out to differ from the sum of its records is corrected.
        """
        cdef Pieces pieces = self.journal.pieces
        cdef LargeLeaf large = None
        cdef Py_ssize_t number = 0
        for number in pieces.unfinished:
            large = self._large_leaf(number // LEAVES, number % LEAVES)
            if large is not None:
                break
        else:
            return False
        self.journal.dirty[number // LEAVES] = self.journal.has_keys = True     # so that a checkpoint saves the result
        bounds = pieces.next_cut(large)
        if bounds is None:
            return True
        if len(large.sums) == 1 and any([large.start <= key < large.end for key in self.records.corrupt_keys]):
            pieces.forget(number)           # the cut would end there, as below
            return True
        try:
            page = self.records.readable(number // LEAVES, bounds[0], bounds[1], limit)
        except CorruptRecordError as error:
            page = [(b"", error)]
        rows = [(key, _leaf_hash(key, value)) for key, value in page if isinstance(value, Record)]
        if len(rows) < len(page):
            pieces.forget(number)           # nobody knows what a corrupt record has added to its piece
        else:
            pieces.cut(large, rows)
            self._correct(number // LEAVES, [(number % LEAVES, large.total)])
        return True

    # ---- building

    @property
    def building(self):
        """How many trees are not ready."""
        return len(self.cursors) - self.cursors.count(None)

    def build(self, int budget):
        """Build trees and delete leftovers, for about *budget* small records; return whether more is to be done."""
        cdef Py_ssize_t partition
        while budget > 0 and self.unbuilt:
            partition = self.unbuilt[0]
            try:
                if self.records.modes[partition] == NONE:
                    budget -= SCAN_COST + self._clean(partition, min(budget, CHUNK))
                elif self.cursors[partition] is not None:
                    budget -= SCAN_COST + self._build(partition, min(budget, CHUNK))
                else:
                    self._next_unbuilt()
            except CorruptRecordError:
                self.records.corrupt_partitions.add(partition)
                self._next_unbuilt()
        return bool(self.unbuilt)

    def complete_empty(self, list partitions not None):
        """Finish the new trees of *partitions*, which the caller has found to be empty in this turn."""
        cdef list new = [partition for partition in partitions if self.cursors[partition] == b""]
        batch = Batch()
        for partition in new:
            self.journal.put_checkpoint(batch, partition, True)
        if new:
            self.journal.write(batch, self.journal.pending.size)
        for partition in new:
            self.cursors[partition] = None

    def _next_unbuilt(self):
        self.unbuilt.popleft()
        self.cleaned = b""

    cdef int _build(self, Py_ssize_t partition, int limit) except -1:
        """Add the next records to the tree of a partition; return what they cost."""
        start, end = partition_range(partition, self.records.partitions)
        page = self.records.readable(partition, max(start, self.cursors[partition]), end, limit)
        if page:
            self._index_page(page, UINT64_MAX - 1)
            self._add_page(self.trees[partition], page)
            self.cursors[partition] = page[len(page) - 1][0] + b"\0"
        else:
            batch = Batch()
            self.journal.put_checkpoint(batch, partition, True)
            self.journal.write(batch, self.journal.pending.size)
            self.cursors[partition] = None
        return sum([_cost(value) for _, value in page])

    cdef int _add_page(self, MerkleTree tree, list page) except -1:
        for key, value in page:
            if isinstance(value, Record):
                tree.update(self._leaf_of(key), 0, _leaf_hash(key, value))
                (<Pieces>self.journal.pieces).notice(key, True)
        return 0

    cdef int _index_page(self, list page, uint64_t until) except -1:
        """Put the records of *page* that are due by the timestamp *until* into the expiry index."""
        cdef Py_ssize_t mark = self.journal.pending.size
        for key, value in page:
            if isinstance(value, Record) and gc_due(<Record>value) <= until:
                self.journal.add_due(key, gc_due(<Record>value))
        if self.journal.pending.size > mark:
            self.journal.write(Batch(), mark)
        return 0

    cdef int _clean(self, Py_ssize_t partition, int limit) except -1:
        """Delete those of the next records that do not count in a partition of mode NONE; return what they cost."""
        cdef Local local
        cdef Record record
        cdef int cost = 0
        start, end = partition_range(partition, self.records.partitions)
        page = self.disk.scan(_OBJECTS, max(start, self.cleaned), end, limit=limit)
        batch, hinted = Batch(), []
        for key, value in page:
            if isinstance(value, CorruptRecordError):
                self.records.note_corrupt(key)
                cost += _cost(value)
                continue
            record = load_stored(value, &local)
            cost += _cost(record)
            if local.hint_count:
                hinted.append((key, record))
            else:
                batch.delete(_OBJECTS, key)
        if batch.ops:
            self.journal.write(batch, self.journal.pending.size)
        self._index_page(hinted, UINT64_MAX - 1)
        if page:
            self.cleaned = page[len(page) - 1][0] + b"\0"
        else:
            self._next_unbuilt()
        return cost

    def rebuild(self, Py_ssize_t partition):
        """Build the tree of a partition again, from its beginning."""
        self.records.check_partition(partition)
        if self.trees[partition] is not None:
            self._begin(partition)

    # ---- checkpoints

    def begin_checkpoint(self):
        """Return the number of the last journal entry. Once `checkpoint` has covered all trees, none needs it."""
        self.journal.size = 0
        self.journal.has_keys = False
        return self.journal.last

    def checkpoint(self, Py_ssize_t first, int limit):
        """Save up to *limit* changed trees, from the partition *first* on. Return where to continue; None: done."""
        cdef Py_ssize_t partition = first
        cdef Py_ssize_t size = 0
        cdef list saved = []
        batch = Batch()
        while partition < self.records.partitions and len(saved) < limit and size < CHECKPOINT_BYTES_MAX:
            self.records.check_partition(partition)
            if self.journal.dirty[partition]:
                size += self.journal.put_checkpoint(batch, partition, self._is_ready(partition))
                saved.append(partition)
            partition += 1
        if saved:
            self.journal.write(batch, self.journal.pending.size)
        for first in saved:
            self.journal.dirty[first] = False
        return partition if partition < self.records.partitions else None

    # ---- the scrub

    def scrub(self, Py_ssize_t partition, int limit, uint64_t overdue):
        """Verify up to *limit* more records of a partition; return whether it is done.

        Reading them verifies their checksums. A record that was due by the timestamp *overdue* is indexed again. At
        the end the tree is compared with the records, and corrected.
        """
        cdef Py_ssize_t leaf
        cdef const uint64_t *sums
        if not self._is_ready(partition):
            return True                     # `build` reads it all
        start, end = partition_range(partition, self.records.partitions)
        if partition != self.scrubbed or self.scrub_rollbacks != self.journal.rollbacks:
            self.scrubbed, self.scrub_cursor, self.scrub_tree = partition, start, MerkleTree(LEAVES)
            self.scrub_rollbacks = self.journal.rollbacks
        try:
            page = self.records.readable(partition, self.scrub_cursor, end, limit)
        except CorruptRecordError:          # the partition is in `corrupt_partitions`, and will be pulled again
            self.scrubbed = -1
            return True
        if page:
            self._index_page(page, overdue)
            self._add_page(self.scrub_tree, page)
            self.scrub_cursor = page[len(page) - 1][0] + b"\0"
            return False
        self.scrubbed = -1
        # `exclude` sums these.
        corrupt = {self._leaf_of(key) for key in self.records.corrupt_keys if start <= key < end}
        sums = self.scrub_tree.nodes + self.scrub_tree.inner
        self._correct(partition, [(leaf, sums[leaf]) for leaf in range(LEAVES) if leaf not in corrupt])
        return True
