"""Logs what each write does to the Merkle trees and the expiry index, so that both survive a crash.

Every change of records carries one numbered *entry* in the same batch of the store. It lists the deltas of the leaves,
and the keys that the index must learn. Now and then the changed trees are saved as *checkpoints*, each with the number
of the last entry that it includes, and the entries before them are deleted. Recovery is checkpoints plus entries.

A wrong tree is dangerous, since equal roots skip repairs and permit drops. So whatever is in doubt is rebuilt:

* RocksDB can lose the unsynced end of one WAL and keep the next one. A gap in the numbers shows that. Entries are
  deleted only once their checkpoints are durable, since the gap would go with them.
* ``dynafast reset-clock`` writes records without entries. The header's boot counter shows that it has opened the store.
* The deltas of a refused batch are taken back.
* A tree that is dropped or rebuilt invalidates its checkpoint, no later than the first write that it does not see.

The `Pieces` of a tree's large leaves are part of its checkpoint, and writes to these leaves are logged with their keys.

Keys in `Family.MERKLE`, all numbers big-endian::

    "header"                boot, first entry, last entry that the index covers (8 bytes each)
    "c" partition (4)       last entry included (8), `MerkleTree.dump`, `Pieces.dump`; nothing for an empty tree
    "j" number (8)          items, see ``_ext/data/journal.pxd``
"""

from dynafast.errors import CorruptRecordError, InvariantViolation
from dynafast.storage.interface import Batch, Family, walk

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport UINT64_MAX
from libc.string cimport memcpy

from dynafast._ext.checksum cimport SEAL_BYTES, checksum
from dynafast._ext.codec cimport load_be, put_raw, reserve, store_be
from dynafast._ext.data.pieces cimport Pieces

cdef enum:
    KEY_SIZE = 9
    ENTRY_OVERHEAD = 32             # bytes that an entry takes in the store besides its items
    PAGE = 1024                     # entries read at once

cdef object _MERKLE = Family.MERKLE
cdef bytes _HEADER = b"header"
cdef bytes _EMPTY_TREE = bytes(8 * LEAVES)


cdef int put_item(Buffer out, Kind kind, uint32_t subject, uint64_t value) except -1:
    reserve(out, ITEM_SIZE)
    store_be(out.data + out.size, <uint32_t>kind << 24 | subject, 4)
    store_be(out.data + out.size + 4, value, 8)
    out.size += ITEM_SIZE
    return 0


cdef const uint8_t *read_item(const uint8_t *at, Item *item) noexcept:
    """Decode the item at *at*, and return where the next one begins."""
    item.kind = <Kind>at[0]
    item.subject = <uint32_t>load_be(at, 4) & 0xFFFFFF
    item.value = load_be(at + 4, 8)
    item.key = at + ITEM_SIZE
    return item.key + item.subject if item.kind == DUE or item.kind == PIECE else item.key


cdef inline bytes _key_of(const Item *item):
    return PyBytes_FromStringAndSize(<const char *>item.key, item.subject)


cdef bytes _entry_key(uint64_t number):
    cdef uint8_t[KEY_SIZE] key
    key[0] = ord("j")
    store_be(key + 1, number, 8)
    return PyBytes_FromStringAndSize(<const char *>key, KEY_SIZE)


cdef inline uint64_t _number_at(bytes data, Py_ssize_t offset) noexcept:
    return load_be(<const uint8_t *>PyBytes_AS_STRING(data) + offset, 8)


