"""Hints: the records that a node keeps for other nodes until those have merged them.

A hint is a pointer ``target + object key`` in a column family of its own, together with the target's id in the private
part of the record. Both are written in one batch, so neither is ever there without the other.

A hint ends in one of three ways: its target has merged the record (`Hints.end`), other nodes take the target's place
(`Hints.redirect`), or the record itself is deleted because it is corrupt (`Hints.put_removal`).

May not: decide which hints are needed, or send anything.
"""

from dynafast.errors import CorruptRecordError, HintsFullError
from dynafast.storage.interface import Batch, Family, walk

cimport cython

from dynafast._ext.data.record cimport HINTS_MAX, stored_bytes
from dynafast._ext.data.records cimport CHUNK, NONE

cdef object _OBJECTS = Family.OBJECTS
cdef object _HINTS = Family.HINTS


cdef object _counted_size(object disk, bytes pointer):
    """Return the bytes that a hint counts with; None if it has no pointer."""
    try:
        size = disk.read(_HINTS, pointer)
    except CorruptRecordError:
        return 0
    return None if size is None else int.from_bytes(size, "big")


@cython.final
cdef class Hints:
    """All hints of one node.

    Attributes:
        pending: target -> [number of hints, bytes of their records].
        bytes_max: most bytes of records that are kept for one target; further hints are refused.
    """

    def __init__(self, Records records not None, Journal journal not None, uint64_t bytes_max):
        self.records = records
        self.journal = journal
        self.disk = records.disk
        self.bytes_max = bytes_max
        self.pending = {}
        for page in walk(self.disk, _HINTS, b"", None, limit=1000):
            for key, value in page:
                self.count(key[:8], 0 if isinstance(value, CorruptRecordError) else int.from_bytes(value, "big"))

    cdef int add(self, bytes object_key, Record record, Local *local, uint64_t target) except -1:
        """Write *record* with a new hint for *target*, unless that is 0. All its hints then count with its new size.

        Raises:
            HintsFullError: the record has too many hints, or those for *target* too many bytes. Nothing was written.
        """
        cdef Local after = local[0]
        cdef bytes data, id = node_id(target)
        cdef uint64_t size = self.pending[id][1] if id in self.pending else 0
        cdef list before, targets = [node_id(local.hints[i]) for i in range(local.hint_count)]
        before = [(other, _counted_size(self.disk, other + object_key)) for other in targets]
        if target:
            if after.hint_count == HINTS_MAX:
                raise HintsFullError(f"the record already has hints for {HINTS_MAX} nodes")
            after.hints[after.hint_count] = target
            after.hint_count += 1
            targets.append(id)
        data = stored_bytes(record, &after)
        if target and size + <uint64_t>len(data) > self.bytes_max:
            raise HintsFullError(f"{size} bytes of hints are stored for node {id.hex()}: no more until it is back")
        batch = Batch([(_OBJECTS, object_key, data)])
        for id in targets:
            batch.put(_HINTS, id + object_key, len(data).to_bytes(4, "big"))
        self.disk.write(batch)
        local[0] = after
        self.records.hot.forget(object_key)
        self.removed([(other, counted) for other, counted in before if counted is not None])
        for id in targets:
            self.count(id, len(data))
        return 0

    def keys(self, bytes target not None, bytes after not None, int limit):
        """Return the object keys of up to *limit* hints for *target*, in order, above the key *after* (b"": all)."""
        start = target + after + b"\0" if after else target
        end = (int.from_bytes(target, "big") + 1).to_bytes(9, "big")[1:]
        page = self.disk.scan(_HINTS, start, end if end > target else None, limit=limit)
        return [key[len(target):] for key, _ in page]

    def targets(self, bytes object_key not None):
        """Return the ids of the nodes that a record is kept for."""
        cdef Local local
        cdef int i
        self.records.load(object_key, &local)
        return [node_id(local.hints[i]) for i in range(local.hint_count)]

    def end(self, bytes target not None, bytes object_key not None, uint64_t digest):
        """End a hint if the record still has *digest*, the state that *target* has merged; return whether it was so.

        One batch deletes the pointer, and the record too if it is kept for nothing else.
        """
        cdef Local local
        cdef Record held = self.records.load(object_key, &local)
        if held.entry_count and held.hash() != digest:
            return False
        self.replace(target, object_key, held, &local, ())
        return True

    def redirect(self, bytes object_key not None, bytes target not None, others):
        """End the hint for *target*, and keep the record for each of *others* instead, in one batch."""
        cdef Local local
        cdef Record held = self.records.load(object_key, &local)
        self.replace(target, object_key, held, &local, others)

    cdef int replace(self, bytes target, bytes object_key, Record held, Local *local, object others) except -1:
        cdef int at = find_hint(local, int.from_bytes(target, "big"))
        cdef int i
        cdef bint gone
        value = self.disk.read(_HINTS, target + object_key)
        batch = Batch()
        batch.delete(_HINTS, target + object_key)
        added = []
        if at >= 0:
            for i in range(at, local.hint_count - 1):
                local.hints[i] = local.hints[i + 1]
            local.hint_count -= 1
        if held.entry_count:
            for other in others:
                if find_hint(local, int.from_bytes(other, "big")) < 0 and local.hint_count < HINTS_MAX:
                    local.hints[local.hint_count] = int.from_bytes(other, "big")
                    local.hint_count += 1
                    added.append(other)
            gone = local.hint_count == 0 and self.records.mode_at(self.records.partition_of(object_key)) == NONE
            if gone:
                batch.delete(_OBJECTS, object_key)
                batch.frees_space = True
            elif at >= 0 or added:
                data = stored_bytes(held, local)
                batch.put(_OBJECTS, object_key, data)
                for other in added:
                    batch.put(_HINTS, other + object_key, len(data).to_bytes(4, "big"))
        self.journal.write(batch, self.journal.pending.size)
        self.records.hot.forget(object_key)
        if value is not None:
            self.removed([(target, int.from_bytes(value, "big"))])
        for other in added:
            self.count(other, len(data))

    cdef list put_removal(self, object batch, bytes object_key, object targets):
        """Add to *batch* the deletion of a record's hints for *targets*. Once it is written, call `removed`."""
        cdef list hints = []
        for id in targets:
            size = self.disk.read(_HINTS, id + object_key)
            if size is not None:
                batch.delete(_HINTS, id + object_key)
                hints.append((id, int.from_bytes(size, "big")))
        return hints

    cdef list put_size(self, object batch, bytes object_key, const Local *local, Py_ssize_t size):
        """Add to *batch* that the hints of a record count with a new *size*. Once it is written, call `resized`."""
        cdef list changes = []
        cdef int i
        for i in range(local.hint_count):
            id = node_id(local.hints[i])
            if (counted := _counted_size(self.disk, id + object_key)) is not None:
                batch.put(_HINTS, id + object_key, (<object>size).to_bytes(4, "big"))
                changes.append((id, size - counted))
        return changes

    cdef int resized(self, list changes) except -1:
        """Count the sizes that `put_size` has returned."""
        for target, change in changes:
            if target in self.pending:
                count, total = self.pending[target]
                self.pending[target] = [count, max(0, total + change)]
        return 0

    cdef int removed(self, list hints) except -1:
        """Stop counting the hints that `put_removal` has returned."""
        for target, size in hints:
            count, total = self.pending.get(target) or (0, 0)
            if count <= 1:
                self.pending.pop(target, None)
            else:
                self.pending[target] = [count - 1, max(0, total - size)]
        return 0

    cdef list pointers(self, bytes object_key):
        """Return the targets that have a pointer to a record. Unlike `targets`, this does not read the record."""
        return [id for id in sorted(self.pending) if self.disk.read(_HINTS, id + object_key) is not None]

    cdef set keys_between(self, bytes start, bytes end):
        """Return the object keys in a range that have a hint for any target."""
        cdef set keys = set()
        for id in sorted(self.pending):
            for page in walk(self.disk, _HINTS, id + start, id + end, limit=CHUNK):
                keys.update([key[len(id):] for key, _ in page])
        return keys

    cdef int count(self, bytes target, Py_ssize_t size) except -1:
        count, total = self.pending.get(target) or (0, 0)
        self.pending[target] = [count + 1, total + size]
        return 0
