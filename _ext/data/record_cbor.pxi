# Part of record.pyx: a record in CBOR, as nodes send and store it (docs/internals/peer-protocol.md, "Records").

from dynafast._ext.codec cimport (
    ARRAY,
    BYTES,
    CBOR_NULL,
    HEAD_MAX,
    UINT,
    decode_item,
    encode_item,
    head_at,
    load_be,
    read_bytes,
    read_expect,
    read_null,
    read_uint,
    reserve,
    store_be,
)


cdef inline uint64_t _field_count(const Version *version) noexcept:
    """Return the length of a version's array, which ends with its last field that has more than the default."""
    if version.ranked_once:
        return 9 if not version.touched and (version.floor == 0 or is_overwrite(version)) else 11
    if _has_marks(version):
        return 8 if version.floor == version.rank and not version.touched else 10
    return 7 if version.expiry else 6 if version.replaced_count else 5


cdef int put_record(Buffer out, Record record) except -1:
    """Append the canonical encoding."""
    cdef Py_ssize_t i, j
    cdef Version *dot
    cdef uint8_t *to
    cdef uint64_t fields
    # Reserve space for the whole record at once, as if every head had its full size.
    reserve(
        out,
        HEAD_MAX * (3 + 4 * record.entry_count)
        + (12 * HEAD_MAX + ID_SIZE + REPLACED_MAX * NAME_SIZE) * record.dot_count + record.value_bytes(),
    )
    to = head_at(out.data + out.size, ARRAY, 2)
    to = head_at(to, ARRAY, <uint64_t>record.entry_count)
    for i in range(record.entry_count):
        to = head_at(to, ARRAY, 3)
        to = head_at(to, UINT, record.entries[i].actor)
        to = head_at(to, UINT, record.entries[i].counter)
        to = head_at(to, UINT, record.entries[i].time)
    to = head_at(to, ARRAY, <uint64_t>record.dot_count)
    for i in range(record.dot_count):
        dot = &record.dots[i]
        fields = _field_count(dot)
        to = head_at(to, ARRAY, fields)
        to = head_at(to, UINT, dot.actor)
        to = head_at(to, UINT, dot.counter)
        to = head_at(to, UINT, dot.time)
        to = head_at(to, BYTES, ID_SIZE)
        memcpy(to, dot.id, ID_SIZE)
        to += ID_SIZE
        if dot.size < 0:
            to[0] = CBOR_NULL
            to += 1
        else:
            to = head_at(to, BYTES, <uint64_t>dot.size)
            memcpy(to, dot.value, dot.size)
            to += dot.size
        if fields > 5:
            to = head_at(to, BYTES, <uint64_t>(NAME_SIZE * dot.replaced_count))
            for j in range(dot.replaced_count):
                store_be(to, dot.replaced[j], NAME_SIZE)
                to += NAME_SIZE
        if fields > 6:
            to = head_at(to, UINT, dot.expiry)
        if fields > 7:
            to = head_at(to, UINT, dot.rank ^ dot.time)    # the two are close, so this is short
        if fields == 9:
            to = head_at(to, UINT, is_overwrite(dot))
        elif fields > 9:
            to = head_at(head_at(to, UINT, dot.floor), UINT, dot.touched)
        if fields > 10:
            to = head_at(to, UINT, dot.floor_name)
    out.size = to - out.data
    return 0


cdef Record decode_record(bytes data):
    """Return the record that *data* holds in any valid CBOR encoding. Raises ValueError."""
    cdef Record record = _decode_usual(data)
    cdef Buffer canonical
    if record is not None:
        return record
    canonical = Buffer()
    try:
        encode_item(canonical, decode_item(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data)), 0)
    except (TypeError, OverflowError) as error:
        raise ValueError(f"not a record: {error}") from error
    record = _decode_usual(canonical.take())
    if record is None:
        raise ValueError("a record is [[[actor, counter, time], ...], [[actor, counter, time, write id, value], ...]]")
    return record


cdef inline Record _decode_usual(bytes data):
    """Do as `decode_record`, but return None if *data* is not in the usual encoding."""
    cdef Record record = Record.__new__(Record)
    cdef Cursor c = _whole(data)
    if not _read_into(record, &c, data):
        return None
    _check(record)
    if c.at != c.end:
        raise ValueError(f"{c.end - c.at} bytes after the record")
    return record


