"""Drops expired values, and deletes garbage. See ``_ext/data/gc.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.hints cimport Hints
from dynafast._ext.data.index cimport ExpiryIndex
from dynafast._ext.data.journal cimport Journal
from dynafast._ext.data.record cimport Record
from dynafast._ext.data.records cimport Records
from dynafast._ext.data.trees cimport Trees


cdef class GarbageCollector:
    cdef Records records
    cdef Hints hints
    cdef Trees trees
    cdef Journal journal
    cdef object disk
    cdef readonly ExpiryIndex index
    cdef readonly dict reaped       # object key -> (digest, actors or None)
    cdef readonly uint64_t over     # the sweep takes the values for expired that end by this timestamp
    cdef int track(self, bytes object_key, Record held, Record record) except -1
    cdef int _examine(self, bytes page, list items, uint64_t now, object offer, bint timed, int budget) except -1
    cdef int _write(self, object batch, list expired, list later, list hints) except -1
    cdef int _delete(self, bytes object_key, Py_ssize_t mark) except -1
