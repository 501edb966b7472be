"""Pages of a stream: the stored records of a key range, as one byte string that a donor reads and a receiver merges.

A page is a sequence of CBOR byte strings, object key and encoded record by turns, in ascending order of the keys. The
donor does not decode its records, and the receiver looks up only those keys that it has too.

May not: check the GC epoch or the mode of the partition. `dynafast.core.transfer.stream` does that before each call.
"""

from dynafast.errors import CorruptRecordError, PeerProtocolError
from dynafast.storage.interface import SCAN_SIZE

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t

from dynafast._ext.checksum cimport SEAL_BYTES
from dynafast._ext.codec cimport Buffer, Cursor, put_bytes, read_bytes
from dynafast._ext.data.record cimport HINTS_MAX, Record, decode_record
from dynafast._ext.data.records cimport POSITION_SIZE
from dynafast._ext.data.replica cimport Replica

cdef enum:
    HINT_COUNT_AT = 24              # in the private part of a stored record; the ids of the hints' targets follow
    COST_SIZE = 512                 # so many bytes of a page count as one record in the limit of a merge
    SCANS_MAX = 3                   # of the receiver's own records in one call

__all__ = ["PageMerger", "PageReader"]


@cython.final
cdef class PageReader:
    """Builds a page from the records of *partition* with ``start <= key < end``.

    Attributes:
        count: the number of records that were read.
        last: the key of the last of them; b"" before the first.
        over: whether the range has no more records.
        corrupt: the keys of the records that were left out because they are corrupt.
    """

    cdef Replica replica
    cdef Py_ssize_t partition
    cdef bytes start, end
    cdef Buffer out
    cdef readonly Py_ssize_t count
    cdef readonly bytes last
    cdef readonly bint over
    cdef readonly list corrupt

    def __init__(self, Replica replica not None, Py_ssize_t partition, bytes start not None, bytes end not None):
        self.replica = replica
        self.partition = partition
        self.start, self.end = start, end
        self.out = Buffer()
        self.last = b""
        self.corrupt = []

    @property
    def size(self):
        """The bytes of the page so far."""
        return self.out.size

    def read(self, int limit):
        """Add up to *limit* records. The store has verified their checksums. Raises StoreError."""
        limit = min(limit, self.replica.disk.scan_limit)
        cdef list found = self.replica.stored(self.partition, self.start, self.end, limit)
        cdef bytes key
        cdef Py_ssize_t private, size = 0
        for key, value in found:
            size += SEAL_BYTES + PyBytes_GET_SIZE(value) if isinstance(value, bytes) else SCAN_SIZE
            private = _private_size(value)
            if private < 0:
                self.replica.note_corrupt(key)
                self.corrupt.append(key)
            else:
                put_bytes(self.out, PyBytes_AS_STRING(key), PyBytes_GET_SIZE(key))
                put_bytes(self.out, PyBytes_AS_STRING(value) + private, PyBytes_GET_SIZE(value) - private)
            self.last = key
        self.count += len(found)
        self.over = len(found) < limit and size < SCAN_SIZE
        if found:
            self.start = self.last + b"\0"

    def take(self):
        """Return the page."""
        return self.out.take()


cdef Py_ssize_t _private_size(object stored) noexcept:
    """Return how many bytes of a stored record belong to this node alone; -1 if it is corrupt."""
    cdef Py_ssize_t hints, size
    if not isinstance(stored, bytes) or PyBytes_GET_SIZE(stored) <= HINT_COUNT_AT:
        return -1
    hints = (<const uint8_t *>PyBytes_AS_STRING(stored))[HINT_COUNT_AT]
    size = HINT_COUNT_AT + 1 + 8 * hints
    return size if hints <= HINTS_MAX and size < PyBytes_GET_SIZE(stored) else -1