@cython.final
cdef class Journal:
    """The journal of one store; see `dynafast.storage.interface.Journal`.

    A writer notes its *mark*, ``pending.size``, adds its items, and calls `write`. It may not scan the store in
    between: a scan writes what is staged, and the items would go with that. The items of a staged write stay pending.
    """

    def __init__(self, store, int partitions, int piece_keys):
        self.disk = store
        self.trees = [None] * partitions
        self.pieces = Pieces(partitions, piece_keys)
        self.pending, self.voids, self.unindexed = Buffer(), Buffer(), Buffer()
        self.earliest = UINT64_MAX
        self.first = 1
        self.recovered = {}
        self.dirty = <uint8_t *>PyMem_Calloc(partitions, 1)
        if self.dirty == NULL:
            raise MemoryError

    def __dealloc__(self):
        PyMem_Free(self.dirty)

    @property
    def pieces_size(self):
        """The bytes that the pieces of large leaves take in the checkpoints."""
        return (<Pieces>self.pieces).size

    # ---- writers

    cdef int add_delta(self, uint32_t leaf, uint64_t delta) except -1:
        """Add *delta* to a leaf, and log that. A write that changes no tree logs 0, so that its loss leaves a gap."""
        if delta:
            (<MerkleTree>self.trees[leaf // LEAVES]).update(leaf % LEAVES, 0, delta)
            self.dirty[leaf // LEAVES] = True
        return put_item(self.pending, DELTA, leaf, delta)

    cdef int add_to_piece(self, bytes object_key, uint64_t delta, bint appears, bint vanishes) except -1:
        """Do as `Pieces.add`, and log that if the leaf has pieces."""
        if (<Pieces>self.pieces).add(object_key, delta, appears, vanishes):
            put_item(self.pending, PIECE, <uint32_t>PyBytes_GET_SIZE(object_key), delta)
            put_raw(self.pending, PyBytes_AS_STRING(object_key), PyBytes_GET_SIZE(object_key))
            self.has_keys = True
        return 0

    cdef int add_due(self, bytes object_key, uint64_t time) except -1:
        """Have the index return a key at the timestamp *time*."""
        put_item(self.pending, DUE, <uint32_t>PyBytes_GET_SIZE(object_key), time)
        return put_raw(self.pending, PyBytes_AS_STRING(object_key), PyBytes_GET_SIZE(object_key))

    cdef int invalidate(self, Py_ssize_t partition) except -1:
        """Invalidate the checkpoint of a partition with the next change of the store. Too early does no harm."""
        self.dirty[partition] = True
        (<Pieces>self.pieces).clear(partition)
        return put_item(self.voids, VOID, <uint32_t>partition, 0)

    cdef int replace_tree(self, Py_ssize_t partition, MerkleTree tree) except -1:
        """Drop the tree of a partition, with its checkpoint and its pending deltas, for *tree* or None."""
        cdef Item item
        cdef const uint8_t *at = self.pending.data
        while at < self.pending.data + self.pending.size:
            at = read_item(at, &item)
            if item.kind == DELTA and item.subject // LEAVES == partition:
                store_be(<uint8_t *>at - 8, 0, 8)
        self.trees[partition] = tree
        return self.invalidate(partition)

    cdef int write(self, object batch, Py_ssize_t mark) except -1:
        """Write *batch* with an entry. If the store refuses it, take back the items from *mark* on, and raise."""
        if self.pending.size == 0:
            self.add_delta(0, 0)
        try:
            self.disk.write(batch)
        except BaseException:
            self.rollback(mark)
            raise
        return 0

    cdef int rollback(self, Py_ssize_t mark) except -1:
        cdef Item item
        cdef const uint8_t *at = self.pending.data + mark
        while at < self.pending.data + self.pending.size:
            at = read_item(at, &item)
            if item.kind == DELTA and item.value:
                (<MerkleTree>self.trees[item.subject // LEAVES]).update(item.subject % LEAVES, item.value, 0)
                self.rollbacks += 1
            elif item.kind == PIECE:
                (<Pieces>self.pieces).add(_key_of(&item), -item.value, True, True)
        self.pending.size = min(mark, self.pending.size)
        return 0

    # ---- what the store calls

    def entry(self):
        """Return key and sealed value of the entry for the next change of the store; None if there is none."""
        cdef Py_ssize_t size = self.voids.size + self.pending.size
        cdef bytes key, sealed
        cdef uint8_t *to
        if size == 0:
            return None
        key = _entry_key(self.last + 1)
        sealed = PyBytes_FromStringAndSize(NULL, SEAL_BYTES + size)
        to = <uint8_t *>PyBytes_AS_STRING(sealed)
        if self.voids.size:
            memcpy(to + SEAL_BYTES, self.voids.data, self.voids.size)
        if self.pending.size:
            memcpy(to + SEAL_BYTES + self.voids.size, self.pending.data, self.pending.size)
        store_be(to, checksum(key, to + SEAL_BYTES, size), SEAL_BYTES)
        return key, sealed

    def accepted(self):
        """The store has accepted the last `entry`."""
        self._collect(self.pending.data, self.pending.data + self.pending.size)
        self.size += ENTRY_OVERHEAD + self.voids.size + self.pending.size
        self.last += 1
        self.voids.size = self.pending.size = 0

    def refused(self):
        """The store has dropped its staged writes."""
        self.rollback(0)

    cdef int _collect(self, const uint8_t *at, const uint8_t *end) except -1:
        """Copy the DUE items of an entry to `unindexed`."""
        cdef Item item
        while at < end:
            at = read_item(at, &item)
            if item.kind == DUE:
                put_raw(self.unindexed, item.key - ITEM_SIZE, ITEM_SIZE + item.subject)
                self.earliest = min(self.earliest, item.value)
                self.has_keys = True
        return 0

    # ---- checkpoints

    cdef Py_ssize_t put_checkpoint(self, object batch, Py_ssize_t partition, bint complete) except -1:
        """Add to *batch* a partition's checkpoint, or its deletion unless the tree is *complete*. Call `write` next.

        Returns the size of the checkpoint.
        """
        key = b"c" + (<object>partition).to_bytes(4, "big")
        if not complete:
            batch.delete(_MERKLE, key)
            return 0
        # Both include the pending deltas, which go with this batch.
        tree = self.trees[partition].dump() + (<Pieces>self.pieces).dump(partition)
        batch.put(_MERKLE, key, _entry_key(self.last + 1)[1:] + (b"" if tree == _EMPTY_TREE else tree))
        return len(tree)

    cdef int put_header(self, object batch, uint64_t first, uint64_t indexed) except -1:
        batch.put(_MERKLE, _HEADER, b"".join([n.to_bytes(8, "big") for n in (self.disk.boot, first, indexed)]))
        return 0

    def trim(self, uint64_t last):
        """Delete the entries up to *last*, which durable checkpoints include. Those that the index lacks stay."""
        if last > self.last:                # recovery would skip the entries that get these numbers
            raise InvariantViolation(f"the journal ends at entry {self.last}, but is trimmed up to {last}")
        if self.unindexed.size:
            last = min(last, self.indexed)
        if last < self.first:
            return
        batch = Batch()
        batch.delete_range(_MERKLE, _entry_key(self.first), _entry_key(last + 1))
        self.put_header(batch, last + 1, self.indexed)
        self.write(batch, self.pending.size)
        self.first = last + 1

    # ---- recovery

    cdef int recover(self, object reset) except -1:
        """Fill `recovered` and `unindexed`, and begin to log. If nothing can be trusted, write the batch *reset*."""
        try:
            self.was_reset = not self._replay()
        except CorruptRecordError:
            self.was_reset = True
        batch = Batch()
        if self.was_reset:
            self.recovered.clear()
            for partition in range(len(self.trees)):
                (<Pieces>self.pieces).clear(partition)
            self.first, self.last, self.indexed = 1, 0, 0
            self.size = self.unindexed.size = 0
            self.earliest = UINT64_MAX
            batch = reset
            batch.delete_range(_MERKLE, b"", b"\xff" * 5)
        self.put_header(batch, self.first, self.indexed)
        self.disk.write(batch)
        self.disk.journal = self
        return 0

    cdef bint _replay(self) except -1:
        """Load the checkpoints and apply the entries; return whether the journal is current and has no gap."""
        cdef dict saved = {}        # partition -> the last entry that its checkpoint includes
        cdef bytes key, header = self.disk.read(_MERKLE, _HEADER)
        if header is None or len(header) != 24:
            return False
        if _number_at(header, 0) + 1 != self.disk.boot:
            return False
        self.first, self.indexed = _number_at(header, 8), _number_at(header, 16)
        self.last = self.first - 1
        for page in walk(self.disk, _MERKLE, b"c", b"d", limit=PAGE):
            for key, value in page:
                if not isinstance(value, CorruptRecordError):
                    partition = int.from_bytes(key[1:], "big")
                    saved[partition] = _number_at(value, 0)
                    self.recovered[partition] = MerkleTree(LEAVES)
                    self.recovered[partition].load(value[8:8 + 8 * LEAVES] or _EMPTY_TREE)
                    (<Pieces>self.pieces).load(partition, value[8 + 8 * LEAVES:])
        newest = max(self.indexed, max(saved.values(), default=0))
        for page in walk(self.disk, _MERKLE, _entry_key(self.first), b"k", limit=PAGE):
            for key, value in page:
                if isinstance(value, CorruptRecordError):
                    return False
                if _number_at(key, 1) != self.last + 1:
                    return False
                self.last = _number_at(key, 1)
                self._apply(self.last, value, saved)
        return newest <= self.last

    cdef int _apply(self, uint64_t number, bytes entry, dict saved) except -1:
        cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(entry)
        cdef const uint8_t *end = at + PyBytes_GET_SIZE(entry)
        cdef Item item
        cdef Pieces pieces = self.pieces
        cdef Py_ssize_t leaf, partition
        cdef bint is_indexed = number <= self.indexed
        self.size += ENTRY_OVERHEAD + PyBytes_GET_SIZE(entry)
        if not is_indexed:
            self._collect(at, end)
        while at < end:
            at = read_item(at, &item)
            self.has_keys |= item.kind == DUE or item.kind == PIECE
            if item.kind == DUE:
                continue
            leaf = pieces.number_of(_key_of(&item)) if item.kind == PIECE else item.subject
            partition = item.subject if item.kind == VOID else leaf // LEAVES
            if number <= <uint64_t>saved.get(partition, number):
                continue
            self.dirty[partition] = True
            if item.kind == VOID:
                del saved[partition], self.recovered[partition]
                pieces.clear(partition)
            elif item.kind == PIECE:
                pieces.create(leaf)
                pieces.add(_key_of(&item), item.value, True, True)
            else:
                (<MerkleTree>self.recovered[partition]).update(leaf % LEAVES, 0, item.value)
        return 0