cdef inline Cursor _whole(bytes data) noexcept:
    cdef Cursor c
    c.at = <const uint8_t *>PyBytes_AS_STRING(data)
    c.end = c.at + PyBytes_GET_SIZE(data)
    return c


cdef inline bint _read_wide(Cursor *c, uint64_t *value) noexcept:
    """Do as `read_uint`, but faster for actors and timestamps, which nearly always take eight bytes."""
    if c.end - c.at < HEAD_MAX or c.at[0] != 27:
        return read_uint(c, value)
    value[0] = load_be(c.at + 1, 8)
    c.at += HEAD_MAX
    return True


cdef inline bint _read_version(Cursor *c, Version *to) noexcept:
    """Read one version, whose value points into the input. False if it is not in the usual encoding."""
    cdef uint64_t length
    cdef const uint8_t *id
    cdef Py_ssize_t size
    to.expiry = to.rank = to.floor = to.floor_name = to.touched = 0
    to.ranked_once = to.replaced_count = 0
    if not read_expect(c, ARRAY, &length) or not 5 <= length <= 11:
        return False
    if not (_read_wide(c, &to.actor) and read_uint(c, &to.counter) and _read_wide(c, &to.time)):
        return False
    if not read_bytes(c, &id, &size) or size != ID_SIZE:
        return False
    memcpy(to.id, id, ID_SIZE)
    if read_null(c):
        to.value = NULL
        to.size = -1
    elif not read_bytes(c, &to.value, &to.size):
        return False
    if (length > 5 and not _read_names(c, to)) or (length > 6 and not read_uint(c, &to.expiry)):
        return False
    if length > 7 and not _read_marks(c, to, length):
        return False
    return length == _field_count(to)


cdef inline bint _read_marks(Cursor *c, Version *to, uint64_t length) noexcept:
    """Read the fields after the expiry. A version of format 4 has 8 or 10 fields, one of format 5 has 9 or 11."""
    cdef uint64_t overwrites
    if not read_uint(c, &to.rank):
        return False
    to.rank ^= to.time
    to.ranked_once = length in (9, 11)
    if length == 8:
        to.floor = to.rank
        return True
    if length == 9:
        if not read_uint(c, &overwrites):
            return False
        if overwrites:
            to.floor, to.floor_name = to.rank, write_name(to.id)
        return overwrites == <uint64_t>is_overwrite(to)
    return read_uint(c, &to.floor) and read_uint(c, &to.touched) and (length == 10 or read_uint(c, &to.floor_name))


cdef inline bint _read_names(Cursor *c, Version *to) noexcept:
    cdef const uint8_t *names
    cdef Py_ssize_t size
    cdef int i
    if not read_bytes(c, &names, &size) or size % NAME_SIZE or size > REPLACED_MAX * NAME_SIZE:
        return False
    to.replaced_count = <int>(size // NAME_SIZE)
    for i in range(to.replaced_count):
        to.replaced[i] = load_be(names + NAME_SIZE * i, NAME_SIZE)
    return True


cdef bint _read_into(Record record, Cursor *source, bytes owner) except -1:
    """Fill a new record from the usual encoding (definite lengths); False if the input has another one."""
    cdef uint64_t n, i, length, ignored
    cdef Cursor cursor = source[0]          # a copy can stay in registers
    cdef Cursor *c = &cursor
    cdef Version *version
    cdef Entry *entry
    if not read_expect(c, ARRAY, &length):
        return False
    # Releases up to 0.5.0 may put a timestamp first, at which they delete the record without an agreement.
    if not (length == 2 or (length == 3 and read_uint(c, &ignored))):
        return False
    if not read_expect(c, ARRAY, &n) or n > <uint64_t>(c.end - c.at):
        return False
    record.allocate_entries(<Py_ssize_t>n)
    for i in range(n):
        entry = &record.entries[i]
        if not read_expect(c, ARRAY, &length) or length != 3:
            return False
        if not (_read_wide(c, &entry.actor) and read_uint(c, &entry.counter) and _read_wide(c, &entry.time)):
            return False
        record.entry_count += 1
    if not read_expect(c, ARRAY, &n) or n > <uint64_t>(c.end - c.at):
        return False
    record.allocate_dots(<Py_ssize_t>n)
    for i in range(n):
        version = &record.dots[i]
        if not _read_version(c, version):
            return False
        version.owner = NULL if version.size < 0 else <PyObject *>owner
        Py_XINCREF(version.owner)
        record.dot_count += 1
    source[0] = cursor
    return True
