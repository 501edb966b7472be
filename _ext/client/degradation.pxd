"""See ``_ext/client/degradation.pyx``."""

from dynafast._ext.client.choice cimport Choice
from dynafast._ext.client.messages cimport Request


cdef class Degradation:
    cdef Request request
    cdef dict usual                 # the request's options, as the caller gave them
    cdef object refusal             # the `UnavailableError` of the node that reaches most replicas; None: there is none
    cdef str address                # of that node
    cdef bint overloaded            # a node was too busy to tell whether it has a quorum
    cdef bint lowered               # the request's quorums are below the usual ones

    cdef int note(self, str address, error) except -1
    cdef str next(self, Choice choice, failure, bint sloppy_range)
    cdef bint lower(self) except -1
    cdef int restore(self) except -1


cdef int allow_fallbacks(Request request) except -1
