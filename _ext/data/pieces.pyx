"""Extends a Merkle tree below its large leaves, so that replicas find a difference there without reading the leaf.

All items of a key share one position, and so one leaf. A large leaf is divided into *pieces* at its *borders*: the keys
whose hash ends in eight zero bits. So replicas choose the same borders without talking to each other. Each write adds
its delta to the sum of its piece. When a border is written, the piece is *cut* there in the background; when it is
deleted, two pieces are joined. The sums are right at every step, also while borders are missing.

May not: read or write the store. `Trees` reads the records, and the `Journal` saves the sums.
"""

from bisect import bisect_left

from dynafast._ext.codec import dumps, loads
from dynafast.storage.interface import partition_range

cimport cython

from dynafast._ext.data.positions cimport leading_position
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    LEAVES = 256                    # of a partition's tree
    LARGE_BORDERS = 16              # a leaf gets pieces once so many are seen in it, and loses them below a quarter


@cython.final
cdef class LargeLeaf:
    """The pieces of one leaf."""

    cdef int reset(self, uint64_t total) except -1:
        """Make it a single piece, all of which is still to be cut."""
        self.borders, self.sums, self.total, self.uncut = [self.end], [total], total, [self.end]
        return 0

    cdef bytes first_key(self, Py_ssize_t piece):
        """Return the lowest key that can be in a piece."""
        return self.borders[piece - 1] + b"\0" if piece else self.start

    cdef int join(self, Py_ssize_t piece) except -1:
        """Join a piece with the next one."""
        cdef uint64_t moved = self.sums.pop(piece)
        del self.borders[piece]
        self.sums[piece] = <uint64_t>self.sums[piece] + moved
        return 0


