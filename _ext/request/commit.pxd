"""See ``_ext/request/commit.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.replica cimport Replica
from dynafast._ext.request.operation cimport Operation


cdef class GroupCommit:
    cdef Replica replica
    cdef object store
    cdef list staged                # Operations whose writes wait for the next `commit`
    cdef Py_ssize_t staged_bytes
    cdef list waiting               # Operations that wait for an fsync, by sequence
    cdef int stage(self, Operation request) except -1
    cdef int bound_staged(self) except -1
    cdef int commit(self) except -1
    cdef int await_sync(self, Operation request) except -1
    cdef int synced(self, uint64_t sequence) except -1
