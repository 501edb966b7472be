"""The checksum that every stored value carries, the same in every store and every family.

RocksDB checks only the blocks that it reads from a disk. This checksum covers a value from the moment it is handed to
a store until it is handed back, so it also detects damage in memory and a value that turns up under another key.

On disk: 8 bytes of checksum, big-endian, then the value. The checksum is XXH3-64 of the value, seeded with XXH3-64
of the key.
"""

from dynafast.errors import CorruptRecordError

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t
from libc.string cimport memcpy

from dynafast._ext.codec cimport load_be, store_be

SEAL_SIZE = SEAL_BYTES


def seal(bytes key not None, bytes value not None):
    """Return the bytes that a store keeps under *key*: the checksum, then *value*."""
    cdef Py_ssize_t size = PyBytes_GET_SIZE(value)
    cdef bytes stored = PyBytes_FromStringAndSize(NULL, SEAL_BYTES + size)
    cdef uint8_t *to = <uint8_t *>PyBytes_AS_STRING(stored)
    store_be(to, checksum(key, <const uint8_t *>PyBytes_AS_STRING(value), size), SEAL_BYTES)
    memcpy(to + SEAL_BYTES, PyBytes_AS_STRING(value), size)
    return stored


def try_unseal(bytes key not None, bytes stored not None):
    """Do as `unseal`, but return the error."""
    return _value_or_error(key, stored)


def unseal_all(keys not None, list found not None):
    """Do as `unseal` for what a store has *found* under *keys*. None stays None, and an error becomes the result."""
    return [
        None if stored is None else _value_or_error(<bytes?>key, <bytes?>stored) for key, stored in zip(keys, found)
    ]


cpdef bytes unseal(bytes key, bytes stored):
    """Return the value that `seal` put into *stored*.

    Raises:
        CorruptRecordError: the checksum does not fit the value and this key.
    """
    if not _is_intact(key, stored):
        raise _mismatch(key, stored)
    return _value_in(stored)


cdef inline object _value_or_error(bytes key, bytes stored):
    return _value_in(stored) if _is_intact(key, stored) else _mismatch(key, stored)


cdef inline bint _is_intact(bytes key, bytes stored) except -1:
    cdef Py_ssize_t size = PyBytes_GET_SIZE(stored) - SEAL_BYTES
    cdef const uint8_t *at = <const uint8_t *>PyBytes_AS_STRING(stored)
    return size >= 0 and load_be(at, SEAL_BYTES) == checksum(key, at + SEAL_BYTES, size)


cdef inline bytes _value_in(bytes stored):
    return PyBytes_FromStringAndSize(PyBytes_AS_STRING(stored) + SEAL_BYTES, PyBytes_GET_SIZE(stored) - SEAL_BYTES)


cdef object _mismatch(bytes key, bytes stored):
    shown = key[:40].hex() + ("…" if len(key) > 40 else "")
    return CorruptRecordError(f"checksum mismatch under key {shown} ({len(stored)} bytes stored)")
