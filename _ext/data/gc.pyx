"""Garbage collection on one node: drops expired values, and deletes the records that all members have agreed to drop.

May not: decide that a record can go. All members must agree to that (`dynafast.core.gc`).
"""

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family

cimport cython
from libc.stdint cimport UINT64_MAX

from dynafast._ext.clock cimport ms_to_time
from dynafast._ext.data.atomic cimport accepted, is_fenced_tombstone
from dynafast._ext.data.cache cimport Kept, unpacked
from dynafast._ext.data.reaping cimport HINT, NOTHING, OTHER, SAME, has_atomic_value, has_expired_values, look_up
from dynafast._ext.data.record cimport RETRY_MS, Local, gc_due, load_stored, stored_bytes, without_expired_values
from dynafast._ext.data.records cimport COST_SIZE, NONE

cdef enum:
    COST_MAX = 192                  # of one step, in records; a page of large values takes several steps
    REAPED_MAX = 16384              # remembered records of those that agreed rounds took away
    FUTURE_REVIEW_MS = 86_400_000   # how often the sweep looks at garbage whose rank lies in the future

STEP_COST = COST_MAX
HOLDS_NOTHING, HOLDS_SAME, HOLDS_OTHER, HOLDS_HINT = NOTHING, SAME, OTHER, HINT

cdef object _OBJECTS = Family.OBJECTS
cdef object _META = Family.META


cdef bytes _stored(Records records, bytes object_key, bint is_slow):
    """Return what the store has under a key. On a slow disk, take it from the cache, where a `Prefetch` has put it."""
    cdef Kept cached
    if is_slow and records.hot.find(object_key, records.clear_counts[records.partition_of(object_key)], &cached):
        if cached.size:
            return unpacked(&cached)
    return records.disk.get(object_key)


cdef bint _is_expiry_step(bytes object_key, Record held, Record record) except -1:
    """Whether a write is a promise for an atomic value, or takes that value away."""
    if not (held.dot_count and has_atomic_value(object_key, held)):
        return False
    return accepted(record) == accepted(held) or not has_atomic_value(object_key, record)


cdef inline bint _is_ranked_ahead(Record record, uint64_t now) noexcept:
    """Whether a record has no value left, but must stay for long, because a wrong clock has ranked it in the future."""
    return record.expiry() <= now and record.top_stamp() > now + ms_to_time(RETRY_MS)


cdef uint64_t _next_review(Record record, uint64_t now) noexcept:
    """Return when to look at such a record again. Each write of its key adds an item, and a review merges them."""
    cdef uint64_t period = ms_to_time(FUTURE_REVIEW_MS)
    return min(record.top_stamp(), now - now % period + period)


cdef uint64_t _next_look(bytes object_key, Record record, uint64_t filed, uint64_t now, object offer) except? 0:
    """Offer a record if it is due. Return when to look at it again: NEVER, a timestamp, or 0 for a candidate."""
    cdef uint64_t due = gc_due(record)
    if _is_ranked_ahead(record, now):
        return _next_review(record, now)
    return due if due > now else offer(object_key, record, filed)


