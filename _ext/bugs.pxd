"""See ``_ext/bugs.pyx``."""

cdef bint any_active
cdef frozenset active
cdef object wrong


cdef inline bint injected(str name) noexcept:
    return any_active and name in active
