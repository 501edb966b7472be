# Part of record.pyx: changes of TTL.
#
# A touch is no new version. It changes the expiry of the existing ones, so whatever replaces a version replaces all its
# touches too.


cdef Record with_touch(Record record, Version *touch, Record seen, uint64_t sent):
    """Return the record with the expiry of *touch* for each value that its client has read; None if all are gone.

    *seen* is the client's context, and *sent* the time of its touch. *touch* gets the dot and the time of the newest of
    those values. A version that has a later touch keeps that one.
    """
    cdef Record result = _copy(record)
    cdef const Version *newest = NULL
    cdef Version *dot
    cdef Py_ssize_t i, shown = _shown_count(seen)
    touch.touched = max(sent, seen.seen_touch + 1)
    for i in range(result.dot_count):
        dot = &result.dots[i]
        if _was_read(dot, seen, shown) and not _is_outranked(dot, _floor_holder(result)):
            newest = _newer(newest, dot)
            if _is_touched_later(touch, dot):
                dot.touched, dot.expiry = touch.touched, touch.expiry
    if newest == NULL:
        return None
    touch.actor, touch.counter, touch.time = newest.actor, newest.counter, newest.time
    return result


cdef inline bint _was_read(const Version *version, Record seen, Py_ssize_t shown) noexcept:
    """Whether a version has a value, and its name is among the first *shown* ones of the context *seen*.

    A context also covers values that had expired for its read. No clock can tell afterwards which those were.
    """
    cdef uint64_t name = write_name(version.id)
    cdef Py_ssize_t i
    for i in range(shown):
        if _name_at(seen.named, i) == name:
            return version.size >= 0
    return False


cdef bint has_expired_unseen(Record record, Record seen) noexcept:
    """Whether a record may have dropped a value only because it lacks a touch that a client with *seen* has read."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].touched >= seen.seen_touch:
            return False
    return expired_at(record) != 0


cdef bint has_marker_of(Record record, uint64_t name) noexcept:
    """Whether the value of the write with this *name* has expired, and was dropped."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if is_marker(&record.dots[i]) and write_name(record.dots[i].id) == name:
            return True
    return False


cdef bint _missed_a_touch(Record record, const Version *version) noexcept:
    """Whether another copy of the same write has been touched later, so that clients must see that one."""
    cdef const Version *dot
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot.touched > version.touched and _is_same_write(dot, version):
            if not _is_outranked(dot, _floor_holder(record)):
                return True
    return False


cdef inline bint _is_touched_later(const Version *one, const Version *two) noexcept:
    """Of two touches with one timestamp, the longer TTL counts as the later. An expiry of 0 wraps to the longest."""
    return one.touched != 0 and order(one.touched, one.expiry - 1, two.touched, two.expiry - 1) > 0


cdef inline bint _adds_marks(const Version *other, const Version *version) noexcept:
    """Whether `_join_marks` would change *version*."""
    if version.ranked_once and not other.ranked_once:
        return True
    return other.rank > version.rank or other.floor > version.floor or _is_touched_later(other, version)


cdef inline void _join_marks(Version *version, const Version *other) noexcept:
    """Merge another replica's copy of the same dot. Ranks differ for a retry from before format 5.

    They also differ if two nodes have led one APPLY, and have read different replicas.
    """
    if other.floor > version.floor or (other.floor == version.floor and other.floor_name > version.floor_name):
        version.floor_name = other.floor_name
    if version.ranked_once != other.ranked_once:    # the format was switched between two retries
        version.ranked_once, version.floor_name = False, 0
    version.rank, version.floor = max(version.rank, other.rank), max(version.floor, other.floor)
    if _is_touched_later(other, version):
        version.touched, version.expiry = other.touched, other.expiry
        if version.size < 0:                # this replica took the value for expired, and has kept only a marker
            Py_XINCREF(other.owner)
            version.value, version.size, version.owner = other.value, other.size, other.owner


cdef uint64_t _hash_marks(const Version *version, uint64_t digest) except? 0:
    """Return *digest* with what can differ between two copies of one dot."""
    cdef uint8_t[40] packed
    store_be(&packed[0], digest, 8)
    store_be(&packed[8], version.rank, 8)
    store_be(&packed[16], version.floor, 8)
    store_be(&packed[24], version.touched, 8)
    store_be(&packed[32], version.expiry if version.touched else 0, 8)
    return hash_raw(packed, sizeof(packed), 0)
