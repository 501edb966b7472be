"""The log of changes to Merkle trees and the expiry index. See ``_ext/data/journal.pyx``."""

from libc.stdint cimport uint8_t, uint32_t, uint64_t

from dynafast._ext.codec cimport Buffer
from dynafast._ext.data.merkle cimport MerkleTree


cdef enum:
    LEAVES = 256                    # of a partition's tree; leaf l of partition p has the number p * LEAVES + l
    ITEM_SIZE = 12                  # kind (1 byte), subject (3), value (8); DUE and PIECE items are followed by a key


cdef enum Kind:
    DELTA = 1                       # subject: number of a leaf; value: what was added to it
    VOID = 2                        # subject: a partition, whose earlier checkpoints are invalid
    DUE = 3                         # subject: size of an object key; value: when to look at its record
    PIECE = 4                       # subject: size of an object key in a large leaf; value: what was added to its piece


cdef struct Item:
    Kind kind
    uint32_t subject
    uint64_t value
    const uint8_t *key


cdef class Journal:
    cdef object disk
    cdef list trees                 # per partition a MerkleTree or None; shared with `Trees`
    cdef object pieces              # the `Pieces` of their large leaves; likewise
    cdef Buffer pending             # items that go with the next change of the store
    cdef Buffer voids               # the same for VOID items, which no refused write takes back
    cdef Buffer unindexed           # DUE items of entries after `indexed`
    cdef uint64_t earliest          # the lowest time in `unindexed`
    cdef uint8_t *dirty             # owned; per partition whether its checkpoint needs entries to be current
    cdef uint64_t first             # number of the oldest entry in the store
    cdef readonly uint64_t last     # and of the newest; `first` - 1 if there is none
    cdef uint64_t indexed           # the index has the DUE items of the entries up to this one
    cdef uint64_t rollbacks         # how often deltas were taken back
    cdef readonly uint64_t size     # about how many bytes were logged since the last checkpoint began
    cdef readonly bint has_keys     # whether those include users' keys
    cdef dict recovered             # partition -> MerkleTree, from `recover` until `Trees.start` takes them
    cdef readonly bint was_reset    # whether `recover` found nothing that it could trust
    cdef int add_delta(self, uint32_t leaf, uint64_t delta) except -1
    cdef int add_to_piece(self, bytes object_key, uint64_t delta, bint appears, bint vanishes) except -1
    cdef int add_due(self, bytes object_key, uint64_t time) except -1
    cdef int invalidate(self, Py_ssize_t partition) except -1
    cdef int replace_tree(self, Py_ssize_t partition, MerkleTree tree) except -1
    cdef int write(self, object batch, Py_ssize_t mark) except -1
    cdef int rollback(self, Py_ssize_t mark) except -1
    cdef int recover(self, object reset) except -1
    cdef bint _replay(self) except -1
    cdef int _apply(self, uint64_t number, bytes entry, dict saved) except -1
    cdef int _collect(self, const uint8_t *at, const uint8_t *end) except -1
    cdef Py_ssize_t put_checkpoint(self, object batch, Py_ssize_t partition, bint complete) except -1
    cdef int put_header(self, object batch, uint64_t first, uint64_t indexed) except -1


cdef const uint8_t *read_item(const uint8_t *at, Item *item) noexcept
cdef int put_item(Buffer out, Kind kind, uint32_t subject, uint64_t value) except -1
