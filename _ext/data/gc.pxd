"""Deletion of expired records and tombstones. See ``_ext/data/gc.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.hints cimport Hints
from dynafast._ext.data.record cimport Record
from dynafast._ext.data.records cimport Records
from dynafast._ext.data.trees cimport Trees


cdef class GarbageCollector:
    cdef Records records
    cdef Hints hints
    cdef Trees trees
    cdef object disk
    cdef readonly dict reaped       # object key -> (digest, actors or None)
    cdef uint64_t *due              # per partition when something in it may go; owned, freed in __dealloc__
    cdef readonly uint64_t over     # records that are to go by this hybrid time are deleted, and not merged again
    cpdef int look_again(self, Py_ssize_t partition, uint64_t time) noexcept
    cdef int _delete_expired(self, list expired) except -1
    cdef int _delete(self, bytes object_key) except -1
