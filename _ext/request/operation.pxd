"""See ``_ext/request/operation.pyx``."""

from libc.stdint cimport int64_t, uint64_t

from dynafast._ext.codec cimport Cursor
from dynafast._ext.data.record cimport Record
from dynafast._ext.request.view cimport Peer
from dynafast._ext.wire.connection cimport Held, Outcome


cdef enum:
    ID_SIZE = 16                    # of a write id
    RETRY_AFTER_MS = 50             # what an overloaded node tells clients
    STALE_WAIT_NS = 200_000_000     # how long this node waits to be asked to a GC epoch before it adopts that epoch


cdef class Operation(Outcome):      # `Quorum` must be an Outcome as well, and a Cython class has only one base
    cdef uint64_t rid
    cdef uint64_t sequence          # of the store: this waits for a flush that covers it
    cdef int64_t deadline_ns
    cdef bytes object_key
    cdef Record held                # the record of the key before `written`
    cdef Record written             # the record that is staged; None: none is
    cdef Py_ssize_t deferred_bytes  # of the write that waits for the disk
    cdef Held memory                # counts the large values that this has in memory; None: there are none
    cdef int received(self, Peer who, int op, Cursor *body, Cursor *rest) except -1
    cdef int gone(self, Peer who) except -1
    cdef int suspected(self, Peer who) except -1
    cdef int expired(self) except -1
    cdef int covered(self) except -1
    cdef int accepted(self) except -1
    cdef int rejected(self, object error) except -1
    cdef int arrived(self, object error) except -1


cdef inline int64_t deadline_of(int64_t now_ns, int64_t timeout_ms) noexcept:
    """Return the deadline of a request that has *timeout_ms* left: 5 % early, so that the response arrives in time."""
    return now_ns + timeout_ms * 950_000


cdef inline int timeout_of(int64_t deadline_ns, int64_t now_ns) noexcept:
    """Return the timeout for which `deadline_of` returns the same deadline, for a request that starts again."""
    return <int>max(1, (deadline_ns - now_ns) // 950_000)


cdef bytes object_key_of(uint64_t position, bytes key)
