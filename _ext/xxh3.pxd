"""XXH3-64 at the level of C. See ``_ext/xxh3.pyx``."""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport uint8_t, uint32_t, uint64_t


cdef enum:
    OWN_MAX = 2048                  # bytes of the longest input that the library does not get


cdef uint64_t hash_small(const uint8_t *data, Py_ssize_t size, uint64_t seed) noexcept nogil
cdef uint64_t hash_large(const uint8_t *data, Py_ssize_t size, uint64_t seed) except? 0
cdef uint64_t hash_id(const uint8_t *data) noexcept nogil


cdef inline uint64_t hash_raw(const uint8_t *data, Py_ssize_t size, uint64_t seed) except? 0:
    return hash_small(data, size, seed) if size <= OWN_MAX else hash_large(data, size, seed)


cdef inline uint64_t hash_bytes(bytes data, uint64_t seed) except? 0:
    return hash_raw(<const uint8_t *>PyBytes_AS_STRING(data), PyBytes_GET_SIZE(data), seed)


cdef inline uint64_t hash_under(bytes key, const uint8_t *data, Py_ssize_t size, uint64_t seed) except? 0:
    """Hash data that belongs to a key. The hash of the key is the seed: joining key and data would copy the data."""
    return hash_raw(data, size, hash_bytes(key, seed))
