"""What all calls have in common, at the level of C. See ``_ext/client/caller.pyx``."""

from dynafast._ext.client.core cimport Core
from dynafast._ext.client.exchange cimport Exchange
from dynafast._ext.client.messages cimport Request


cdef class Caller:
    cdef public bint has_derived_ttl
    cdef readonly Core _core
    cdef double _called_at
    cdef readonly double _deadline
    cdef readonly object _owner
    cdef readonly object _resolver

    cpdef Exchange _reading(self, type result, key, dict options)
    cpdef Exchange _writing(self, type result, key, value, context, dict options, id)
    cdef Exchange exchange(self, Request request, key)
