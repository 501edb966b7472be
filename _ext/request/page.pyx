"""The response to a range read: the items with a value, and the cursor.

An atomic item is shown on the terms of a read in one round trip (`register.AtomicRead`): a majority has the same
durable record, without a higher promise or an expired value. Any other atomic item is settled by an agreement first.
"""

from dynafast.errors import BadRequestError, StoreError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint64_t

from dynafast._ext.codec cimport ARRAY, CBOR_NULL, Buffer, encode_item, put_byte, put_bytes, put_head, put_uint
from dynafast._ext.data.atomic cimport Register, is_decided, register_of
from dynafast._ext.data.change cimport READ, Change
from dynafast._ext.data.record cimport Record
from dynafast._ext.pools cimport pool
from dynafast._ext.request.agreement cimport Proposer
from dynafast._ext.request.ballot cimport ChangeRequest
from dynafast._ext.request.messages cimport put_context, put_live
from dynafast._ext.request.table cimport RANGING, NodeOperation
from dynafast._ext.wire.connection cimport LARGE
from dynafast._ext.xxh3 cimport hash_bytes

cdef enum:
    UNSETTLED_MAX = 64              # agreements that one page waits for
    ENTRY_SIZE_MAX = 128            # that a version without its value, or an entry of a context, takes in a response
    POSITION_SIZE = 8
    CHECKSUM_SIZE = 8


cdef bytes _cursor(bytes key, bint reverse, bytes name):
    return (<object>hash_bytes(name, hash_bytes(key, reverse))).to_bytes(CHECKSUM_SIZE, "big") + name


cdef bytes cursor_name(bytes cursor, bytes key, bint reverse):
    """Return the name of the item after which a cursor continues. *key* is as in a `Span`. Raises BadRequestError."""
    cdef bytes name = cursor[CHECKSUM_SIZE:]
    if cursor != _cursor(key, reverse, name):
        raise BadRequestError(
            "invalid cursor: pass one from a page with the same key, kind of items and direction"
        )
    return name


