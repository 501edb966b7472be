# Part of record.pyx: contexts for clients, which are opaque bytes that a checksum binds to their key and cluster.

from dynafast.errors import BadContextError

from libc.string cimport memcpy, memmove

from dynafast._ext.codec cimport BYTES, HEAD_MAX, decode_item, head_at, load_be, reserve, store_be
from dynafast._ext.xxh3 cimport hash_bytes, hash_under

cdef enum:
    CONTEXT_FORMAT = 4
    HEADER_SIZE = 17                # format, number of entries, number of names, and 8 bytes that only 0.5.0 reads
    RANKED_FORMAT = 5               # of a record with a floor or a touch
    RANKED_HEADER_SIZE = 33         # the header above, the floor, the latest touch
    NAMED_FORMAT = 6                # of a record in store format 5 with a floor, or a rank above its version's time
    NAMED_HEADER_SIZE = 49          # the header above, the name of the floor, the top stamp
    PLAIN_FORMAT = 2                # of contexts that programs may have saved: it has no names
    PLAIN_HEADER_SIZE = 5           # format, number of entries
    ENTRY_SIZE = 24                 # actor, counter, time
    SEAL_SIZE = 8
    SEALED_MAX = 1000               # entries of a client's context; GC keeps those of records at about ten

cdef uint64_t _MARK_MAX = <uint64_t>1 << 62     # of a floor or a touch from a client, so that counting on cannot wrap
cdef bytes _PURPOSE = b"dynafast-context"       # in the checksum, so that no other checksum fits a context
cdef str _INVALID = "invalid context: pass one that a get or put of this key returned"


cdef uint64_t context_seal(bytes cluster) except? 0:
    """Return the seed of the checksums of a cluster's contexts, for `close_context` and `read_context`."""
    return hash_bytes(_PURPOSE + cluster, 0)


cdef uint64_t _checksum(const uint8_t *body, Py_ssize_t size, bytes key, uint64_t seal) except? 0:
    # The checksum finds mistakes and corruption. It does not stop attackers, who could send a false context anyway:
    # a keyed hash of cryptographic strength cost 5,000 instructions per put.
    return hash_under(key, body, size, seal)


cdef bytes close_context(Record record, bytes key, uint64_t seal, uint64_t now):
    """Return the byte string that `put_sealed_context` appends."""
    cdef Buffer out = Buffer()
    put_sealed_context(out, record, key, seal, now)
    return decode_item(out.data, out.size)


