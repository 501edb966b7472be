"""The replica's side of gets and puts: responds to FETCH, STORE and REPLACE.

An acknowledgement that promises an fsync is sent only once one covers the write.
"""

from dynafast.errors import StoreError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memset

from dynafast._ext.codec cimport ARRAY, CBOR_NULL, CBOR_TRUE, Buffer, encode_item, put_byte, put_head, put_raw, put_uint
from dynafast._ext.data.atomic cimport is_atomic
from dynafast._ext.data.positions cimport leading_position
from dynafast._ext.data.record cimport Local, Record, Version, decode_record, floor_of, has_format_5, put_record
from dynafast._ext.data.records cimport POSITION_SIZE
from dynafast._ext.data.replica cimport GIVEN, NONE
from dynafast._ext.pools cimport pool
from dynafast._ext.request.counting cimport SeatMask
from dynafast._ext.request.messages cimport STORED_KEPT, STORED_SYNCED
from dynafast._ext.request.table cimport (
    Deferred,
    NodeOperation,
    RequestTable,
    check_synced,
    peer_deadline,
)
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport DURABLE, FETCHED, LARGE, REPAIR, REPORT, STORED, Connection


cdef bint shows_after_sync(RequestTable table, bytes object_key) except -1:
    """Whether a read must wait for a sync before it counts this node's record of an atomic key."""
    return table.replica.unsynced and object_key in table.replica.unsynced


cdef int on_fetch(
    RequestTable table, Connection conn, uint64_t id, bytes object_key, bint has_digest, uint64_t digest
) except -1:
    cdef Py_ssize_t partition = table.view.locate(leading_position(object_key))
    cdef DeferredFetch deferred
    cdef RecordResponse response
    cdef Local local
    cdef Record record = None
    cdef Py_ssize_t needed = 0
    cdef bint same, is_missing = False
    if table.refuses_early(conn, id):
        return 0
    try:
        same = has_digest and table.settle(object_key) and table.replica.is_known_as(object_key, digest)
        if not same:
            record = table.peek(object_key, &local) if is_atomic(object_key) else table.borrow(object_key, &local)
            is_missing = record is None
        if record is not None:
            same = has_digest and record.entry_count and record.hash() == digest
            needed = 0 if same else record.value_bytes()
        if is_missing or (needed >= LARGE and table.memory is None and not conn.can_hold(id, needed)):
            deferred = DeferredFetch.__new__(DeferredFetch)
            deferred.has_digest = has_digest
            deferred.digest = digest
            deferred.bind(table, conn, id, object_key[POSITION_SIZE:], object_key)
            if record is not None:
                return deferred.await_memory(needed, peer_deadline(table))
            return deferred.await_record(0, peer_deadline(table))
    except StoreError as error:
        return table.fail_store(conn, id, error)
    if shows_after_sync(table, object_key):
        response = show_record(table, conn, id, partition)
        response.held = record
        response.same = same
        return table.commits.await_sync(response)
    return _send_fetched(table, conn, id, table.view.mine(partition), table.replica.epoch, record, same)


