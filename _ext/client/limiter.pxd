"""The place of one call in the limiter, at the level of C. See ``_ext/client/limiter.pyx``."""


cdef class Slot:
    cdef readonly bint waiting
    cdef readonly object failure
    cdef Py_ssize_t size
    cdef double arrived_at
