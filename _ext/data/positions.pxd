"""Reads the position on the ring with which an object key begins."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint64_t

from dynafast._ext.codec cimport load_be


cdef inline uint64_t leading_position(bytes object_key) noexcept:
    """Return 0 for what is no object key, and never read beyond its end."""
    if object_key is None or PyBytes_GET_SIZE(object_key) < 8:
        return 0
    return load_be(<const uint8_t *>PyBytes_AS_STRING(object_key), 8)