cdef int on_store(
    RequestTable table, Connection conn, uint64_t id, bytes object_key, uint64_t target, int flags, uint64_t epoch,
    bytes record, uint64_t replaced,
) except -1:
    """Merge a record. *replaced*: of a REPLACE, the digest of the record from which it descends; else 0."""
    cdef Py_ssize_t partition = table.view.locate(leading_position(object_key))
    cdef SeatMask seats = table.view.mine(partition)
    cdef uint8_t mode = table.replica.mode_at(partition)
    cdef uint64_t asked_target = target
    cdef Record incoming, merged, held = None
    cdef Local local
    cdef Acknowledgement response
    cdef DeferredStore deferred
    cdef tuple holders
    cdef bint kept = False, known = False
    cdef int i, relation
    if table.refuses_early(conn, id):
        return 0
    if epoch < table.replica.epoch:
        conn.fail(id, "stale-round", f"the record was read before GC epoch {table.replica.epoch}: read it again",
                  {"round": table.replica.epoch})
        return 0
    if flags & REPAIR and mode in (NONE, GIVEN):
        conn.fail(id, "no-seat", "this node serves no seat of the key's partition")
        return 0
    if target == table.me.number:
        target = 0
    if not target and mode in (NONE, GIVEN):    # sent here by an old view: a hint for a node that serves the key
        holders = table.local_view.holders[partition] or table.view.holders[partition]
        for i in range(len(holders)):
            if not (<Peer>holders[i]).me and (target == 0 or (<Peer>holders[i]).reachable()):
                target = (<Peer>holders[i]).number
                if (<Peer>holders[i]).reachable():
                    break
        if not target:
            conn.fail(id, "no-seat", "this node serves no seat of the key's partition, and knows no node that does")
            return 0
    if target and table.draining:
        conn.fail(id, "stopping", "this node is shutting down and accepts no more hints")
        return 0
    response = Acknowledgement.__new__(Acknowledgement)
    try:
        incoming = decode_record(record)
        table.clock.observe(incoming.newest())
        if flags & REPAIR and table.replica.was_reaped(object_key, incoming):
            conn.fail(id, "reaped", "this record has been garbage collected")
            return 0
        if replaced and not target:
            memset(&local, 0, sizeof(Local))
            held = _stand_in(table, object_key, replaced, incoming)
        if held is None:
            held = table.peek_staged(object_key, &local, borrow=True)
        if held is None:
            deferred = DeferredStore.__new__(DeferredStore)
            deferred.target = asked_target
            deferred.flags = flags
            deferred.epoch = epoch
            deferred.record = record
            deferred.bind(table, conn, id, object_key[POSITION_SIZE:], object_key)
            return deferred.await_record(PyBytes_GET_SIZE(record), peer_deadline(table))
        for i in range(local.hint_count):
            known = known or local.hints[i] == target
        kept = target != 0
        relation = held.relation(incoming) if held.entry_count else 2
        if relation & 1:
            merged = held
            if target and not known:
                table.replica.keep(object_key, held, held, &local, target, stage=False)
        else:
            merged = incoming if relation & 2 else held.merged(incoming)
            table.commits.keep(object_key, held, merged, &local, target)
    except ValueError as error:
        conn.fail(id, "bad-request", f"STORE without a record: {error}")
        return 0
    except StoreError as error:
        return table.fail_store(conn, id, error)
    response.table = table
    response.peer = conn
    response.peer_id = id
    response.seats = seats
    response.kept = kept
    if seats == 0 and not flags & REPAIR:
        response.owners = [[(<Peer>peer).id, mask] for peer, mask in table.view.seats(partition)]
    elif not relation & 2 and _is_worth_reporting(merged, incoming, flags):
        response.record = merged.encode()
    if PyBytes_GET_SIZE(record) >= LARGE:
        response.memory = conn.hold(PyBytes_GET_SIZE(record))
    response.sync = table.group or flags & DURABLE
    table.commits.stage(response)
    return table.commits.bound_staged()


cdef bint _is_worth_reporting(Record merged, Record incoming, int flags) noexcept:
    """Whether *merged*, which has more than a coordinator has sent, may have a rival of that coordinator's write."""
    if merged.dot_count <= 1 and (flags & REPAIR or not has_format_5(incoming)):
        return False
    return flags & REPORT or floor_of(merged).stamp != 0


cdef Record _stand_in(RequestTable table, bytes object_key, uint64_t digest, Record incoming):
    """Return a stand-in for the record with *digest*, which *incoming* replaces; None if that record must be read.

    The stand-in has that digest, and every other record descends from it.

    If the record expires, it does so no later than *incoming*, or the coordinator would have sent STORE. So the
    stand-in gets a value that expires with *incoming*. `Replica.keep` counts that for erasure, and adds no item to the
    expiry index, since the record's own comes early enough. A permanent record has no item, and a stand-in without a
    value claims none.
    """
    cdef Record held
    cdef Version value
    if table.awaits_record(object_key) or not table.replica.recalls(object_key, digest, to_replace=True):
        return None
    held = Record.__new__(Record)
    held.allocate_entries(1)
    held.entries[0].actor = held.entries[0].counter = held.entries[0].time = 0
    held.entry_count, held.hashed = 1, digest
    if table.replica.hot.digests.is_expiring(object_key):
        memset(&value, 0, sizeof(Version))
        value.expiry = incoming.expiry() or UINT64_MAX
        held.allocate_dots(1)
        held.keep(&value)
    return held


