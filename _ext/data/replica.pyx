"""What a node keeps: its records, and the hints, Merkle trees and garbage collector that belong to them.

`Replica` adds writes and partition modes to the reads of `Records`. Each write also updates `Hints`, `Trees` and the
`GarbageCollector`, and takes the `Journal`'s entry about that along.

May not: decide on modes, hints or what is sent to other nodes, or wait for a sync: its callers do.
"""

from dynafast._ext.codec import dumps, loads
from dynafast.errors import CorruptRecordError, InvariantViolation
from dynafast.storage.interface import Batch, Family, partition_range, walk

from libc.string cimport memset

from dynafast._ext.checksum cimport SEAL_BYTES
from dynafast._ext.codec cimport load_be
from dynafast._ext.data.atomic cimport accepted, is_atomic, promised
from dynafast._ext.data.cache cimport HotRecords
from dynafast._ext.data.hints cimport find_hint
from dynafast._ext.data.record cimport HINTS_MAX, Version, covers_context, rank_of, stored_bytes, write_name
from dynafast._ext.invariants cimport violated

cdef enum:
    HINT_SIZE_STEP = 64             # the precision with which hints count the bytes of values

DEFAULT_HINT_BYTES_MAX = 1 << 30
DEFAULT_CACHE_BYTES = 64 << 20
DEFAULT_PIECE_KEYS = 256

MODE_NONE, MODE_PULLED, MODE_SEATED, MODE_GIVEN = NONE, PULLED, SEATED, GIVEN

_MODE = b"mode/"
_MODE_END = b"mode0"                # the first key behind all that begin with _MODE
_EPOCH = b"round"

cdef object _OBJECTS = Family.OBJECTS
cdef object _META = Family.META


cdef inline int _check_successor(Record held, Record record, bint atomic) except -1:
    """Stop the node unless *record* knows all that *held* does. Only garbage collection may forget anything."""
    if atomic:
        if promised(record) < promised(held) or accepted(record) < accepted(held):
            violated("a write would take back a promise or a vote")
    elif not covers_context(record, held):
        violated("a write would replace a record that it has not seen")
    return 0


cdef inline bint _lowers_rank(Record held, Record record) noexcept:
    """Whether *record* lacks the highest rank or floor of *held*, so that a later write could rank below it.

    That cannot stop the node: a store may hold such a record from a restore by release 0.3.0, and send it on.
    """
    cdef uint64_t top = 0, floor = 0
    cdef const Version *dot
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if not dot.ranked_once and (dot.rank or dot.floor):     # format 4 ranks a write only above the floor
            return False
        top, floor = max(top, rank_of(dot)), max(floor, dot.floor)
    for i in range(held.dot_count):
        dot = &held.dots[i]
        if dot.ranked_once and (dot.rank > top or dot.floor > floor) and not _may_go_unseen(dot, record):
            return True
    return False


cdef bint _may_go_unseen(const Version *version, Record record) noexcept:
    """Whether a writer can have replaced a version without reading it, and so without knowing its rank.

    A retry goes with the first copy of its write. A version of an APPLY, whose write id begins with its actor, goes
    with any later request of the same writer. In both cases a quorum would have shown an acknowledged version.
    """
    if version.actor == write_name(version.id):
        return True
    return version.actor == load_be(version.id, 8) and record.counter_of(version.actor) > version.counter


cdef inline bint _is_resized(Record held, Record record) noexcept:
    """Whether a record's hints must be counted again. That costs a batch of its own, so small changes may not do it."""
    return held.value_bytes() // HINT_SIZE_STEP != record.value_bytes() // HINT_SIZE_STEP