cdef class RangePage(NodeOperation):
    """One page. The coordinator calls `fill`, then `settle`."""

    cdef int fill(self, list keys, list records, set disputed, bytes last) except -1:
        """Take the first rows that fit.

        Args:
            keys, records: what the replicas have, in the direction of the span.
            disputed: the keys of atomic items of which no majority has the same record; None: there are none.
            last: as of a `Slice`.
        """
        cdef Record record
        cdef Py_ssize_t i
        self.keys, self.rows, self.last = [], [], last
        if not self.span.atomic:
            for record in records:
                self.table.clock.observe(record.newest())
        self.now = self.table.clock.now()
        for i in range(len(keys)):
            if len(self.rows) == self.span.limit or self.size >= self.span.size or self.unsettled == UNSETTLED_MAX:
                self.last = keys[i - 1]
                break
            record = records[i]
            if self.span.atomic:
                self.add_atomic(keys[i], record, disputed is not None and keys[i] in disputed)
            elif record.live_count(self.now):
                self.add(keys[i], record, record)
        return 0

    cdef int add(self, bytes key, object row, Record record) except -1:
        self.keys.append(key)
        self.rows.append(row)
        self.size += PyBytes_GET_SIZE(key) - PyBytes_GET_SIZE(self.span.head) + record.value_bytes()
        self.entries += record.dot_count + record.entry_count
        self.unsettled += row is None
        return 0

    cdef int add_atomic(self, bytes key, Record record, bint disputed) except -1:
        cdef Register register
        if disputed or not is_decided(record):
            return self.add(key, None, record)
        try:
            register = register_of(record)
        except StoreError:
            return self.add(key, None, record)
        if register.is_over(self.now):
            return self.add(key, None, record)
        return 0 if register.value is None else self.add(key, register, record)

    cdef int settle(self, Proposer proposer) except -1:
        """Have the replicas agree on the unsettled items, and respond once there are none."""
        cdef ItemRead read
        cdef Py_ssize_t i
        if not self.unsettled:
            return self.respond()
        for i in range(len(self.rows)):
            if self.rows[i] is None and self.client is not None:
                read = ItemRead.__new__(ItemRead)
                read.page, read.index, read.change = self, i, Change(READ)
                self.table.enlist_until(read, self.deadline_ns)
                proposer.agree(self.keys[i], read)
        return 0

    cdef int respond(self) except -1:
        cdef bint is_large = self.size + self.entries * ENTRY_SIZE_MAX >= LARGE
        client, self.client = self.client, None
        if client is not None and not client.lost:
            self.table.stats.note(client, RANGING, self.arrived_ns)
            if is_large:
                self.table.sampler.add_response(
                    client, self.span.key, self.table.now_ns, size=0, records=len(self.rows)
                )
            client.changed(self.client_id, self, is_large)
        self.memory = None
        return 0

    cdef int fields(self, Buffer out) except -1:
        cdef Py_ssize_t skipped = PyBytes_GET_SIZE(self.span.head)
        put_head(out, ARRAY, 5 if self.fallbacks or self.empty else 4)
        self.put_rows(out)
        cursor = None if self.last is None else _cursor(self.span.key, self.span.reverse, self.last[skipped:])
        encode_item(out, cursor, 0)
        put_uint(out, self.table.clock.now())
        put_uint(out, self.replicas)
        # Only atomic items have this field, and only ordinary ones have fallbacks.
        if self.empty:
            return encode_item(out, self.empty, 0)
        return put_uint(out, self.fallbacks) if self.fallbacks else 0

    cdef int put_rows(self, Buffer out) except -1:
        """Write the items that have a value, in the form that the client has asked for."""
        cdef Py_ssize_t count = len(self.rows), i
        cdef bint has_only_contexts = self.form == "contexts"
        cdef Register register
        if self.span.atomic:
            for register in self.rows:
                count -= register.value is None
        if self.form == "count":
            return put_uint(out, <uint64_t>count)
        put_head(out, ARRAY, <uint64_t>count)
        for i in range(len(self.rows)):
            row = self.rows[i]
            if self.span.atomic and (<Register>row).value is None:
                continue
            if has_only_contexts:
                self.put_context_row(out, self.keys[i], row)
            else:
                self.put_row(out, self.keys[i], row)
        return 0

    cdef int put_row(self, Buffer out, bytes key, object row) except -1:
        cdef Register register
        put_head(out, ARRAY, 4 if self.span.atomic else 3)
        self.put_name(out, key)
        if not self.span.atomic:
            put_live(out, row, self.now, newest=False)
            return put_context(out, row, key[POSITION_SIZE:], self.table.seal, self.table.clock.now())
        register = row
        put_bytes(out, PyBytes_AS_STRING(register.value), PyBytes_GET_SIZE(register.value))
        put_uint(out, register.version)
        return put_uint(out, register.end)

    cdef int put_context_row(self, Buffer out, bytes key, object row) except -1:
        """Write a row that has the number of its values in their place."""
        put_head(out, ARRAY, 3)
        self.put_name(out, key)
        if self.span.atomic:
            put_uint(out, 1)
            return put_byte(out, CBOR_NULL)
        put_uint(out, (<Record>row).live_count(self.now))
        return put_context(out, row, key[POSITION_SIZE:], self.table.seal, self.table.clock.now())

    cdef int put_name(self, Buffer out, bytes key) except -1:
        cdef Py_ssize_t skipped = PyBytes_GET_SIZE(self.span.head)
        return put_bytes(out, PyBytes_AS_STRING(key) + skipped, PyBytes_GET_SIZE(key) - skipped)


pool(RangePage)


cdef class ItemRead(ChangeRequest):
    """Takes part in the next agreement about an atomic item, and tells its page the outcome."""

    cdef RangePage page
    cdef Py_ssize_t index

    cdef int deliver(self, Register register) except -1:
        if not self.over:
            self.end()
            self.page.rows[self.index] = register
            self.page.unsettled -= 1
            if not self.page.unsettled:
                self.page.respond()
        return 0

    cdef int refuse(self, str code, str message) except -1:
        client = None if self.over else self.page.client
        self.end()
        if client is not None:
            self.page.client = self.page.memory = None
            client.fail(self.page.client_id, code, message)
        return 0