cdef class Acknowledgement(NodeOperation):
    """A replica's response to STORE. It waits until the store has accepted the write, and for a sync if necessary."""

    cdef int accepted(self) except -1:
        if self.sync:
            return self.table.commits.await_sync(self)
        return self.send(self.table.group)

    cdef int rejected(self, object error) except -1:
        return self.table.fail_store(self.peer, self.peer_id, error)

    cdef int covered(self) except -1:
        return self.send(True)

    cdef int send(self, bint synced) except -1:
        cdef RequestTable table = self.table
        cdef Connection conn = self.peer
        cdef Buffer out = table.scratch
        if synced:
            check_synced(self)
        out.size = 0
        put_head(out, ARRAY, 6)
        put_uint(out, STORED)
        put_uint(out, self.peer_id)
        put_uint(out, self.seats)
        put_uint(out, (STORED_SYNCED if synced else 0) | (STORED_KEPT if self.kept else 0))
        if self.owners is None:
            put_byte(out, CBOR_NULL)
        else:
            encode_item(out, self.owners, 0)
        if self.record is None:
            put_byte(out, CBOR_NULL)
        else:
            put_raw(out, PyBytes_AS_STRING(self.record), PyBytes_GET_SIZE(self.record))
        conn.settle()
        return conn.send_message(self.peer_id, out.data, out.size)


pool(Acknowledgement)


cdef class RecordResponse(NodeOperation):
    """A response to another node that shows a record. It waits until that record is synced."""

    cdef int accepted(self) except -1:
        return self.table.commits.await_sync(self)

    cdef int rejected(self, object error) except -1:
        return self.table.fail_store(self.peer, self.peer_id, error)

    cdef int covered(self) except -1:
        check_synced(self)
        return _send_fetched(self.table, self.peer, self.peer_id, self.seats, self.epoch, self.held, self.same)


cdef RecordResponse show_record(RequestTable table, Connection conn, uint64_t id, Py_ssize_t partition):
    """Return a response that shows a record, which the caller fills in as `held`."""
    cdef RecordResponse response = RecordResponse.__new__(RecordResponse)
    response.table = table
    response.peer = conn
    response.peer_id = id
    response.seats = table.view.mine(partition)
    response.epoch = table.replica.epoch
    return response


cdef int _send_fetched(
    RequestTable table, Connection conn, uint64_t id, SeatMask seats, uint64_t epoch, Record record, bint same
) except -1:
    """Respond with FETCHED. *same*: the other node has the same record, so *record* may be None."""
    cdef Buffer out = table.scratch
    out.size = 0
    put_head(out, ARRAY, 5)
    put_uint(out, FETCHED)
    put_uint(out, id)
    put_uint(out, seats)
    put_uint(out, epoch)
    if same:
        put_byte(out, CBOR_TRUE)
    elif record.entry_count == 0:
        put_byte(out, CBOR_NULL)
    else:
        put_record(out, record)
    conn.settle()
    conn.send_message(id, out.data, out.size)
    return out.drop(out.size)               # frees the memory of a large response


cdef class DeferredFetch(Deferred):
    """A FETCH: the replica's part of a get."""

    cdef bint has_digest
    cdef uint64_t digest

    cdef int begin(self) except -1:
        return self.table.fetch(self.conn, self.id, self.key, len(self.key), self.has_digest, self.digest)


cdef class DeferredStore(Deferred):
    """A STORE: the replica's part of a put."""

    cdef uint64_t target
    cdef int flags
    cdef uint64_t epoch
    cdef bytes record

    cdef int begin(self) except -1:
        return self.table.store(
            self.conn, self.id, self.key, len(self.key), self.target, self.flags, self.epoch, self.record, replaced=0
        )
