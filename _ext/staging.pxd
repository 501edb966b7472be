"""See ``_ext/staging.pyx``."""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t

cimport cython


cdef struct StagedWrite:
    uint64_t position               # the first bytes of the key, which decide most comparisons
    PyObject *key                   # owned, like the next
    PyObject *sealed


@cython.final
cdef class StagedWrites:
    cdef public uint64_t sequence
    cdef StagedWrite *writes        # by key; owned
    cdef Py_ssize_t count
    cdef Py_ssize_t capacity
    cdef bint _search(self, bytes key, Py_ssize_t *index) noexcept
    cdef bint has(self, bytes key) noexcept
    cdef int put(self, bytes key, bytes sealed) except -1
    cpdef bytes get(self, bytes key)
    cpdef void clear(self) noexcept