@cython.final
cdef class PageMerger:
    """Merges a *page* of *partition*, whose keys must be above *after*, into what this node has, a slice at a time.

    Attributes:
        after: the key up to which the page is merged.
        merged: the number of records that were merged.
        corrupt: the keys that were left out because this node's own record, or the one in the page, is corrupt.
    """

    cdef Replica replica
    cdef Py_ssize_t partition
    cdef bytes page
    cdef Py_ssize_t offset
    cdef readonly bytes after
    cdef readonly Py_ssize_t merged
    cdef readonly list corrupt

    def __init__(self, Replica replica not None, Py_ssize_t partition, bytes after not None, bytes page not None):
        self.replica = replica
        self.partition = partition
        self.after = after
        self.page = page
        self.corrupt = []

    @property
    def over(self):
        """Whether the whole page is merged."""
        return self.offset == len(self.page)

    def merge(self, int limit):
        """Merge up to *limit* more records, or fewer large ones, as `Replica.merge` would.

        Raises:
            PeerProtocolError: the page is malformed.
            StoreError: the store refused. The same call may be made again.
        """
        cdef list items = self.parse(limit)
        cdef list fresh = [], known = []
        cdef dict held = {}
        cdef bytes key, covered
        cdef Record record
        if not items:
            return
        covered = self.join(items[0][0], items[len(items) - 1][0], limit, held)
        while <bytes>items[len(items) - 1][0] > covered:
            items.pop()
        for key, record, _ in items:
            if record is None:
                self.corrupt.append(key)
            elif not held or key not in held:
                if record.entry_count:
                    fresh.append((key, record))
            elif held[key]:
                known.append((key, record))
            else:                           # it may have been newer: a repair must ask all replicas
                self.replica.note_corrupt(key)
                self.corrupt.append(key)
        self.insert(fresh)
        for key, record in known:
            try:
                self.replica.merge(key, record)
            except CorruptRecordError:
                self.corrupt.append(key)
            else:
                self.merged += 1
        self.after, _, self.offset = items[len(items) - 1]

    cdef list parse(self, int limit):
        """Return the next ``(key, record or None, offset behind it)``."""
        cdef const uint8_t *begin = self.page
        cdef const uint8_t *key_at
        cdef const uint8_t *data_at
        cdef Py_ssize_t key_size, data_size
        cdef bytes key, before = self.after
        cdef list items = []
        cdef Cursor c
        c.at, c.end = begin + self.offset, begin + PyBytes_GET_SIZE(self.page)
        while c.at < c.end and len(items) < limit and (c.at - begin - self.offset) // COST_SIZE < limit:
            if not read_bytes(&c, &key_at, &key_size) or not read_bytes(&c, &data_at, &data_size):
                raise PeerProtocolError("a page must be byte strings: alternating object keys and records")
            key = PyBytes_FromStringAndSize(<const char *>key_at, key_size)
            if key_size <= POSITION_SIZE or key <= before or self.replica.partition_of(key) != self.partition:
                raise PeerProtocolError("the keys of a page must ascend, and lie in the range that was asked for")
            try:
                record = decode_record(PyBytes_FromStringAndSize(<const char *>data_at, data_size))
            except ValueError:              # the donor does not decode it, so it would send it again and again
                record = None
            items.append((key, record, c.at - begin))
            before = key
        return items

    cdef bytes join(self, bytes first, bytes last, int limit, dict held):
        """Fill *held* with key -> whether it is readable, for this node's records from *first* to *last*.

        Return the key up to which *held* is complete, which is less than *last* if this node has many records there.
        """
        cdef bytes start = first, end = last + b"\0", key = first
        cdef list found
        for _ in range(SCANS_MAX):
            found = self.replica.stored(self.partition, start, end, limit)
            if not found:
                return last
            for key, value in found:
                held[key] = isinstance(value, bytes)
            start = key + b"\0"
        return key

    cdef int insert(self, list fresh) except -1:
        """Write ``(key, record)`` of keys that this node does not have, all in one batch."""
        cdef Record record
        cdef bytes key
        for key, record in fresh:
            self.replica.stage_new(key, record)
        try:
            self.replica.disk.commit()
        except BaseException:
            for key, _ in fresh:
                self.replica.undo(key)
            raise
        self.merged += len(fresh)
        return 0
