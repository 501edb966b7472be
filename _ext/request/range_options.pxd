"""See ``_ext/request/range_options.pyx``."""

from dynafast._ext.request.slices cimport Span
from dynafast._ext.request.table cimport RequestTable


cdef dict checked_options(object options)
cdef int check_sloppy(dict options) except -1
cdef dict permitted_options(bytes key, dict options, bytes prefix)
cdef bytes stored_key(bytes key, dict options)
cdef int seats_needed(RequestTable table, dict options) except -1
cdef Span span_of(bytes stored, dict options)
cdef Span atomic_span(bytes key)
