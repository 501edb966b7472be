"""See ``switches.pyx``."""

cdef object wrong
cdef bint injected(str name) noexcept
