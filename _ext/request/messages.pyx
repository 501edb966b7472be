"""Encodes the messages and fields that several roles send."""

from dynafast.protocol.limits import FRAME_MAX

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from dynafast._ext.codec cimport (
    ARRAY,
    BYTES,
    CBOR_NULL,
    HEAD_MAX,
    UINT,
    Buffer,
    head_at,
    put_byte,
    put_bytes,
    put_head,
    put_uint,
    reserve,
    store_be,
)
from dynafast._ext.data.record cimport (
    Record,
    Version,
    is_overwrite,
    put_record,
    put_sealed_context,
    with_put,
    write_name,
)
from dynafast._ext.data.retried cimport shown_time
from dynafast._ext.request.table cimport ID_SIZE
from dynafast._ext.wire.connection cimport FETCH, REPLACE, STORE, Connection

DIRECT_MAX = FRAME_MAX // 2


cdef inline uint8_t *_dot_at(uint8_t *to, const Version *version, uint64_t time) noexcept:
    """Write actor, counter and time, for which there must be space. Return where they end."""
    return head_at(head_at(head_at(to, UINT, version.actor), UINT, version.counter), UINT, time)


cdef int put_live(Buffer out, Record record, uint64_t now, bint newest) except -1:
    """Append the versions that a client sees, or with *newest* the latest one alone. Return their number."""
    cdef Py_ssize_t i
    cdef const Version *latest = record.latest(now) if newest else NULL
    cdef Version *dot
    cdef uint8_t *to
    cdef int count = latest != NULL if newest else record.live_count(now)
    put_head(out, ARRAY, <uint64_t>count)
    for i in range(record.dot_count):
        dot = &record.dots[i]
        if dot != latest if newest else not record.shown(i, now):
            continue
        reserve(out, 7 * HEAD_MAX + ID_SIZE + dot.size)
        to = head_at(out.data + out.size, ARRAY, 6 if dot.expiry else 5)
        to = head_at(_dot_at(to, dot, shown_time(record, dot)), BYTES, ID_SIZE)
        memcpy(to, dot.id, ID_SIZE)
        to = head_at(to + ID_SIZE, BYTES, <uint64_t>dot.size)
        memcpy(to, dot.value, dot.size)
        to += dot.size
        out.size = (head_at(to, UINT, dot.expiry) if dot.expiry else to) - out.data
    return count


cdef int put_context(Buffer out, Record record, bytes key, uint64_t seal, uint64_t now) except -1:
    return put_sealed_context(out, record, key, seal, now) if record.entry_count else put_byte(out, CBOR_NULL)


cdef int put_written(
    Buffer out, Record record, const Version *version, bytes key, bint give, uint64_t seal, uint64_t now
) except -1:
    """Append the result of a put: its dot, the number of live versions, and a context if the client may have one."""
    cdef Py_ssize_t live = record.live_count(now)
    cdef const Version *dot = record.find(version.actor, version.counter)   # NULL: a later write has replaced this one
    cdef bint alone = dot != NULL and live == record.shown(dot - record.dots, now)
    reserve(out, 5 * HEAD_MAX)
    cdef uint8_t *to = _dot_at(head_at(out.data + out.size, ARRAY, 3), version, version.time)
    out.size = head_at(to, UINT, <uint64_t>live) - out.data
    if give or alone:
        return put_context(out, record, key, seal, now)
    if version.ranked_once and is_overwrite(version):
        return put_context(out, _by_itself(version[0]), key, seal, now)
    return put_byte(out, CBOR_NULL)         # with the context, the client would overwrite siblings that it has not seen


cdef Record _by_itself(Version overwrite):
    """Return a record whose context covers one write, and no other of its actor. The dot of a retry does that."""
    overwrite.actor, overwrite.counter = write_name(overwrite.id), 1
    return with_put(Record(), &overwrite, Record())


cdef int put_given(Buffer out, Record record, bint give, uint64_t now) except -1:
    """Append the live versions if the put asked for them, else null."""
    return put_live(out, record, now, newest=False) if give else put_byte(out, CBOR_NULL)


cdef int put_store(
    Buffer out, uint64_t rid, bytes key, uint64_t target, int flags, uint64_t epoch, Record record
) except -1:
    """Append a STORE message."""
    cdef uint8_t[8] id
    put_head(out, ARRAY, 7)
    put_uint(out, STORE)
    put_uint(out, rid)
    put_bytes(out, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    if target:
        store_be(id, target, 8)
        put_bytes(out, id, 8)
    else:
        put_byte(out, CBOR_NULL)
    put_uint(out, flags)
    put_uint(out, epoch)
    return put_record(out, record)


cdef int put_replace(
    Buffer out, uint64_t rid, bytes key, uint64_t digest, int flags, uint64_t epoch, Record record
) except -1:
    """Append a REPLACE message. *record* descends from the one with *digest*."""
    put_head(out, ARRAY, 7)
    put_uint(out, REPLACE)
    put_uint(out, rid)
    put_bytes(out, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    put_uint(out, digest)
    put_uint(out, flags)
    put_uint(out, epoch)
    return put_record(out, record)


cdef int send_fetch(Connection link, uint64_t rid, bytes key, uint64_t digest) except -1:
    """Send a FETCH. *digest*: of the record that this node has; 0: none."""
    cdef Py_ssize_t start = link.begin_message(4, FETCH, rid)
    put_bytes(link.out, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
    if digest:
        put_uint(link.out, digest)
    else:
        put_byte(link.out, CBOR_NULL)
    return link.end_request(start)
