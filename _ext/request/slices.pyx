"""The replica's side of range reads: reads the records of some items of a key, and responds to SLICE.

A slice is read in one turn of the event loop. It is bounded by the limits of its `Span`, and by ROWS_MAX.

The store's iterators hold the GIL, so a thread cannot read the slice. But it can look up the bare position of the key,
which loads the blocks at which the items begin. For a small key, such as a cart, that is usually all of them. Whatever
else a slice needs is read in the event loop, and slices pause when they have used up their share of it.
"""

from dynafast.errors import CorruptRecordError, StoreBusyError, StoreError

from cpython.bytes cimport PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport (
    ARRAY,
    CBOR_FALSE,
    CBOR_NULL,
    CBOR_TRUE,
    Buffer,
    encode_item,
    put_byte,
    put_head,
    put_uint,
)
from dynafast._ext.data.atomic cimport is_atomic
from dynafast._ext.data.reaping cimport has_atomic_value
from dynafast._ext.data.record cimport Local, Record, decode_record, load_stored
from dynafast._ext.data.records cimport POSITION_SIZE
from dynafast._ext.keys cimport position_of
from dynafast._ext.request.table cimport Deferred, Operation, RequestTable, object_key_of, peer_deadline
from dynafast._ext.wire.connection cimport LARGE, SLICE, Connection
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    ROWS_MAX = 1024                 # records in a slice, tombstones included


cdef class Span:
    """Which items of a key to read. `new_span` makes one."""

    cdef bint precedes(self, bytes one, bytes other) except -1:
        """Whether the object key *one* is read before *other*, which is None for the end of the span."""
        return other is None or (one > other if self.reverse else one < other)


cdef Span new_span(bytes key, bytes start, bytes stop, bint reverse, Py_ssize_t limit, Py_ssize_t size):
    cdef Span span = Span.__new__(Span)
    span.key = key
    span.start = start
    span.stop = stop
    span.reverse = reverse
    span.limit = limit
    span.size = size
    span.position = position_of(key)
    span.head = object_key_of(span.position, key)
    span.atomic = is_atomic(span.head)
    return span


cdef int send_slice(Connection link, uint64_t rid, Span span, Slice own) except -1:
    """Ask another replica for the part of a span that this node's slice covers. *own* is None if that is unreadable."""
    cdef Buffer out = link.out
    cdef bytes start = span.start
    cdef bytes stop = span.stop
    cdef Py_ssize_t frame
    if own is not None and own.last is not None:
        if span.reverse:
            start = own.last[len(span.head):]
        else:
            stop = own.last[len(span.head):] + b"\0"
    frame = link.begin_message(9, SLICE, rid)
    encode_item(out, span.key, 0)
    encode_item(out, start, 0)
    encode_item(out, stop, 0)
    put_byte(out, CBOR_TRUE if span.reverse else CBOR_FALSE)
    put_uint(out, span.limit)
    put_uint(out, span.size)
    if own is None:
        put_byte(out, CBOR_NULL)
    else:
        put_uint(out, own.digest)
    return link.end_request(frame)


cdef class Slice:
    """The records that one replica has from the beginning of a span on, without a gap."""

    def __cinit__(self):
        self.keys = []
        self.records = []


cdef bint must_wait(RequestTable table, Span span) except -1:
    """Whether a slice must not be read yet, because the disk is slow. Call `DeferredSpan.await_disk` then."""
    if not span.prefetched:
        span.prefetched = table.replica.prefetch(span.head[:POSITION_SIZE])
    return not span.prefetched or table.replica.disk.ranges_paused


cdef class DeferredSpan(Deferred):
    """A request that has yet to read its slice, and waits for the disk or for memory."""

    cdef int await_disk(self, int64_t deadline_ns) except -1:
        """Start once a thread has loaded the first blocks; if they are loaded, once slices no longer pause."""
        try:
            self.table.backlog.check_deferred(0)
        except StoreBusyError as error:
            return self.table.fail_store(self.conn, self.id, error)
        if not self.span.prefetched:
            self.span.prefetched = True
            self.object_key = self.span.head[:POSITION_SIZE]
            return self.await_record(0, deadline_ns)
        self.memory = self.table.memory
        self.table.enlist_until(self, deadline_ns)
        self.table.backlog.deferred += 1
        self.table.after_gap(self._resume)
        return 0

    def _resume(self):
        cdef bint pending = self.table.pending.has(self)    # else its deadline has passed
        if pending and self.table.replica.disk.ranges_paused:
            self.table.after_gap(self._resume)
            return
        self.table.backlog.deferred -= 1
        if pending:
            self.arrived(None)


