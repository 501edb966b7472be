"""The index of records that expire or may be collected. See ``_ext/data/index.pyx``."""

from libc.stdint cimport uint64_t

from dynafast._ext.data.journal cimport Journal


cdef class ExpiryIndex:
    cdef Journal journal
    cdef object disk
    cdef object due                 # the `DueItems` of the timed pages
    cdef uint64_t stored_at         # the timestamp of the last `store`
    cdef object clearance(self)
    cdef tuple next_candidates(self, bytes after)
    cdef int put_page(self, object batch, bytes key, list items) except -1
    cdef bint is_candidate(self, bytes object_key) except -1
    cdef int put_candidates(self, object batch, list items) except -1
    cdef int put_reviewed(self, object batch, bytes key, list items, list kept) except -1
