"""The due items of the expiry index, in key order. See ``_ext/data/due.pyx``."""

from libc.stdint cimport uint64_t


cdef class DueItems:
    cdef object disk
    cdef bytes prefix, end
    cdef bytes floor                # all pages with a lower key are open; None: all pages are
    cdef dict pages                 # key -> _OpenPage
    cdef list heap                  # (prefix and next object key, key, _OpenPage) of those that have more items
    cdef Py_ssize_t size            # the memory of the open pages
    cdef list items                 # that were taken, and are not done; None: no step has begun
    cdef readonly list finished
    cdef bytes above(self, uint64_t time)
    cdef list scan(self, int limit)
    cdef bint must_open(self, bytes end) except -1
    cdef bint open_pages(self, bytes end) except -1
    cdef list merge(self, uint64_t now, bytes end, Py_ssize_t budget)