@cython.final
cdef class Pieces:
    """The large leaves of one node.

    Args:
        partitions: Q, the number of partitions of the cluster.
        piece_keys: how many keys a piece has on average; a power of two.
    """

    def __init__(self, int partitions, int piece_keys):
        self.leaves = [None] * partitions
        self.seen, self.unfinished, self.sizes = {}, {}, {}
        self.mask = piece_keys - 1
        self.least = min(LARGE_BORDERS, piece_keys)
        self.shift = 65 - (<object>(partitions * LEAVES)).bit_length()

    # ---- which leaves are large

    cdef Py_ssize_t number_of(self, bytes object_key) noexcept:
        return <Py_ssize_t>(leading_position(object_key) >> self.shift)

    cdef LargeLeaf find(self, Py_ssize_t number):
        """Return the pieces of a leaf; None if it has none."""
        cdef dict leaves = self.leaves[number // LEAVES]
        if leaves is None:
            return None
        return leaves.get(number)

    cdef LargeLeaf create(self, Py_ssize_t number):
        """Give a leaf pieces, unless it has some. Their total is 0 until `reset` is called."""
        cdef LargeLeaf leaf = self.find(number)
        if leaf is None:
            leaf = LargeLeaf()
            leaf.number = number
            leaf.start, leaf.end = partition_range(number, len(self.leaves) * LEAVES)
            self.reset(leaf, 0)
            self.seen.pop(number, None)
            if self.leaves[number // LEAVES] is None:
                self.leaves[number // LEAVES] = {}
            self.leaves[number // LEAVES][number] = leaf
        return leaf

    cdef int forget(self, Py_ssize_t number) except -1:
        """Drop the pieces of a large leaf."""
        cdef dict leaves = self.leaves[number // LEAVES]
        self.unfinished.pop(number, None)
        del leaves[number]
        if not leaves:
            self.leaves[number // LEAVES] = None
        return 0

    cdef int clear(self, Py_ssize_t partition) except -1:
        """Drop the pieces of a whole partition."""
        for number in list(self.leaves[partition] or ()):
            self.forget(number)
        self.size -= self.sizes.pop(partition, 0)
        return 0

    cdef int notice(self, bytes object_key, bint present) except -1:
        """Count a key that is *present*, or is not any more. A leaf in which enough borders are seen gets pieces."""
        cdef uint64_t hashed = hash_bytes(object_key, 0), bits
        if hashed & self.mask or self.find(self.number_of(object_key)) is not None:
            return 0
        number = self.number_of(object_key)
        bits = self.seen.pop(number, 0)
        bits = bits | <uint64_t>1 << (hashed >> 58) if present else bits & ~(<uint64_t>1 << (hashed >> 58))
        if (<object>bits).bit_count() >= self.least:
            self.create(number)
        elif bits:
            self.seen[number] = bits
        return 0

    # ---- writes

    cdef bint add(self, bytes object_key, uint64_t delta, bint appears, bint vanishes) except -1:
        """Add *delta* to the piece of a key; return whether its leaf has pieces.

        *appears*, *vanishes*: whether the write may create the record, and whether it may delete it.
        """
        cdef LargeLeaf leaf = self.find(self.number_of(object_key))
        cdef Py_ssize_t at
        if leaf is None:
            return False
        at = bisect_left(leaf.borders, object_key)
        leaf.sums[at] = <uint64_t>leaf.sums[at] + delta
        leaf.total += delta
        if vanishes and leaf.borders[at] == object_key:
            leaf.join(at)
            self.unfinished[leaf.number] = leaf     # it may have become small
        if appears and hash_bytes(object_key, 0) & self.mask == 0:
            at = bisect_left(leaf.uncut, object_key)
            if leaf.uncut[at:at + 1] != [object_key]:
                leaf.uncut.insert(at, object_key)
            self.unfinished[leaf.number] = leaf
        return True

    # ---- cutting

    cdef int reset(self, LargeLeaf leaf, uint64_t total) except -1:
        """Discard the sums of a leaf whose hash is *total*, and have it cut again."""
        self.unfinished[leaf.number] = leaf
        return leaf.reset(total)

    cdef tuple next_cut(self, LargeLeaf leaf):
        """Return the range ``(start, end)`` whose first records `cut` needs next; None if the leaf is finished."""
        if leaf.uncut:
            key = leaf.uncut[0]
            piece = bisect_left(leaf.borders, key)
            if key == leaf.end:
                return leaf.first_key(piece), key
            return (key + b"\0" if leaf.borders[piece] == key else leaf.first_key(piece)), key + b"\0"
        del self.unfinished[leaf.number]
        if 4 * (len(leaf.borders) - 1) < self.least:
            self.forget(leaf.number)
        return None

    cdef int cut(self, LargeLeaf leaf, list rows) except -1:
        """Split off *rows*, the ``(object key, hash)`` of the first records in the range of `next_cut`.

        The last of them becomes a border until the next call, so that writes in between go to the right side.
        """
        cdef Py_ssize_t first = bisect_left(leaf.borders, leaf.uncut[0]), piece = first
        cdef uint64_t part = 0
        for key, hashed in rows:
            part += <uint64_t>hashed
            if hash_bytes(key, 0) & self.mask == 0 or key is rows[len(rows) - 1][0]:
                leaf.sums[piece] = <uint64_t>leaf.sums[piece] - part
                leaf.sums.insert(piece, part)
                leaf.borders.insert(piece, key)
                piece, part = piece + 1, 0
        if not rows and leaf.uncut.pop(0) == leaf.end:  # no record is left, so only a wrong leaf leaves a remainder
            leaf.total -= <uint64_t>leaf.sums[first]
            leaf.sums[first] = 0
        if first and hash_bytes(leaf.borders[first - 1], 0) & self.mask:
            leaf.join(first - 1)
        return 0

    # ---- checkpoints

    cdef bytes dump(self, Py_ssize_t partition):
        """Return the pieces of a partition, for `load`; b"" if it has none."""
        cdef dict leaves = self.leaves[partition]
        cdef LargeLeaf leaf
        cdef bytes data = b""
        if leaves is not None:
            data = dumps([[leaf.number, leaf.borders, leaf.sums, leaf.uncut] for leaf in leaves.values()])
        self.size += len(data) - self.sizes.pop(partition, 0)
        if data:
            self.sizes[partition] = len(data)
        return data

    cdef int load(self, Py_ssize_t partition, bytes data) except -1:
        """Take the pieces of a partition from its checkpoint."""
        cdef LargeLeaf leaf
        try:
            saved = loads(data)
        except ValueError:                  # there are none, or more than the codec takes
            return 0
        self.sizes[partition] = len(data)
        self.size += len(data)
        for number, borders, sums, uncut in saved:
            leaf = self.create(number)
            leaf.borders, leaf.sums, leaf.uncut, leaf.total = borders, sums, uncut, sum(sums) % 2**64
        return 0
