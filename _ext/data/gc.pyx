"""Garbage collection on one node: deletes expired records, and the tombstones that all members have agreed to drop.

May not: decide that a tombstone can go. That takes an agreed round (`dynafast.core.repair.tombstones`).
"""

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family, partition_range

cimport cython
from cpython.bytes cimport PyBytes_GET_SIZE
from cpython.mem cimport PyMem_Calloc, PyMem_Free
from libc.stdint cimport UINT64_MAX

from dynafast._ext.data.hints cimport node_id
from dynafast._ext.data.record cimport SOON_MS, Local, gone_at, load_stored, stored_last
from dynafast._ext.data.records cimport COST_SIZE, NONE

cdef enum:
    REAPED_MAX = 16384              # remembered records of those that agreed rounds took away

HOLDS_NOTHING, HOLDS_SAME, HOLDS_OTHER, HOLDS_HINT = 0, 1, 2, 3

cdef object _OBJECTS = Family.OBJECTS


@cython.final
cdef class GarbageCollector:
    """Deletes records, and keeps hints and trees consistent with that.

    Attributes:
        over: the hybrid time up to which expired records are deleted.
        reaped: object key -> (digest, actors) of what agreed rounds took away last. *actors* are those whose context
            entries went; None: the whole record went.
    """

    def __init__(self, Records records not None, Hints hints not None, Trees trees not None):
        self.records = records
        self.hints = hints
        self.trees = trees
        self.disk = records.disk
        self.reaped = {}
        self.due = <uint64_t *>PyMem_Calloc(records.partitions, sizeof(uint64_t))
        if self.due == NULL:
            raise MemoryError

    def __dealloc__(self):
        PyMem_Free(self.due)

    # ---- expiry

    cpdef int look_again(self, Py_ssize_t partition, uint64_t time) noexcept:
        """Let a partition be due at the hybrid time *time* at the latest."""
        if time < self.due[partition]:
            self.due[partition] = time
        return 0

    def due_partition(self, Py_ssize_t first, uint64_t now):
        """Return the first partition from *first* on, and then from 0 on, where something may go by *now*; else -1."""
        cdef Py_ssize_t i
        for i in range(first, self.records.partitions):
            if self.due[i] <= now:
                return i
        for i in range(first):
            if self.due[i] <= now:
                return i
        return -1

    def sweep(self, Py_ssize_t partition, bytes after not None, int limit, uint64_t now):
        """Delete the records that have ended by the hybrid time *now*, and find what a round may collect.

        Reads up to *limit* records of a partition above the key *after*; b"": from the first one.

        Returns ``(last key, cost, records deleted, found)``. The key is b"" if there are no more records. The cost is
        the number of records read, or more if they are large. *found* lists ``(object key, Record)`` for each record
        without a value by now, or with too long a context.
        """
        cdef Record record
        cdef Local local
        cdef uint64_t last, due
        cdef Py_ssize_t size = 0
        cdef int i
        cdef list over = [], found = []
        self.over = max(self.over, now)
        if not after:
            self.due[partition] = UINT64_MAX
        start, end = partition_range(partition, self.records.partitions)
        page = self.records.stored(partition, after + b"\0" if after else start, end, limit)
        for key, value in page:
            try:
                if isinstance(value, CorruptRecordError):
                    raise value
                size += PyBytes_GET_SIZE(value)
                last = gone_at(stored_last(value))
                if now < last < now + (<uint64_t>SOON_MS << 16):
                    self.look_again(partition, last)
                    continue
                record = load_stored(value, &local)
            except CorruptRecordError:
                self.records.damage(key)
                continue
            due = record.due()
            if "end-of-newest" in self.records.broken_rules:
                last = due = gone_at(record.end())
            if last <= now:
                over.append((key, record, [node_id(local.hints[i]) for i in range(local.hint_count)]))
            elif due <= now:
                found.append((key, record))
            else:
                self.look_again(partition, due)
        if over:
            self._delete_expired(over)
        return (page[len(page) - 1][0] if page else b""), len(page) + size // COST_SIZE, len(over), found

    cdef int _delete_expired(self, list expired) except -1:
        """Delete records with their hints, since their targets need them no more either.

        *expired* lists ``(object key, Record, ids of the nodes that it is kept for)``.
        """
        cdef Record record, nothing = Record.__new__(Record)
        cdef list hints = []
        batch = Batch()
        for key, record, targets in expired:
            batch.delete(_OBJECTS, key)
            hints += self.hints.put_removal(batch, key, targets)
        self.disk.write(batch)
        for key, record, _ in expired:
            self.records.hot.forget(key)
            self.trees.update(self.records.partition_of(key), key, record, nothing)
        return self.hints.removed(hints)

    # ---- rounds

    def compare(self, bytes object_key not None, uint64_t digest):
        """Compare what is stored under a key with the record that has *digest*; return one of the HOLDS_ numbers.

        A record that does not count is deleted, and HOLDS_NOTHING returned. (What is left of a partition that this node
        has given away still counts until the task `Drop` has cleared it.)
        """
        cdef Local local
        cdef Record held
        cdef Py_ssize_t partition = self.records.partition_of(object_key)
        if partition in self.records.broken:
            return HOLDS_OTHER
        try:
            data = self.disk.get(object_key)
            if data is None:
                return HOLDS_NOTHING
            held = load_stored(data, &local)
        except CorruptRecordError:
            self.records.damage(object_key)
            return HOLDS_OTHER
        if local.hint_count:
            return HOLDS_HINT
        if self.records.mode_at(partition) == NONE:
            self._delete(object_key)
            return HOLDS_NOTHING
        return HOLDS_SAME if held.hash() == digest else HOLDS_OTHER

    def reap(self, bytes object_key not None, uint64_t digest, actors=None):
        """Delete a record, or only its context entries of *actors*, if it still has *digest* and has no hint.

        Returns whether it was so. Call this only after an agreed round allowed it: it takes away what merges keep.

        Raises:
            ValueError: the record has a version of one of the actors; nothing was written.
        """
        cdef Local local
        cdef Record held = self.records.load(object_key, &local)
        cdef Record record
        if held.entry_count == 0 or local.hint_count or held.hash() != digest:
            return False
        if actors is None:
            record = Record.__new__(Record)
            self._delete(object_key)
        else:
            record = held.without(actors)
            self.disk.put(object_key, record.stored(&local))
            self.records.hot.forget(object_key)
        self.trees.update(self.records.partition_of(object_key), object_key, held, record)
        self.reaped.pop(object_key, None)
        if len(self.reaped) >= REAPED_MAX:
            self.reaped.pop(next(iter(self.reaped)))
        self.reaped[object_key] = (digest, actors)
        return True

    cdef int _delete(self, bytes object_key) except -1:
        batch = Batch()
        batch.delete(_OBJECTS, object_key)
        self.disk.write(batch)
        return self.records.hot.forget(object_key)
