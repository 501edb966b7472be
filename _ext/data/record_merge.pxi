# Part of record.pyx: the algebra of dotted version sets (docs/internals/peer-protocol.md, "Records").


cdef Record with_put(Record record, const Version *version, Record seen):
    """Return the record with *version*, and without what the context *seen* covers or names, or a floor drops."""
    cdef Record result = Record.__new__(Record)
    cdef Record joined = record
    cdef Version added = version[0]
    cdef Version *dot
    cdef Py_ssize_t i, left = 0
    cdef bint placed = False
    if record.covers(version.actor, version.counter) or seen.covers(version.actor, version.counter):
        raise InvariantViolation(f"dot ({version.actor:016x}, {version.counter}) exists already")
    if seen is not record and seen.entry_count:
        joined = Record.__new__(Record)
        joined.allocate_entries(_joined_count_max(record, seen))
        _join_entries(joined, record, seen)
    for i in range(record.dot_count):
        left += not _replaces(version, seen, &record.dots[i])
    if version.ranked_once and seen.dot_count == 0:     # a client's context has names in the place of versions
        _name_seen(&added, seen)
    else:
        _name_replaced(&added, record, seen)
    result.allocate_entries(joined.entry_count + (joined.counter_of(version.actor) == 0))
    result.allocate_dots(left + 1)
    _add_entry(result, joined, version)
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if _replaces(version, seen, dot):
            continue
        if not placed and order(added.actor, added.counter, dot.actor, dot.counter) < 0:
            result.keep(&added)
            placed = True
        result.keep(dot)
    if not placed:
        result.keep(&added)
    if result.dot_count > 1:
        _drop_below_floor(result)
    return result


cdef inline bint _replaces(const Version *version, Record seen, const Version *other) noexcept:
    return (version.ranked_once and version.floor > rank_of(other)) or supersedes(seen, other)


cdef inline Py_ssize_t _joined_count_max(Record a, Record b) noexcept:
    """Return how many entries a merge can have. Replicas mostly have the same actors, which need no allocation."""
    cdef Py_ssize_t i, count = a.entry_count + b.entry_count
    for i in range(min(a.entry_count, b.entry_count)):
        count -= a.entries[i].actor == b.entries[i].actor
    return count


cdef void _join_entries(Record result, Record a, Record b) noexcept:
    """Merge two sorted lists of entries. Where both have an actor, the entry with the larger counter stays."""
    cdef Py_ssize_t i = 0, j = 0
    cdef Entry *chosen
    while i < a.entry_count or j < b.entry_count:
        if j == b.entry_count or (i < a.entry_count and a.entries[i].actor < b.entries[j].actor):
            chosen = &a.entries[i]
            i += 1
        elif i == a.entry_count or b.entries[j].actor < a.entries[i].actor:
            chosen = &b.entries[j]
            j += 1
        else:
            chosen = &a.entries[i]
            if order(chosen.counter, chosen.time, b.entries[j].counter, b.entries[j].time) < 0:
                chosen = &b.entries[j]
            i += 1
            j += 1
        result.entries[result.entry_count] = chosen[0]
        result.entry_count += 1


cdef void _join_dots(Record result, Record a, Record b) noexcept:
    """Keep the versions that both records have, and those that the other one neither covers nor has outlived."""
    cdef Py_ssize_t i = 0, j = 0
    cdef Py_ssize_t a_kept = 0, b_kept = 0
    cdef bint a_names = _has_names(a), b_names = _has_names(b)
    cdef int side
    while i < a.dot_count or j < b.dot_count:
        if j == b.dot_count:
            side = -1
        elif i == a.dot_count:
            side = 1
        else:
            side = order(a.dots[i].actor, a.dots[i].counter, b.dots[j].actor, b.dots[j].counter)
        if side == 0:
            result.keep(&a.dots[i])
            _join_marks(&result.dots[result.dot_count - 1], &b.dots[j])
            a_kept += 1
            b_kept += 1
        elif side < 0 and not b.covers(a.dots[i].actor, a.dots[i].counter):
            if not (b_names and outlived(b, a.dots[i].id)):
                result.keep(&a.dots[i])
                a_kept += 1
        elif side > 0 and not a.covers(b.dots[j].actor, b.dots[j].counter):
            if not (a_names and outlived(a, b.dots[j].id)):
                result.keep(&b.dots[j])
                b_kept += 1
        if side <= 0:
            i += 1
        if side >= 0:
            j += 1
    if a_kept < a.dot_count and b_kept < b.dot_count and _may_have_a_cycle(result, a, b):
        _break_cycle(result, a, b)          # concerns only versions from before format 5
    if result.dot_count > 1:
        _drop_below_floor(result)


cdef void _add_entry(Record result, Record joined, const Version *version) noexcept:
    """Copy the entries of *joined*, with a new or higher one for the dot of *version*, which they do not cover."""
    cdef Py_ssize_t i
    cdef bint placed = False
    cdef Entry entry
    entry.actor = version.actor
    entry.counter = version.counter
    entry.time = version.time
    for i in range(joined.entry_count):
        if not placed and joined.entries[i].actor >= entry.actor:
            result.entries[result.entry_count] = entry
            result.entry_count += 1
            placed = True
            if joined.entries[i].actor == entry.actor:
                continue
        result.entries[result.entry_count] = joined.entries[i]
        result.entry_count += 1
    if not placed:
        result.entries[result.entry_count] = entry
        result.entry_count += 1


cdef bint covers_context(Record record, Record other) noexcept:
    """Whether *record* has seen every dot that *other* has seen."""
    cdef Py_ssize_t i
    for i in range(other.entry_count):
        if not record.covers(other.entries[i].actor, other.entries[i].counter):
            return False
    return True


cdef bint _dominates(Record a, Record b) noexcept:
    """Whether merging b into a would change nothing."""
    cdef const Version *theirs
    cdef Py_ssize_t i
    if not covers_context(a, b):
        return False
    for i in range(a.dot_count):
        if b.covers(a.dots[i].actor, a.dots[i].counter):
            theirs = b.find(a.dots[i].actor, a.dots[i].counter)
            if theirs == NULL or _adds_marks(theirs, &a.dots[i]):
                return False
        elif outlived(b, a.dots[i].id):
            return False
    return True
