"""See ``_ext/invariants.pyx``."""

cdef int violated(str what) except -1
