"""Records that a node keeps for other nodes. See ``_ext/data/hints.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.journal cimport Journal
from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.data.records cimport Records


cdef class Hints:
    cdef Records records
    cdef Journal journal
    cdef object disk
    cdef readonly dict pending      # target -> [number of hints, bytes]
    cdef readonly uint64_t bytes_max
    cdef int add(self, bytes object_key, Record record, Local *local, uint64_t target) except -1
    cdef int replace(self, bytes target, bytes object_key, Record held, Local *local, object others) except -1
    cdef list put_removal(self, object batch, bytes object_key, object targets)
    cdef list put_size(self, object batch, bytes object_key, const Local *local, Py_ssize_t size)
    cdef int resized(self, list changes) except -1
    cdef int removed(self, list hints) except -1
    cdef list pointers(self, bytes object_key)
    cdef set keys_between(self, bytes start, bytes end)
    cdef int count(self, bytes target, Py_ssize_t size) except -1


cdef inline bytes node_id(uint64_t number):
    return (<object>number).to_bytes(8, "big")


cdef inline int find_hint(const Local *local, uint64_t target) noexcept:
    """Return the index of *target* among the hints of a record, or -1."""
    cdef int i
    for i in range(local.hint_count):
        if local.hints[i] == target:
            return i
    return -1
