"""The comparison of cluster ids, at the level of C. See ``_ext/client/probe.pyx``."""

from dynafast._ext.client.core cimport Core, Turn


cdef class Probe:
    cdef Core core
    cdef object owner
    cdef double deadline
    cdef double begun_at
    cdef double patience_s          # for the first hello
    cdef list links                 # one for each of the client's addresses
    cdef Turn change                # settled when a connection has opened or ended
    cdef double until               # when to look again at the latest
    cdef object failure

    cdef bint is_over(self) except -1
    cdef object mismatch(self, list greeted)
    cdef object unreached(self)
