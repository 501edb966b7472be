"""What a node keeps. See ``_ext/data/replica.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.gc cimport GarbageCollector
from dynafast._ext.data.hints cimport Hints
from dynafast._ext.data.journal cimport Journal
from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.data.records cimport GIVEN, NONE, PULLED, SEATED, Records
from dynafast._ext.data.trees cimport Trees


cdef class Replica(Records):
    cdef readonly Journal journal
    cdef readonly Hints hints
    cdef readonly Trees trees
    cdef readonly GarbageCollector gc
    cdef bint started
    cdef bytearray own              # per partition whether this node serves a seat
    cdef bytearray given            # per partition the mode that it has while this node serves no seat of it
    cdef readonly uint64_t epoch
    cdef uint64_t epoch_written     # the GC epoch in the store, at least `epoch`, which follows once this is on disk
    cdef readonly dict unsynced     # object key of an atomic key -> `sequence` of the store that a sync must reach
    cdef readonly uint64_t lowered      # how often a write has lowered the highest rank or floor of its key
    cdef int keep(
        self, bytes object_key, Record held, Record record, Local *local, uint64_t target, bint stage
    ) except -1
    cdef int stage_new(self, bytes object_key, Record record) except -1
    cdef int undo(self, bytes object_key) except -1
    cdef int log(self, bytes object_key, Record held, Record record) except -1
    cdef bint was_reaped(self, bytes object_key, Record record) except -1
