# Part of record.pyx: last write wins, and changes of TTL (docs/internals/architecture.md, "Last write wins").
#
# Dots and contexts decide which versions a record keeps. Ranks decide which of those a client sees: an overwrite hides
# every version that does not rank above it, and so does each write that descends from the overwrite. A touch is no new
# version. It changes the expiry of an existing one, so whatever replaces or hides that version does the same to it.


cdef inline bint _has_marks(const Version *version) noexcept:
    return (version.rank | version.floor | version.touched) != 0


cdef inline bint _is_same_write(const Version *one, const Version *two) noexcept:
    return memcmp(one.id, two.id, ID_SIZE) == 0


cdef const Version *_floor_holder(Record record) noexcept:
    """Return the version with the highest floor, or NULL if none has one. Rank and write id break ties."""
    cdef const Version *best = NULL
    cdef const Version *dot
    cdef Py_ssize_t i
    cdef int side
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot.floor:
            side = 1 if best == NULL else order(dot.floor, rank_of(dot), best.floor, rank_of(best))
            if side > 0 or (side == 0 and memcmp(dot.id, best.id, ID_SIZE) > 0):
                best = dot
    return best


cdef bint _is_outranked(const Version *version, const Version *holder) noexcept:
    if injected("keep-outranked"): return False
    return holder != NULL and rank_of(version) <= holder.floor and not _is_same_write(version, holder)


cdef bint _is_hidden(Record record, const Version *version) noexcept:
    """Whether an overwrite hides a version, or another copy of its write has been touched later."""
    cdef const Version *holder = _floor_holder(record)
    cdef const Version *dot
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot.touched > version.touched and _is_same_write(dot, version) and not _is_outranked(dot, holder):
            return True
    return _is_outranked(version, holder)


cdef bint _is_first_copy(Record record, Py_ssize_t index) noexcept:
    """Whether a version is the first of its write that has a value and is not hidden."""
    cdef Py_ssize_t i
    for i in range(index + 1):
        if record.dots[i].size >= 0 and _is_same_write(&record.dots[i], &record.dots[index]) and not record.hidden(i):
            return i == index
    return False


cdef bint is_outranked(Record record, const uint8_t *id) noexcept:
    """Whether a record has the write with this id, but an overwrite hides all its copies."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if memcmp(record.dots[i].id, id, ID_SIZE) == 0 and not record.hidden(i):
            return False
    return record.find_write(id) != NULL


cdef bint may_have_hidden(Record record, const Version *version) noexcept:
    """Whether a version that a record has dropped may have been hidden, and then covered by a reader's context.

    Otherwise a client that was shown it has replaced it, or a later overwrite has.
    """
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].floor != rank_of(&record.dots[i]):    # this is no overwrite
            return floor_of(record) >= rank_of(version)
    return False


cdef uint64_t floor_of(Record record) noexcept:
    """Return the rank of the latest overwrite that a record or a client's context knows of; 0: none."""
    cdef uint64_t floor = record.seen_floor
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        floor = max(floor, record.dots[i].floor)
    return floor


cdef inline bint _is_touched_later(const Version *one, const Version *two) noexcept:
    """Of two touches with one timestamp, the longer TTL counts as the later. An expiry of 0 wraps to the longest."""
    return one.touched != 0 and order(one.touched, one.expiry - 1, two.touched, two.expiry - 1) > 0


cdef inline bint _adds_marks(const Version *other, const Version *version) noexcept:
    """Whether `_join_marks` would change *version*."""
    return other.rank > version.rank or other.floor > version.floor or _is_touched_later(other, version)


cdef inline void _join_marks(Version *version, const Version *other) noexcept:
    """Merge another replica's copy of the same dot. Ranks differ only if several nodes have executed a retry."""
    version.rank, version.floor = max(version.rank, other.rank), max(version.floor, other.floor)
    if _is_touched_later(other, version):
        version.touched, version.expiry = other.touched, other.expiry


cdef bint _matches_touch(Record record, Py_ssize_t index, const Version *touch, Record seen) noexcept:
    """Whether a version has the value of *touch*, is not hidden, and is covered by the client's context."""
    cdef const Version *dot = &record.dots[index]
    if dot.size != touch.size or record.hidden(index) or not supersedes(seen, dot):
        return False
    return memcmp(dot.value, touch.value, dot.size) == 0


cdef Record with_touch(Record record, Version *touch, Record seen, uint64_t now):
    """Return the record with a new expiry for the value of *touch* that *seen* has seen; None if that value is gone.

    *touch* gets the dot and the time of that version. If the version has a later touch, that one stays.

    A context also covers expired siblings, which may have the same value. So a version that has expired by *now* is
    extended only if no live one matches: then it has expired since the read, or this node has missed a touch.
    """
    cdef Record result = record.merged(record)
    cdef Version *dot
    cdef Py_ssize_t i
    cdef bint found = False, has_live = False
    for i in range(record.dot_count):
        if _is_live(&record.dots[i], now) and _matches_touch(record, i, touch, seen):
            has_live = True
    if injected("touch-expired-twin"): has_live = False
    for i in range(record.dot_count):
        dot = &result.dots[i]
        if (_is_live(dot, now) or not has_live) and _matches_touch(record, i, touch, seen):
            touch.actor, touch.counter, touch.time, found = dot.actor, dot.counter, dot.time, True
            _join_marks(dot, touch)
            result.last = max(result.last, last_of(dot))
    return result if found else None


cdef uint64_t _hash_marks(const Version *version, uint64_t digest) except? 0:
    """Return *digest* with what can differ between two copies of one dot."""
    cdef uint8_t[40] packed
    store_be(&packed[0], digest, 8)
    store_be(&packed[8], version.rank, 8)
    store_be(&packed[16], version.floor, 8)
    store_be(&packed[24], version.touched, 8)
    store_be(&packed[32], version.expiry if version.touched else 0, 8)
    if injected("unhashed-touch"): return digest
    return hash_raw(packed, sizeof(packed), 0)
