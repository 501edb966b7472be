# Part of record.pyx: a record as the store has it: this node's private part (`Local`), then the record in CBOR.

from dynafast.errors import CorruptRecordError, InvariantViolation

from dynafast._ext.codec cimport load_be, reserve, store_be

cdef enum:
    LOCAL_SIZE = 25                 # actor, boot, counter, number of hints; 8 bytes for each hint follow


cdef int put_stored(Buffer out, Record record, const Local *local) except -1:
    """Append the bytes for the store. Raises InvariantViolation rather than replace a record by an unreadable one."""
    cdef const char *flaw = _flaw(record)
    cdef uint8_t *to
    cdef int i
    if flaw != NULL:
        raise InvariantViolation(f"tried to store an invalid record: {flaw.decode()}")
    if not 0 <= local.hint_count <= HINTS_MAX:
        raise InvariantViolation(f"tried to store a record with {local.hint_count} hints")
    reserve(out, LOCAL_SIZE + 8 * local.hint_count)
    to = out.data + out.size
    store_be(to, local.actor, 8)
    store_be(to + 8, local.boot, 8)
    store_be(to + 16, local.counter, 8)
    to[24] = <uint8_t>local.hint_count
    for i in range(local.hint_count):
        store_be(to + LOCAL_SIZE + 8 * i, local.hints[i], 8)
    out.size += LOCAL_SIZE + 8 * local.hint_count
    return put_record(out, record)


cdef bytes stored_bytes(Record record, const Local *local):
    """Return what `put_stored` appends."""
    cdef Buffer out = Buffer()
    put_stored(out, record, local)
    return out.take()


cdef Record load_stored(bytes data, Local *local):
    """Return the record in the bytes of a store, and fill *local* with its private part.

    Raises:
        CorruptRecordError: `put_stored` cannot have made these bytes.
    """
    cdef Record record = Record.__new__(Record)
    _read_stored(record, _whole(data), data, local)
    return record


cdef int borrow_stored(Record record, bytes owner, Py_ssize_t size, Local *local) except -1:
    """Do as `load_stored` for the first *size* bytes of *owner*, but overwrite *record* and allocate no new one.

    *record* must be one that is used for nothing else.
    """
    cdef const uint8_t *start = <const uint8_t *>PyBytes_AS_STRING(owner)
    _release(record)
    record.entries, record.dots = NULL, NULL
    record.entry_count = record.dot_count = 0
    record.hashed = 0
    return _read_stored(record, Cursor(start, start + size), owner, local)


cdef int _read_stored(Record record, Cursor c, bytes owner, Local *local) except -1:
    cdef Py_ssize_t size = c.end - c.at
    cdef int i
    if size < LOCAL_SIZE or c.at[24] > HINTS_MAX or size < LOCAL_SIZE + 8 * c.at[24]:
        raise CorruptRecordError(f"stored record of {size} bytes")
    local.actor = load_be(c.at, 8)
    local.boot = load_be(c.at + 8, 8)
    local.counter = load_be(c.at + 16, 8)
    local.hint_count = c.at[24]
    for i in range(local.hint_count):
        local.hints[i] = load_be(c.at + LOCAL_SIZE + 8 * i, 8)
    c.at += LOCAL_SIZE + 8 * local.hint_count
    if not _read_into(record, &c, owner) or c.at != c.end:
        raise CorruptRecordError("stored record in an unknown form")
    if _flaw(record) != NULL:
        raise CorruptRecordError(f"stored record: {_flaw(record).decode()}")
    return 0
