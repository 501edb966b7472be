"""Keys at the level of C. See ``_ext/keys.pyx``."""

from libc.stdint cimport uint8_t, uint64_t


cdef Py_ssize_t name_offset(const uint8_t *key, Py_ssize_t size) noexcept
cdef bint item_begins_with(const uint8_t *key, Py_ssize_t size, bytes prefix) noexcept
cpdef bytes item_key(bytes key, bytes item)
cpdef Py_ssize_t item_start(bytes key, Py_ssize_t offset=*) except -1
cdef uint64_t position_at(const uint8_t *key, Py_ssize_t size) except? 0
cpdef uint64_t position_of(bytes key) except? 0