cdef Slice read_slice(RequestTable table, Span span):
    """Read this node's slice of a span. Raises StoreError: a record that cannot be read is never taken as absent."""
    cdef Slice found = Slice.__new__(Slice)
    cdef bytes key = None, start = span.head + span.start
    cdef bytes end = span.head[:len(span.head) - 1] + b"\x02" if span.stop is None else span.head + span.stop
    cdef Py_ssize_t wanted, live = 0, skipped = len(span.head)
    cdef uint64_t now = table.clock.now()
    cdef Record record
    cdef list chunk
    cdef bint more = start < end
    table.commits.commit()                  # a response shows only what the store has accepted
    while more:
        # One more than is needed tells whether the span goes on. After tombstones the chunks double.
        wanted = 1 + min(max(span.limit - live, len(found.keys)), ROWS_MAX - len(found.keys))
        chunk, more = table.replica.between(start, end, wanted, span.reverse)
        for key, stored in chunk:
            if live == span.limit or found.size >= span.size or len(found.keys) == ROWS_MAX:
                found.last = found.keys[len(found.keys) - 1]
                return found
            record = _load(table, key, stored)
            # The tombstone of an atomic item expires at its leader's time, which may be ahead of this node's.
            live += record.expiry() > now and (not span.atomic or has_atomic_value(key, record))
            found.keys.append(key)
            found.records.append(record)
            found.size += PyBytes_GET_SIZE(key) - skipped + record.value_bytes()
            found.digest += hash_bytes(key, record.hash())
            if span.atomic and table.replica.unsynced and key in table.replica.unsynced:
                found.unsynced = True
        if more and span.reverse:
            end = key
        elif more:
            start = key + b"\0"
    return found


cdef inline Record _load(RequestTable table, bytes key, object stored):
    cdef Local local
    try:
        if not isinstance(stored, bytes):
            raise stored
        return load_stored(stored, &local)
    except CorruptRecordError:
        table.replica.note_corrupt(key)
        raise


cdef Slice decode_slice(Span span, object rows, bint complete):
    """Return the slice in a response to SLICE. Raises ValueError."""
    cdef Slice found = Slice.__new__(Slice)
    if not isinstance(rows, list) or not (rows or complete):
        raise ValueError("a slice that does not reach the end must have rows")
    for row in rows:
        if not isinstance(row, list) or [type(field) for field in row] != [bytes, bytes]:
            raise ValueError("a row of a slice must be [name, record]")
        found.keys.append(span.head + row[0])
        found.records.append(decode_record(row[1]))
    found.last = None if complete else found.keys[len(found.keys) - 1]
    return found


cdef int on_slice(RequestTable table, Connection conn, uint64_t id, Span span, object digest) except -1:
    """Respond to SLICE. *digest*: of the coordinator's slice; None: it has none."""
    cdef SliceResponse response = SliceResponse.__new__(SliceResponse)
    cdef Slice found
    cdef int seats = table.view.mine(table.view.locate(span.position))
    if table.refuses_early(conn, id):
        return 0
    if must_wait(table, span):
        return _deferred(table, conn, id, span, digest).await_disk(peer_deadline(table))
    try:
        # A node without a seat may be a fallback, whose hints add to a range of ordinary items.
        found = read_slice(table, span) if seats or not span.atomic else Slice.__new__(Slice)
    except StoreError as error:
        return table.fail_store(conn, id, error)
    if found.last is None and digest == found.digest:
        rows = True
    elif found.size >= LARGE and table.memory is None and not conn.can_hold(id, found.size):
        return _deferred(table, conn, id, span, digest).await_memory(found.size, peer_deadline(table))
    else:
        response.memory = conn.hold(found.size) if found.size >= LARGE else None
        rows = [[key[len(span.head):], record.encode()] for key, record in zip(found.keys, found.records)]
    response.conn = conn
    response.id = id
    response.seats = seats
    response.epoch = table.replica.epoch
    response.is_complete = found.last is None
    response.rows = rows
    return table.commits.await_sync(response) if found.unsynced else response.covered()


cdef class SliceResponse(Operation):
    """A response to SLICE. It waits for an fsync if it shows atomic items that are not durable yet."""

    cdef Connection conn
    cdef uint64_t id
    cdef int seats
    cdef uint64_t epoch
    cdef bint is_complete
    cdef object rows                # True: the coordinator has the same

    cdef int covered(self) except -1:
        if not self.conn.lost:
            self.conn.changed(self.id, self, large=self.rows is not True)
        return 0

    cdef int fields(self, Buffer out) except -1:
        put_head(out, ARRAY, 4)
        put_uint(out, self.seats)
        put_uint(out, self.epoch)
        put_byte(out, CBOR_TRUE if self.is_complete else CBOR_FALSE)
        return encode_item(out, self.rows, 0)


cdef class DeferredSlice(DeferredSpan):
    """A SLICE that waits."""

    cdef object digest

    cdef int begin(self) except -1:
        return on_slice(self.table, self.conn, self.id, self.span, self.digest)


cdef DeferredSlice _deferred(RequestTable table, Connection conn, uint64_t id, Span span, object digest):
    cdef DeferredSlice later = DeferredSlice.__new__(DeferredSlice)
    later.span, later.digest = span, digest
    later.bind(table, conn, id, span.key, span.head)
    return later
