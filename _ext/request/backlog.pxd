"""See ``_ext/request/backlog.pyx``."""

from dynafast._ext.data.replica cimport Replica
from dynafast._ext.request.commit cimport GroupCommit
from dynafast._ext.request.operation cimport Operation
from dynafast._ext.request.pending cimport Pending
from dynafast._ext.wire.connection cimport Handler


cdef class Backlog:
    cdef Handler handler
    cdef Pending pending
    cdef GroupCommit commits
    cdef Replica replica
    cdef object store
    cdef dict reads                 # object key -> list of Operations that wait until its record has been read
    cdef object unread              # deque of the keys in `reads` that no thread is reading yet
    cdef Py_ssize_t read_size       # of the largest object that was read lately
    cdef bint stalled               # the store has refused a write because it needs a pause
    cdef object paused              # deque of Deferreds that begin once the store takes writes again
    cdef Py_ssize_t deferred        # number of Operations in `reads` and `paused`
    cdef Py_ssize_t deferred_bytes  # of the writes among them
    cdef int check_deferred(self, Py_ssize_t size) except -1
    cdef Py_ssize_t read_room(self) noexcept
    cdef int await_read(self, Operation request) except -1
    cdef int pause(self, Operation request) except -1
    cdef int resume(self) except -1
