"""Hands one change to RocksDB: the staged writes, whatever else belongs to it, and the journal's entry.

A node that is not busy does this once for every put, so it is compiled.
"""

from rocksdict import WriteBatch

from dynafast.storage.interface import Family

from cpython.bytes cimport PyBytes_GET_SIZE

from dynafast._ext.checksum cimport SEAL_BYTES

__all__ = ["submit"]

cdef object _OBJECTS = Family.OBJECTS
cdef object _MERKLE = Family.MERKLE
cdef object _WriteBatch = WriteBatch


def submit(database, dict handles not None, dict staged not None, journal, add_more, refused):
    """Write one batch, and empty *staged*. Return the bytes of its keys and values, without checksums.

    Args:
        database: the `rocksdict.Rdict`.
        handles: its column families.
        staged: sealed records by object key.
        journal: see `dynafast.storage.interface.Journal`; or None.
        add_more: adds further writes to the `WriteBatch` that it is given, and returns their bytes; or None.
        refused: returns the error to raise for an error of rocksdict.
    """
    cdef Py_ssize_t i, size = 0
    cdef tuple entry
    cdef bytes key, sealed
    changes = _WriteBatch(True)             # raw mode
    if len(staged) == 1:
        for key, sealed in staged.items():
            changes.put(key, sealed, handles[_OBJECTS])
            size = _size(key, sealed)
    else:
        changes.set_default_column_family(handles[_OBJECTS])    # cheaper than to name it for each write
        put = changes.put
        for key in sorted(staged):          # neighbors share their path through the memtable, and its cache lines
            sealed = staged[key]
            put(key, sealed)
            size += _size(key, sealed)
    if add_more is not None:
        size += add_more(changes)
    entry = None if journal is None else journal.entry()
    for i in range(0, 0 if entry is None else len(entry), 2):
        key, sealed = entry[i], entry[i + 1]
        changes.put(key, sealed, handles[_MERKLE])
        size += _size(key, sealed)
    try:
        database.write(changes)
    except Exception as error:
        raise refused(error) from error
    if entry is not None:
        journal.accepted()
    staged.clear()
    return size


cdef inline Py_ssize_t _size(bytes key, bytes sealed) noexcept:
    return PyBytes_GET_SIZE(key) + PyBytes_GET_SIZE(sealed) - SEAL_BYTES
