"""Which nodes serve a key, at the level of C. See ``_ext/client/ring.pyx``."""


cdef class RingMap:
    cdef readonly object version
    cdef readonly tuple addresses
    cdef readonly frozenset dead
    cdef readonly frozenset slow
    cdef readonly frozenset remote
    cdef readonly dict named
    cdef int shift                  # of a position, to its partition; 64: there is one partition
    cdef int replicas
    cdef bytes table                # for each partition, the indexes of the nodes that serve it, 2 bytes each
    cdef list rows                  # partition -> their addresses, once somebody has asked
    cdef frozenset near             # the addresses of the nodes in the client's zone
    cdef list near_rows             # as `rows`, with those nodes first

    cpdef Py_ssize_t partition(self, bytes key) except -1
    cpdef tuple serving(self, bytes key)
    cpdef tuple nearest(self, bytes key)
    cdef tuple row(self, Py_ssize_t partition)
    cdef int index(self, Py_ssize_t place) noexcept
