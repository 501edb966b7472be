"""See ``_ext/bugs.pyx``."""

cdef bint is_simulated
cdef object wrong
cdef bint passes(str name) noexcept


cdef inline bint injected(str name) noexcept:
    return is_simulated and passes(name)