cdef int put_sealed_context(Buffer out, Record record, bytes key, uint64_t seal, uint64_t now) except -1:
    """Append a record's context as a client gets it: the entries, and the names of the writes that the client is shown.

    Layout: header, entries, names, checksum of all this and the key. The names of the versions' writes come first, the
    newest ahead; some names of writes that those replaced follow. Hidden versions are covered, but not named.

    A touch must know which values had not expired by *now*. So their names lead, and if the record has several
    versions, the last of these names is repeated at the end. A repeated name means nothing to a put.
    """
    cdef Version earlier
    cdef const Version *newest[REPLACED_MAX]
    cdef Py_ssize_t i, header, size, shown, names = 0
    cdef Rank floor
    cdef uint64_t top = 0, touched = 0
    cdef bint is_named = False, marks_shown = False
    cdef const Version *dot
    cdef int j, count = 0
    cdef uint8_t *to
    cdef uint8_t *at
    earlier.replaced_count = 0
    for i in range(record.dot_count):
        dot = &record.dots[i]
        top, touched = max(top, rank_of(dot)), max(touched, dot.touched)
        is_named |= dot.ranked_once and (dot.floor != 0 or dot.rank > dot.time)
        if not record.hidden(i):
            count = _newest_first(newest, count, &record.dots[i])
            names += 1
            marks_shown |= record.dot_count > 1 and _is_live(dot, now)
    _add_earlier(&earlier, newest, count)
    names += earlier.replaced_count + marks_shown
    floor = floor_of(record)
    header = NAMED_HEADER_SIZE if is_named else RANKED_HEADER_SIZE if floor.stamp or touched else HEADER_SIZE
    size = header + ENTRY_SIZE * record.entry_count + NAME_SIZE * names
    reserve(out, HEAD_MAX + size + SEAL_SIZE)
    to = head_at(out.data + out.size, BYTES, size + SEAL_SIZE)
    to[0] = CONTEXT_FORMAT
    store_be(to + 1, <uint64_t>record.entry_count, 4)
    store_be(to + 5, <uint64_t>names, 4)
    # With a lower number here, a node of 0.5.0 would delete the next record of the key without an agreement.
    store_be(to + 9, UINT64_MAX, 8)
    if header >= RANKED_HEADER_SIZE:
        to[0] = RANKED_FORMAT
        store_be(to + 17, floor.stamp, 8)
        store_be(to + 25, touched, 8)
    if header == NAMED_HEADER_SIZE:
        to[0] = NAMED_FORMAT
        store_be(to + 33, floor.name, 8)
        store_be(to + 41, top, 8)
    at = to + header
    for i in range(record.entry_count):
        store_be(at, record.entries[i].actor, 8)
        store_be(at + 8, record.entries[i].counter, 8)
        store_be(at + 16, record.entries[i].time, 8)
        at += ENTRY_SIZE
    for i in range(count):
        store_be(at, write_name(newest[i].id), NAME_SIZE)
        at += NAME_SIZE
    for i in range(record.dot_count if record.dot_count > count else 0):
        for j in range(count):
            if newest[j] == &record.dots[i] or record.hidden(i):
                break
        else:
            store_be(at, write_name(record.dots[i].id), NAME_SIZE)
            at += NAME_SIZE
    for i in range(earlier.replaced_count):
        store_be(at, earlier.replaced[i], NAME_SIZE)
        at += NAME_SIZE
    if marks_shown:
        shown = _lead_with_shown(at - NAME_SIZE * (names - 1), names - 1, record, now)
        memcpy(at, at - NAME_SIZE * (names - shown), NAME_SIZE)
        at += NAME_SIZE
    store_be(at, _checksum(to, size, key, seal), SEAL_SIZE)
    out.size = at + SEAL_SIZE - out.data
    return 0


cdef Py_ssize_t _lead_with_shown(uint8_t *names, Py_ssize_t count, Record record, uint64_t now) noexcept:
    """Move the names of the values that a client sees at *now* to the front of *names*, and return their number."""
    cdef Py_ssize_t i, shown = 0
    cdef uint64_t name
    for i in range(count):
        name = load_be(names + NAME_SIZE * i, NAME_SIZE)
        if _shows_write(record, name, now):
            memmove(names + NAME_SIZE * (shown + 1), names + NAME_SIZE * shown, NAME_SIZE * (i - shown))
            store_be(names + NAME_SIZE * shown, name, NAME_SIZE)
            shown += 1
    return shown


cdef inline bint _shows_write(Record record, uint64_t name, uint64_t now) noexcept:
    cdef Py_ssize_t i
    for i in range(record.dot_count):
        if _is_live(&record.dots[i], now) and write_name(record.dots[i].id) == name and not record.hidden(i):
            return True
    return False


cdef Py_ssize_t _shown_count(Record seen) noexcept:
    """Return how many of a context's first names are those of values that came with it."""
    cdef Py_ssize_t i, last
    if seen.named is None:
        return 0
    last = PyBytes_GET_SIZE(seen.named) // NAME_SIZE - 1
    for i in range(last, 0, -1):
        if _name_at(seen.named, i - 1) == _name_at(seen.named, last):
            return i
    return 1


cdef uint64_t shown_name(Record seen) noexcept:
    """Return the name of the first write whose value came with a context; 0 if the context has no names."""
    return 0 if seen.named is None else _name_at(seen.named, 0)


