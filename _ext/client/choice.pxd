"""See ``_ext/client/choice.pyx``."""

from dynafast._ext.client.core cimport Core
from dynafast._ext.client.messages cimport Request


cdef class Choice:
    cdef Core core
    cdef Request request
    cdef bytes key                  # the nodes that serve it come first; None: any node will do
    cdef str only                   # the address of the only node to ask, or None
    cdef list tried                 # the addresses that were asked in this round
    cdef int refusals               # how many of these have responded with an error
    cdef int rounds                 # that have ended

    cdef int start_over(self) except -1
    cdef bint has_asked_enough(self) noexcept
    cdef str next(self, failure, bint hedgeable)
    cdef str next_with_quorum(self, failure)
    cdef str pick(self, failure, bint hedgeable, bint poor)
    cdef str decider(self, failure)


cdef bint is_unavailable(failure) except -1
