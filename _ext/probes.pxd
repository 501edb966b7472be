"""See ``_ext/probes.pyx``."""

cdef set seen

cpdef int reached(str name) except -1
