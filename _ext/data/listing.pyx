"""What a scan does for each key: reading its row from the store, and comparing the rows of several replicas.

A row is ``(digest of the record, whether the record has a value)``. May not: ask other nodes, or choose what to read.
"""

from dynafast.errors import CorruptRecordError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize
from libc.stdint cimport uint8_t, uint64_t

from dynafast._ext.checksum cimport SEAL_BYTES
from dynafast._ext.codec cimport Cursor
from dynafast._ext.data.atomic cimport is_atomic
from dynafast._ext.data.record cimport Local, Record, borrow_stored
from dynafast._ext.keys cimport item_start

cdef enum:
    POSITION_SIZE = 8

__all__ = ["compare_rows", "live_keys", "read_rows"]


def read_rows(list page not None, tuple prefixes not None, uint64_t now):
    """Return ``(rows, size, atomic size)`` of the records that `Replica.scan` has returned.

    The rows map object keys to rows, in key order, of the keys that begin with one of *prefixes* behind the position.
    The sizes are the bytes of all values, and of those of atomic keys that have a row.

    Args:
        page: what `Replica.scan` has returned.
        prefixes: beginnings of keys.
        now: the timestamp. What has ended by then is no value.

    Raises:
        CorruptRecordError: a record cannot be read, so nobody knows whether its key has a value.
    """
    cdef dict rows = {}
    cdef Py_ssize_t size = 0, atomic_size = 0
    cdef Record record
    cdef bytes key
    for key, found in page:
        if not isinstance(found, Record):
            raise CorruptRecordError("a record of the partition is corrupt")
        record = found
        size += record.value_bytes()
        if key.startswith(prefixes, POSITION_SIZE):
            rows[key] = record.hash(), record.expiry() > now
            if is_atomic(key):
                atomic_size += record.value_bytes()
    return rows, size, atomic_size


def live_keys(list page not None, bytes prefix not None, uint64_t now, *, bint has_items):
    """Return ``(keys, size)`` of what `Records.stored` has returned, for a scan that has no rows to compare.

    The keys are those that begin with *prefix*, have a value at the timestamp *now*, and are neither atomic nor, if
    the data format *has_items*, items. The size is the bytes of all records, as `SCAN_SIZE` counts them.

    Raises:
        CorruptRecordError: a record cannot be read.
    """
    cdef list keys = []
    cdef Py_ssize_t size = 0
    cdef Record record = Record()
    cdef Cursor cursor
    cdef Local local
    cdef bytes key
    for key, stored in page:
        if type(stored) is not bytes:
            raise stored
        size += SEAL_BYTES + len(<bytes>stored)
        if is_atomic(key) or (has_items and item_start(key, POSITION_SIZE)):
            continue
        if prefix and not key.startswith(prefix, POSITION_SIZE):
            continue
        cursor.at = <const uint8_t *>PyBytes_AS_STRING(stored)
        cursor.end = cursor.at + len(<bytes>stored)
        borrow_stored(record, cursor, &local)
        if record.expiry() > now:
            keys.append(PyBytes_FromStringAndSize(PyBytes_AS_STRING(key) + POSITION_SIZE, len(key) - POSITION_SIZE))
    return keys, size


def compare_rows(list tables not None, bytes last, bint atomic, bint values):
    """Return ``(found, unsure)`` from the rows of one or more replicas: two lists of object keys, in key order.

    *found* are the keys that have a value, as all replicas agree. *unsure* are those whose records must be read: the
    replicas differ, or *values* are wanted. An atomic key is never read for its value.

    Args:
        tables: what `read_rows` has returned for each replica.
        last: the object key up to which to go; None: to the end.
        atomic: whether to include atomic keys.
        values: whether the values of other keys are wanted.
    """
    cdef list found = [], unsure = []
    cdef dict first = tables[0], other
    cdef bint same, live, is_atomic_key
    cdef bytes key
    for key in (first if len(tables) == 1 else sorted(set().union(*tables))):
        if last is not None and key > last:
            break
        is_atomic_key = is_atomic(key)
        if is_atomic_key and not atomic:
            continue
        row = first.get(key)
        same, live = True, row is not None and row[1]
        for other in tables[1:]:
            theirs = other.get(key)
            same = same and theirs == row
            live = live or (theirs is not None and theirs[1])
        if not live:
            continue                        # deleted, as far as all of them know
        if same and (is_atomic_key or not values):
            found.append(key)
        else:
            unsure.append(key)
    return found, unsure
