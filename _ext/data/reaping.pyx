"""What a replica does with a page of tombstones: compares it with its own records, and deletes it.

A page is a list of ascending object keys, and a byte string with the digest of each record, in 8 bytes each.

May not: decide that a page can go (`dynafast.core.gc.by_page`), or wait for a sync.
"""

from dynafast.errors import CorruptRecordError
from dynafast.storage.interface import Batch, Family

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport UINT64_MAX, uint8_t

from dynafast._ext.codec cimport load_be
from dynafast._ext.data.atomic cimport Register, is_atomic, register_of
from dynafast._ext.data.record cimport load_stored
from dynafast._ext.data.records cimport NONE
from dynafast._ext.data.trees cimport Trees

cdef object _OBJECTS = Family.OBJECTS


cdef bint has_atomic_value(bytes object_key, Record record) except -1:
    """Whether a record may have an atomic value, expired or not. GC must leave that to an agreement of its seats.

    So it must if only a lean promise has dropped the value (``_ext/data/full_disk.pyx``).
    """
    cdef Register register
    if not is_atomic(object_key) or record.dot_count == 0:
        return False
    try:
        register = register_of(record)
    except CorruptRecordError:
        return True
    return register.value is not None or register.version > record.dots[0].time


cdef bint has_expired_values(bytes object_key, Record record, uint64_t now) noexcept:
    """Whether the record of an ordinary key has values, and all of them have expired by the timestamp *now*."""
    return 0 < record.expiry() <= now and not is_atomic(object_key)


cdef Record look_up(Records records, bytes object_key, Local *local):
    """Return the stored record of a key, or None. Raises StoreError.

    Unlike `Records.load`, this adds nothing to the cache, and leaves the cache's hit rate to the reads of clients.
    """
    cdef uint64_t hits = records.hot.hits, misses = records.hot.misses
    cdef Record record = records.cached(object_key, records.partition_of(object_key), local, borrow=False)
    records.hot.hits, records.hot.misses = hits, misses
    records.records_read += 1
    if record is not None:
        return record if record.entry_count else None
    try:
        data = records.disk.get(object_key)
        return None if data is None else load_stored(data, local)
    except CorruptRecordError:
        records.note_corrupt(object_key)
        raise


cdef uint64_t newest_time(Record record) noexcept:
    """Return the timestamp of the newest write or ballot that a record has seen."""
    cdef uint64_t newest = 0
    cdef Py_ssize_t i
    for i in range(record.entry_count):
        newest = max(newest, record.entries[i].time)
    return newest


cdef uint64_t number_at(bytes numbers, Py_ssize_t index) except? 0:
    """Return one of a page's digests or ballots."""
    if 8 * index + 8 > PyBytes_GET_SIZE(numbers):
        raise ValueError("a page must have 8 bytes for each key")
    return load_be(<const uint8_t *>PyBytes_AS_STRING(numbers) + 8 * index, 8)


cdef tuple _compare(Records records, bytes object_key, uint64_t digest):
    """Return what this node `Holds`, and the record."""
    cdef Py_ssize_t partition = records.partition_of(object_key)
    cdef Local local
    cdef Record held
    if records.corrupt_partitions and partition in records.corrupt_partitions:
        return OTHER, None
    try:
        held = look_up(records, object_key, &local)
    except CorruptRecordError:
        return OTHER, None
    if held is not None and local.hint_count:
        return HINT, held
    if held is None or records.mode_at(partition) == NONE:
        return NOTHING, None
    return SAME if held.hash() == digest else OTHER, held


def verify(Records records not None, list keys not None, bytes digests not None):
    """Return what this node `Holds` for each key of a page. Raises StoreError."""
    cdef Py_ssize_t i
    records.hot.warm(keys)
    return bytes([_compare(records, keys[i], number_at(digests, i))[0] for i in range(len(keys))])


def reap(Trees trees not None, list keys not None, bytes digests not None):
    """Delete the records of a page that are unchanged and have no hint, in one batch. Raises StoreError.

    Returns the entries for `GarbageCollector.reaped`.
    """
    cdef Records records = trees.records
    cdef Py_ssize_t i, mark
    cdef Record held
    cdef dict found = {}
    records.hot.warm(keys)
    for i in range(len(keys)):
        holds, held = _compare(records, keys[i], number_at(digests, i))
        if holds == SAME:
            found[keys[i]] = held
    if not found:
        return {}
    mark = trees.journal.pending.size
    for key, held in found.items():
        trees.update(records.partition_of(key), key, held, records.nothing)
    trees.journal.write(Batch([(_OBJECTS, key, None) for key in found], frees_space=True), mark)
    for key, held in found.items():
        # The sweep will look for the key once more, and then need not read the store.
        records.hot.note_absent(key)
        records.expired += has_expired_values(key, held, UINT64_MAX - 1)
    return {key: (held.hash(), None) for key, held in found.items()}


def count_clearances(Records records not None):
    """Return how often a partition's records were deleted as a whole, since the node started."""
    cdef uint64_t count = 0
    cdef Py_ssize_t partition
    for partition in range(records.partitions):
        count += records.clear_counts[partition]
    return count
