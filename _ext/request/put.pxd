"""See ``_ext/request/put.pyx``."""

from dynafast._ext.data.record cimport Local, Record
from dynafast._ext.request.dots cimport DotIssuer
from dynafast._ext.request.replication cimport Replication
from dynafast._ext.request.routing cimport Router
from dynafast._ext.request.rules cimport Verdict
from dynafast._ext.request.stamps cimport Stamps
from dynafast._ext.request.table cimport Deferred, RequestTable
from dynafast._ext.request.write cimport Write


cdef class Writer:
    cdef RequestTable table
    cdef DotIssuer dots
    cdef Stamps stamps
    cdef Router router
    cdef Record unseen              # stands for the context of a put without one: an empty record
    cdef list stale                 # (put, slot, epoch, since): writes that a peer refused for an old GC epoch
    cdef int retry_stale(self) except -1


cdef class Put(Replication):
    cdef Writer writer
    cdef Verdict verdict
    cdef int begin(self, Writer writer, Write write) except -1
    cdef int admit(self) except -1
    cdef int load(self) except -1
    cdef int decide(self, Record held, Local *local, Record known, Record seen) except -1
    cdef bint is_touch(self, Record known, Record seen) except -1
    cdef int store(self, Record held, Local *local, Record record) except -1
    cdef Deferred deferred(self)
    cdef int pause(self) except -1