cdef class Replica(Records):
    """All records, hints and trees of one node.

    Args:
        store: a `dynafast.storage.interface.Store`.
        partitions: Q, the number of partitions of the cluster.
        hint_bytes_max: most bytes of records that are kept for one other node; further hints are refused.
        cache_bytes, digest_bytes, secret: see `HotRecords`.
        piece_keys: see `Pieces`.

    Attributes:
        epoch: the GC epoch, which is that of the last GC that this node took part in. Frames that carry versions
            carry it too.
        lowered: how often a write has lowered the highest rank or floor of its key. No writer of this release may.
        unsynced: the atomic keys whose record a sync does not cover yet. Nobody may be told what is in it.

    Every method that reads or writes the store can raise StoreError, and CorruptRecordError for what cannot be read.
    """

    def __init__(
        self, store, *, int partitions, uint64_t hint_bytes_max=DEFAULT_HINT_BYTES_MAX,
        Py_ssize_t cache_bytes=DEFAULT_CACHE_BYTES, Py_ssize_t digest_bytes=0, uint64_t secret=0,
        int piece_keys=DEFAULT_PIECE_KEYS,
    ):
        Records.__init__(self, store, partitions, HotRecords(cache_bytes, digest_bytes, secret))
        self.journal = Journal(store, partitions, piece_keys)
        self.hints = Hints(self, self.journal, hint_bytes_max)
        self.trees = Trees(self, self.journal)
        self.gc = GarbageCollector(self, self.hints, self.trees)
        self.own = bytearray(partitions)
        self.given = bytearray(partitions)
        self.unsynced = {}
        number = store.read(_META, _EPOCH)
        self.epoch = self.epoch_written = 0 if number is None else int.from_bytes(number, "big")
        for page in walk(store, _META, _MODE, _MODE_END, limit=1000):
            for key, value in page:
                if isinstance(value, CorruptRecordError):
                    raise value
                self.given[loads(key[len(_MODE):])] = loads(value)[0]

    def start(self, seats not None):
        """Set the seats, and recover the Merkle trees and the expiry index.

        Args:
            seats: per partition the seats that this node serves, as bits.
        """
        cdef Py_ssize_t partition
        for partition in range(self.partitions):
            self.own[partition] = seats[partition] != 0
            self._settle_mode(partition)
        self.journal.recover(self.gc.index.clearance())
        self.trees.start()
        self.started = True

    # ---- writes

    cdef int keep(
        self, bytes object_key, Record held, Record record, Local *local, uint64_t target, bint stage
    ) except -1:
        """Write *record* in the place of *held*, with *local* as its private part.

        Args:
            target: id of a node for which the record is kept from now on, as a number; 0: no hint is added.
            stage: whether the write may wait for the next `commit` of the store.

        Returns 1 if the write waits for that, else 0. If the store refuses the `commit`, call `undo`.

        Raises:
            HintsFullError: the record has too many hints, or those for *target* too many bytes; nothing was written.
        """
        cdef Py_ssize_t mark = self.journal.pending.size
        cdef bytes data = None
        cdef uint64_t new_target = target if target != 0 and find_hint(local, target) < 0 else 0
        cdef bint hinted = new_target != 0 or (local.hint_count > 0 and _is_resized(held, record))
        cdef bint atomic = is_atomic(object_key)
        cdef int i
        _check_successor(held, record, atomic)
        self.lowered += _lowers_rank(held, record)
        for i in range(held.dot_count if held is not record else 0):
            self.outdated += held.dots[i].expiry != 0
        try:
            self.log(object_key, held, record)
            if hinted:
                self.hints.add(object_key, record, local, new_target)
            elif stage:
                data = self.sealed(object_key, record, local)
                self.staged.put(object_key, data)
            else:
                data = stored_bytes(record, local)
                self.disk.put(object_key, data)
        except BaseException:
            self.journal.rollback(mark)
            raise
        if self.corrupt_keys:
            self.corrupt_keys.discard(object_key)
        if atomic:
            self.unsynced[object_key] = self.staged.sequence + (stage and not hinted)
        if hinted:
            return False
        self.remember(object_key, record, local, data, SEAL_BYTES if stage else 0)
        return stage

    cdef int stage_new(self, bytes object_key, Record record) except -1:
        """Stage a streamed record under a key that the store does not have. If it refuses the `commit`, call `undo`.

        Unlike `keep`, this leaves the cache to what clients read.
        """
        cdef Local local
        local.actor = local.boot = local.counter = local.hint_count = 0
        sealed = self.sealed(object_key, record, &local)
        self.log(object_key, self.nothing, record)
        self.staged.put(object_key, sealed)
        if self.corrupt_keys:
            self.corrupt_keys.discard(object_key)
        if is_atomic(object_key):
            self.unsynced[object_key] = self.staged.sequence + 1
        return self.hot.forget(object_key)  # a read in flight may have found nothing

    cdef int undo(self, bytes object_key) except -1:
        """Forget a staged write that the store refused. The store has told the journal, which restores the tree."""
        return self.hot.forget(object_key)

    cdef int log(self, bytes object_key, Record held, Record record) except -1:
        """Update tree and index, since *record* is about to replace *held*. An empty record stands for no record.

        The journal's items go with the next change of the store, which must be that write; see `Journal`.
        """
        self.gc.track(object_key, held, record)
        return self.trees.update(self.partition_of(object_key), object_key, held, record)

    def synced(self, uint64_t sequence):
        """Note that everything up to *sequence* is durable."""
        self.unsynced = {key: number for key, number in self.unsynced.items() if <uint64_t>number > sequence}

    def merge(self, bytes object_key not None, Record record not None, bytes hint_for=None):
        """Merge *record* into the record of the key, and return the result. Keep it for *hint_for* too, if given.

        Raises:
            HintsFullError: as `keep`; nothing was written.
        """
        cdef Local local
        cdef Record held = self.load(object_key, &local)
        cdef Record merged = record if held.entry_count == 0 else held.merged(record)
        cdef uint64_t target = 0 if hint_for is None else int.from_bytes(hint_for, "big")
        if held.entry_count and held.relation(record) & 1 and (target == 0 or find_hint(&local, target) >= 0):
            return held
        self.keep(object_key, held, merged, &local, target, False)
        return merged

    def add_hint(self, bytes object_key not None, bytes target not None):
        """Keep the record of a key for *target* too; return whether there is a record. Raises HintsFullError."""
        cdef Local local
        cdef Record held = self.load(object_key, &local)
        if held.entry_count == 0:
            return False
        if find_hint(&local, int.from_bytes(target, "big")) < 0:
            self.keep(object_key, held, held, &local, int.from_bytes(target, "big"), False)
        return True

    cdef bint was_reaped(self, bytes object_key, Record record) except -1:
        """Whether GC has taken away exactly this record: then its sender has not heard of that collection yet."""
        if not self.gc.reaped:
            return False
        known = self.gc.reaped.get(object_key)
        return known is not None and known[0] == record.hash()

    # ---- modes

    def put_mode(self, batch, Py_ssize_t partition, int mode, bytes cursor=b""):
        """Add to *batch* the mode that a partition has while this node serves no seat of it.

        Call `take_modes` once *batch* is written.

        Args:
            cursor: the object key up to which the partition has been pulled.
        """
        key = _MODE + dumps(partition)
        if mode == NONE:
            batch.delete(_META, key)
        else:
            batch.put(_META, key, dumps([mode, cursor]))

    def cursor(self, Py_ssize_t partition):
        """Return the object key up to which a partition has been pulled; b"" at the beginning."""
        value = self.disk.read(_META, _MODE + dumps(partition))
        return b"" if value is None else loads(value)[1]

    def take_modes(self, modes, seats=None):
        """Apply what `put_mode` has written, ``{partition: mode}``, and new *seats*, ``{partition: seats as bits}``."""
        cdef Py_ssize_t partition
        cdef bint is_seated
        for partition, mode in modes.items():
            self.given[partition] = mode
        changed = set(modes)
        for partition, bits in (seats or {}).items():
            is_seated = bits != 0
            if self.own[partition] != is_seated:
                self.own[partition] = is_seated
                changed.add(partition)
        for partition in sorted(changed):
            self._settle_mode(partition)

    def _settle_mode(self, Py_ssize_t partition):
        self.modes[partition] = SEATED if self.own[partition] else self.given[partition]
        if self.modes[partition] == NONE:
            self._forget_digests(partition)
        if self.started:
            self.trees.follow_mode(partition)

    def _forget_digests(self, partition):
        """Drop the digests of a partition whose records go."""
        span = 2**64 // <object>self.partitions
        self.hot.digests.forget_positions(partition * span, (partition + 1) * span - 1)

    # ---- corrupt records

    def restore(self, bytes object_key not None, Record record not None):
        """Replace a record that cannot be read by *record*. Its hints stay, and its leaf is summed up anew."""
        cdef Local local
        cdef Py_ssize_t partition = self.partition_of(object_key)
        memset(&local, 0, sizeof(Local))
        for id in self.hints.pointers(object_key)[:HINTS_MAX]:
            local.hints[local.hint_count] = int.from_bytes(id, "big")
            local.hint_count += 1
        if local.hint_count == 0 and self.mode_at(partition) == NONE:
            raise InvariantViolation("restoring a record that is neither a replica nor a hint")
        mark = self.trees.exclude(partition, object_key)
        self.log(object_key, Record.__new__(Record), record)
        self.journal.write(Batch([(_OBJECTS, object_key, stored_bytes(record, &local))]), mark)
        if is_atomic(object_key):
            self.unsynced[object_key] = self.disk.sequence
        self.hot.forget(object_key)
        self.corrupt_keys.discard(object_key)

    def forget(self, bytes object_key not None):
        """Delete a record that cannot be read, with its hints. Only for a key of which no other node has anything."""
        batch = Batch()
        batch.delete(_OBJECTS, object_key)
        hints = self.hints.put_removal(batch, object_key, sorted(self.hints.pending))
        self.journal.write(batch, self.trees.exclude(self.partition_of(object_key), object_key))
        self.hot.forget(object_key)
        self.hints.removed(hints)
        self.corrupt_keys.discard(object_key)

    # ---- pulls and drops

    def put_clearance(self, batch, Py_ssize_t partition):
        """Add to *batch* the deletion of a partition's records, except those with hints. Return the number of these.

        Write *batch* in the same turn: it contains the records with hints as they are now.
        """
        self.check_partition(partition)
        self.clear_counts[partition] += 1         # cached records of the partition are out of date
        self._forget_digests(partition)
        self.journal.invalidate(partition)
        start, end = partition_range(partition, self.partitions)
        try:
            empty = not self.disk.scan(_OBJECTS, start, end, limit=1)
        except CorruptRecordError:
            empty = False
        if empty:
            return 0                        # a common case, and a needless range deletion would slow down later scans
        spared = []
        for key in sorted(self.hints.keys_between(start, end)):
            try:
                spared.append((key, self.disk.get(key)))
            except CorruptRecordError:      # perhaps the only copy: it stays as it is, to be repaired
                batch.delete_range(_OBJECTS, start, key)
                start = key + b"\0"
        batch.delete_range(_OBJECTS, start, end)
        for key, value in spared:
            if value is not None:
                batch.put(_OBJECTS, key, value)
        return len(spared)

    def cleared(self, Py_ssize_t partition):
        """Finish a clearance once it is written: unreadable records without hints are gone; the tree is built anew."""
        self.check_partition(partition)
        self.corrupt_keys = {
            key for key in self.corrupt_keys if self.partition_of(key) != partition or self.hints.pointers(key)
        }
        self.corrupt_partitions.discard(partition)
        self.trees.rebuild(partition)

    # ---- the GC epoch

    def write_epoch(self, uint64_t number):
        """Write *number* as the GC epoch to the store; call `take_epoch` once it is on disk."""
        if number > self.epoch_written:
            batch = Batch(frees_space=True)     # or one full disk would stop all GC
            batch.put(_META, _EPOCH, (<object>number).to_bytes(8, "big"))
            self.disk.write(batch)
            self.epoch_written = number

    def take_epoch(self, uint64_t number):
        """Use *number*, which `write_epoch` wrote, from now on: frames with an earlier GC epoch are refused."""
        if number > self.epoch_written:     # after a restart this node would accept frames that it has refused
            raise InvariantViolation(f"GC epoch {number} is used before it is written")
        if number > self.epoch:
            self.epoch = number

    def raise_epoch(self, uint64_t number):
        """Write and use *number* as the GC epoch at once; it is durable after the next sync."""
        self.write_epoch(number)
        self.take_epoch(number)
