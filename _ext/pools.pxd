"""See ``_ext/pools.pyx``."""

cdef int pool(type cls) except -1