cdef inline Py_ssize_t _header_size(uint8_t format) noexcept:
    if format == NAMED_FORMAT:
        return NAMED_HEADER_SIZE
    return RANKED_HEADER_SIZE if format == RANKED_FORMAT else HEADER_SIZE


cdef Record read_context(bytes sealed, bytes key, uint64_t seal):
    """Return a record without versions that has the entries and the names of a sealed context.

    Raises:
        BadContextError: the context is corrupt, belongs to another key or cluster, or was not made by a node.
    """
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(sealed)
    cdef Py_ssize_t i, entries = 0, names = 0, size = PyBytes_GET_SIZE(sealed) - SEAL_SIZE
    cdef Py_ssize_t header = -1
    cdef Record record
    if size >= HEADER_SIZE and at[0] in (CONTEXT_FORMAT, RANKED_FORMAT, NAMED_FORMAT):
        header = _header_size(at[0])
        entries, names = <Py_ssize_t>load_be(at + 1, 4), <Py_ssize_t>load_be(at + 5, 4)
    elif size >= PLAIN_HEADER_SIZE and at[0] == PLAIN_FORMAT:
        header, entries = PLAIN_HEADER_SIZE, <Py_ssize_t>load_be(at + 1, 4)
    if header < 0 or size != header + ENTRY_SIZE * entries + NAME_SIZE * names:
        raise BadContextError("the context is corrupt: pass exactly the bytes that a get returned")
    if load_be(at + size, SEAL_SIZE) != _checksum(at, size, key, seal):
        raise BadContextError("the context is corrupt, or belongs to another key or cluster")
    if names and not entries:
        raise BadContextError(f"{_INVALID} (it lists writes that it does not cover)")
    if entries > SEALED_MAX or names > SEALED_MAX:
        raise BadContextError(f"{_INVALID} (more than {SEALED_MAX} entries)")
    record = Record.__new__(Record)
    record.allocate_entries(entries)
    if header >= RANKED_HEADER_SIZE:
        record.seen_top = record.seen_floor.stamp = min(load_be(at + 17, 8), _MARK_MAX)
        record.seen_floor.name = UINT64_MAX if record.seen_floor.stamp else 0
        record.seen_touch = min(load_be(at + 25, 8), _MARK_MAX)
    if header == NAMED_HEADER_SIZE:
        record.seen_floor.name = load_be(at + 33, 8) if record.seen_floor.stamp else 0
        record.seen_top = max(record.seen_top, min(load_be(at + 41, 8), _MARK_MAX))
    at += header
    for i in range(entries):
        record.entries[i].actor = load_be(at, 8)
        record.entries[i].counter = load_be(at + 8, 8)
        record.entries[i].time = load_be(at + 16, 8)
        if record.entries[i].counter >> 63 or record.entries[i].time >> 63:
            raise BadContextError(f"{_INVALID} (a number is out of range)")
        if header != NAMED_HEADER_SIZE:
            record.seen_top = max(record.seen_top, min(record.entries[i].time, _MARK_MAX))
        record.entry_count += 1
        at += ENTRY_SIZE
    if names:
        record.named = PyBytes_FromStringAndSize(<const char *>at, NAME_SIZE * names)
    if _flaw(record) != NULL:               # anybody can compute the checksum, and no malformed context may be stored
        raise BadContextError(f"{_INVALID} ({_flaw(record).decode()})")
    return record


def seal_context(Record record not None, bytes key not None, bytes cluster not None, uint64_t now=0):
    """Return the opaque context of a record for a client, bound to *key* and the cluster's id by its checksum."""
    return close_context(record, key, context_seal(cluster), now)


def open_context(bytes sealed not None, bytes key not None, bytes cluster not None):
    """Return the entries of an opaque context. Raises BadContextError."""
    return read_context(sealed, key, context_seal(cluster)).context
