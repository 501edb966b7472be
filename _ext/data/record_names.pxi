# Part of record.pyx: the names of writes, which make retries idempotent (docs/internals/architecture.md, "Retries").
#
# A client that does not know the outcome of a write retries it, and the copies can take effect at different nodes and
# under different dots. So each version has the names of the last writes that it replaced, and the dot of a retry is
# (name, 1). By these names, a record can tell that a write was replaced, whatever dot the write got.

from dynafast._ext.codec cimport load_be, store_be
from dynafast._ext.xxh3 cimport hash_id


cdef uint64_t write_name(const uint8_t *id) noexcept:
    """Return the name of a write: the hash that stands for its id in records and contexts."""
    return hash_id(id)


def name_of(bytes write_id not None):
    """Return the name of a write. If the write is retried, this is also the actor of its dot."""
    if len(write_id) != ID_SIZE:
        raise ValueError(f"a write id has {ID_SIZE} bytes, got {len(write_id)}")
    return write_name(<const uint8_t *>PyBytes_AS_STRING(write_id))


cdef inline uint64_t _name_at(bytes names, Py_ssize_t index) noexcept:
    return load_be(<const uint8_t *>PyBytes_AS_STRING(names) + NAME_SIZE * index, NAME_SIZE)


cdef inline bint _is_same_write(const Version *one, const Version *two) noexcept:
    return memcmp(one.id, two.id, ID_SIZE) == 0


cdef bint _is_first_copy(Record record, Py_ssize_t index) noexcept:
    """Whether a version is the first of its write that has a value and is not hidden."""
    cdef Py_ssize_t i
    for i in range(index + 1):
        if record.dots[i].size >= 0 and _is_same_write(&record.dots[i], &record.dots[index]) and not record.hidden(i):
            return i == index
    return False


cdef bint supersedes(Record seen, const Version *version) noexcept:
    """Whether a put with the context *seen* replaces *version*: the client was shown it, or a copy of its write."""
    cdef uint64_t name
    cdef Py_ssize_t i
    if seen.covers(version.actor, version.counter):
        return True
    name = write_name(version.id)
    if seen.covers(name, 1):                # the dot of a retry, and this is the first copy
        return True
    if seen.named is not None:
        for i in range(PyBytes_GET_SIZE(seen.named) // NAME_SIZE):
            if _name_at(seen.named, i) == name:
                return True
    return False


cdef bint outlived(Record record, const uint8_t *id) noexcept:
    """Whether the write took effect, here or elsewhere, and was replaced, as far as *record* can tell."""
    cdef uint64_t name = write_name(id)
    if record.counter_of(name) or _carries_name(record, name):  # the counter is that of a retry's dot
        return record.find_write(id) == NULL
    return False


cdef bint is_heir(const Version *version, uint64_t name) noexcept:
    """Whether a version has this name among those of the writes that it replaced."""
    cdef int i
    for i in range(version.replaced_count):
        if version.replaced[i] == name:
            return True
    return False


cdef inline bint _carries_name(Record record, uint64_t name) noexcept:
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if is_heir(&record.dots[i], name):
            return True
    return False


cdef bint _has_names(Record record) noexcept:
    """Whether `outlived` can be true for any write. For most records it cannot, and a merge compares no names."""
    cdef Py_ssize_t i
    for i in range(record.entry_count):
        if record.entries[i].counter == 1:  # as in the dot of a retry
            return True
    for i in range(record.dot_count):
        if record.dots[i].replaced_count:
            return True
    return False


cdef bint forgets(Record record, uint64_t since) noexcept:
    """Whether a write first sent at *since* may have been replaced so often that no version has its name now."""
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if record.dots[i].replaced_count == REPLACED_MAX and record.dots[i].time > since:
            return True
    return False


cdef int _add_name(Version *to, uint64_t name) noexcept:
    """Append a name, unless *to* is full or has it already."""
    cdef int i
    for i in range(to.replaced_count):
        if to.replaced[i] == name:
            return 0
    if to.replaced_count < REPLACED_MAX:
        to.replaced[to.replaced_count] = name
        to.replaced_count += 1
    return 0


cdef int _add_earlier(Version *to, const Version **gone, int count) noexcept:
    """Append the names of the writes that the versions in *gone* had replaced.

    First comes the latest name of each version, then the second latest, and so on; *gone* is sorted, the newest first.
    """
    cdef int i, depth
    for depth in range(REPLACED_MAX):
        for i in range(count):
            if depth < gone[i].replaced_count:
                _add_name(to, gone[i].replaced[depth])
    return 0


cdef int _newest_first(const Version **chosen, int count, const Version *version) noexcept:
    """Sort a version into *chosen*, the newest versions met so far; return how many there are now."""
    cdef int at = count if count < REPLACED_MAX else REPLACED_MAX - 1
    if count == REPLACED_MAX and chosen[at].time >= version.time:
        return count
    while at > 0 and chosen[at - 1].time < version.time:
        chosen[at] = chosen[at - 1]
        at -= 1
    chosen[at] = version
    return count if count == REPLACED_MAX else count + 1


cdef int _name_seen(Version *to, Record seen) noexcept:
    """Give a new version the first names in its client's context, so that all copies of the write get the same."""
    cdef Py_ssize_t i
    to.replaced_count = 0
    if seen.named is not None:
        for i in range(PyBytes_GET_SIZE(seen.named) // NAME_SIZE):
            _add_name(to, _name_at(seen.named, i))
    return 0
