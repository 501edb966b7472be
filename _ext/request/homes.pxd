"""See ``_ext/request/homes.pyx``."""

from libc.stdint cimport int64_t

from dynafast._ext.request.table cimport RequestTable
from dynafast._ext.request.view cimport Peer


cdef class Homes:
    cdef RequestTable table
    cdef readonly bytearray tenures     # a `dynafast.core.requests.home_handover.Tenure` for each partition
    cdef public frozenset distant       # the peers in other zones
    cdef public int64_t lease_ns        # if no tick renews this, the node was paused, and others may have taken over
    cdef Peer home(self, Py_ssize_t partition)
    cdef Peer atomic_home(self, Py_ssize_t partition)
    cdef Peer responsive(self, Py_ssize_t partition)
    cdef bint decides(self, Py_ssize_t partition) noexcept
    cdef bint is_settled(self, Py_ssize_t partition) noexcept