@cython.final
cdef class GarbageCollector:
    """Drops values and deletes records, and keeps hints and trees consistent with that.

    Attributes:
        over: the timestamp up to which the sweep takes values for expired.
        reaped: object key -> (digest, actors) of what agreed rounds took away last. *actors* are those whose context
            entries went; None: the whole record went.
    """

    def __init__(self, Records records not None, Hints hints not None, Trees trees not None):
        self.records = records
        self.hints = hints
        self.trees = trees
        self.disk = records.disk
        self.reaped = {}
        self.journal = trees.journal
        self.index = ExpiryIndex(self.journal)

    # ---- expiry

    cdef int track(self, bytes object_key, Record held, Record record) except -1:
        """Index *record*, which is about to replace *held*, unless it is permanent.

        An item of *held* that comes early enough serves for both. So renewing a TTL does not grow the index. Nor does
        the agreement on an expiry, since the sweep keeps looking at an expired value until it is gone.
        """
        cdef uint64_t due = gc_due(record)
        if due == UINT64_MAX:
            return 0
        # The sweep drops the item of a fenced tombstone. It may have done so before a restart set `over` back.
        if self.over < gc_due(held) <= due and not is_fenced_tombstone(object_key, held):
            return 0
        if gc_due(held) <= self.over and _is_expiry_step(object_key, held, record):
            return 0
        return self.journal.add_due(object_key, due)

    def sweep(self, uint64_t now, offer not None, int budget=COST_MAX):
        """Look at the next few records that the index lists for the timestamp *now*; return whether there were any.

        Calls ``offer(object key, record, time of its item)`` for those that have no valid value by now, or too long a
        context. It returns when to offer the record again; 0: it becomes a candidate, which `review` offers with the
        time NEVER. No candidate keeps the expired values of an ordinary key: markers take their place, and the record
        is then offered once more. A step reads up to *budget* small records.
        """
        items = self._due_items(now, budget)
        if items is None:
            return False
        self._examine(None, items, now, offer, True, budget)
        return True

    def _due_items(self, uint64_t now, int limit):
        """Bring the index up to the timestamp *now*. Return its next due items, in key order, or None."""
        self.over = max(self.over, now)
        self.index.store(now, is_needless=self._is_needless)
        return self.index.due.take(now, limit)

    def _is_needless(self, bytes object_key, uint64_t time):
        """Whether the cache shows that a key does not need its item. A write that makes it need one adds that itself.

        The first change of an atomic key leaves such an item: a record with only a promise has the time 0. That never
        serves the next record too (`track`), so a value with a TTL has an item of its own. Only ask before the
        item is on a page, where it may stand for both.
        """
        cdef Local local
        cdef Record record = self.records.cached(object_key, self.records.partition_of(object_key), &local, borrow=True)
        if record is None or record.entry_count == 0:
            return False
        return gc_due(record) == UINT64_MAX or (time == 0 and gc_due(record) > 0)

    def review(self, bytes after not None, uint64_t now, offer not None, unlisted=None):
        """Offer the next few candidates again, as `sweep` does, and forget those that are gone.

        Begin with b"" for *after*, and continue with the result until that is None. ``unlisted(count)`` is told how
        many have ceased to be candidates.
        """
        self.over = max(self.over, now)
        page = self.index.next_candidates(after)
        if page is None:
            return None
        kept = self._examine(page[0], page[1], now, offer, False, COST_MAX)
        if unlisted is not None:
            unlisted(len(page[1]) - kept)
        return page[0]

    def keys_to_sweep(self, uint64_t now):
        """Return the object keys that the next `sweep` may read."""
        return [key for key, time in self._due_items(now, COST_MAX) or () if time <= now]

    def keys_to_review(self, bytes after not None):
        """Return the object keys that the next `review` may read."""
        page = self.index.next_candidates(after)
        return [] if page is None else [key for key, _ in page[1]]

    cdef int _examine(self, bytes page, list items, uint64_t now, object offer, bint timed, int budget) except -1:
        """Look at the records of some *timed* items, or of a *page* of candidates. Write the outcome in one batch.

        Returns how many items are candidates now, or were not looked at.
        """
        cdef Record record
        cdef Local local
        cdef uint64_t filed, time
        cdef Py_ssize_t cost = 0
        cdef list expired = [], later = [], candidates = [], left = [], hints = []
        batch = Batch(frees_space=True)
        self.records.hot.warm([key for key, filed in items if not timed or filed <= now])
        for key, filed in items:
            if timed and filed > now:
                later.append((key, filed))
                continue
            if cost >= budget:
                left.append((key, filed))
                continue
            cost += 1
            try:
                record = look_up(self.records, key, &local)
            except CorruptRecordError:      # whatever replaces it is indexed again
                continue
            if record is None:
                self.records.hot.forget(key)
                continue
            cost += record.value_bytes() // COST_SIZE
            if not timed:
                filed = UINT64_MAX
            time = _next_look(key, record, filed, now, offer)
            if has_expired_values(key, record, now) and (time == 0 or _is_ranked_ahead(record, now)):
                record = without_expired_values(record, now)
                data = stored_bytes(record, &local)
                batch.put(_OBJECTS, key, data)
                expired.append(key)
                if local.hint_count:
                    hints += self.hints.put_size(batch, key, &local, len(data))
                time = _next_look(key, record, filed, now, offer)
            if time == 0 and not (timed and self.index.is_candidate(key)):
                candidates.append((key, self.index.label(key, record, now)))
            if 0 < time < UINT64_MAX:
                later.append((key, time))
        if not timed and items and candidates == items and not expired:
            return len(items)
        if not timed:
            self.index.put_reviewed(batch, page, items, left + candidates)
        elif not left:
            for page in self.index.due.finished:
                batch.delete(_META, page)
        if timed and candidates:
            self.index.put_candidates(batch, candidates)
        self._write(batch, expired, later, hints)
        if timed:
            self.index.due.confirm(left)
        return len(left) + len(candidates)

    cdef int _write(self, object batch, list expired, list later, list hints) except -1:
        """Write what `_examine` has found: *batch* shrinks the keys *expired* and their *hints*; *later* are new items.

        A marker has the digest of its value, so the trees stay as they are.
        """
        cdef Py_ssize_t mark = self.journal.pending.size
        for key, time in later:
            self.journal.add_due(key, time)
        self.journal.write(batch, mark)
        for key in expired:
            self.records.hot.forget(key)
        self.records.expired += len(expired)
        self.records.outdated += len(expired)
        return self.hints.resized(hints)

    # ---- rounds

    def read(self, bytes object_key not None):
        """Do as `Records.read`, but prefer the cache on a slow disk."""
        cdef Local local
        if not self.disk.is_slow:
            return self.records.read(object_key)
        cdef Record record = self.records.load(object_key, &local)
        return record if record.entry_count else None

    def compare(self, bytes object_key not None, uint64_t digest):
        """Compare what is stored under a key with the record that has *digest*; return one of the HOLDS_ numbers.

        A record that does not count is deleted, and HOLDS_NOTHING returned. (What is left of a partition that this node
        has given away still counts until the task `Drop` has cleared it.)
        """
        cdef Local local
        cdef Record held
        cdef Py_ssize_t partition = self.records.partition_of(object_key)
        if partition in self.records.corrupt_partitions:
            return HOLDS_OTHER
        try:
            data = _stored(self.records, object_key, self.disk.is_slow)
            if data is None:
                return HOLDS_NOTHING
            held = load_stored(data, &local)
        except CorruptRecordError:
            self.records.note_corrupt(object_key)
            return HOLDS_OTHER
        if local.hint_count:
            return HOLDS_HINT
        if self.records.mode_at(partition) == NONE:
            self._delete(object_key, self.journal.pending.size)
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
        record = Record.__new__(Record) if actors is None else held.without(actors)
        mark = self.journal.pending.size
        self.trees.update(self.records.partition_of(object_key), object_key, held, record)
        self.track(object_key, held, record)
        if actors is None:
            self._delete(object_key, mark)
            self.records.expired += has_expired_values(object_key, held, UINT64_MAX - 1)
        else:
            self.journal.write(Batch([(_OBJECTS, object_key, stored_bytes(record, &local))]), mark)
            self.records.hot.forget(object_key)
        self.reaped.pop(object_key, None)
        if len(self.reaped) >= REAPED_MAX:
            self.reaped.pop(next(iter(self.reaped)))
        self.reaped[object_key] = (digest, actors)
        return True

    cdef int _delete(self, bytes object_key, Py_ssize_t mark) except -1:
        batch = Batch(frees_space=True)
        batch.delete(_OBJECTS, object_key)
        self.journal.write(batch, mark)
        return self.records.hot.forget(object_key)
