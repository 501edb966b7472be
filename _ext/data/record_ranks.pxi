# Part of record.pyx: last write wins (docs/internals/architecture.md, "Last write wins").
#
# Every write has a rank. The floor of a version is the rank of the latest overwrite that it is, or descends from. A
# record drops whatever ranks below its highest floor. Ranks never change and that floor only rises, so what one replica
# has dropped, every replica drops, in whatever order they merge.


cdef inline bint _has_marks(const Version *version) noexcept:
    return (version.rank | version.floor | version.touched) != 0


cdef Rank named_rank(const Version *version) noexcept:
    return Rank(rank_of(version), write_name(version.id))


cdef Rank named_floor(const Version *version) noexcept:
    """Return the floor of a version. One of format 4 has no name, and wins every tie."""
    return Rank(version.floor, UINT64_MAX if version.floor and not version.ranked_once else version.floor_name)


cdef inline Rank _higher(Rank one, Rank other) noexcept:
    return one if is_above(one, other) else other


cdef Rank floor_of(Record record) noexcept:
    """Return the rank of the latest overwrite that a record or a client's context knows of."""
    cdef Rank floor = record.seen_floor
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        floor = _higher(floor, named_floor(&record.dots[i]))
    return floor


cdef Rank top_of(Record record) noexcept:
    """Return the highest rank or floor in a record."""
    cdef Rank top = floor_of(record)
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if not is_overwrite(&record.dots[i]):
            top = _higher(top, named_rank(&record.dots[i]))
    return top


cdef bint has_format_5(Record record) noexcept:
    """Whether a record has a version that is `ranked_once`."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].ranked_once:
            return True
    return False


cdef const Version *_winner(Record record) noexcept:
    """Return a version with the highest floor, or NULL. A descendant of an overwrite comes before that overwrite."""
    cdef const Version *best = NULL
    cdef const Version *dot
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if not (dot.ranked_once and dot.floor):
            continue
        if best == NULL or is_above(named_floor(dot), named_floor(best)):
            best = dot
        elif is_overwrite(best) and not is_above(named_floor(best), named_floor(dot)):
            best = dot
    return best


cdef void _drop_below_floor(Record record) noexcept:
    """Keep only the `_winner` of a record that is being built, and the versions that rank above its floor."""
    cdef const Version *found = _winner(record)
    cdef Version winner
    cdef Py_ssize_t i, kept = 0
    if found == NULL:
        return
    winner = found[0]
    for i in range(record.dot_count):
        if is_above(named_rank(&record.dots[i]), named_floor(&winner)) or _is_same_write(&record.dots[i], &winner):
            record.dots[kept] = record.dots[i]
            kept += 1
        else:
            Py_XDECREF(record.dots[i].owner)
    record.dot_count = kept
