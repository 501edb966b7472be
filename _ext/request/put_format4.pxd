"""See ``_ext/request/put_format4.pyx``."""

from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.request.put cimport Put


cdef class Format4Put(Put):
    cdef Record told                # records of replicas with versions that this write must outrank; None: none
    cdef int rewrites               # how often it was written again
    cdef Record settled(self, Record known)
    cdef Record new_version(self, Record held, Record seen, Local *local)
    cdef int rank(self, Record held, Record seen) except -1
    cdef int fate(self) except -1
    cdef int again(self) except -1
    cdef Record seen_again(self)
